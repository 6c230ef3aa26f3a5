//! Registrations that give the id of a service a new name.

use serde_json::{Value, json};

use super::{REGISTER, api, passing, put, register, sessions, start};
use crate::http::client::HttpApi;

const HOST: [u8; 4] = [127, 0, 0, 71];

/// The native id of the service of that host.
const ID: &str = "127.0.0.71:a";

fn named(name: &str) -> Value {
    let check = json!({ "TTL": "1h", "Status": "passing" });
    let (locality, meta) = (json!({ "Zone": "east" }), json!({ "version": "1.0.0" }));
    json!({ "Name": name, "ID": "a", "Port": 80, "Locality": locality, "Meta": meta, "Check": check })
}

async fn count_passing_as(api: &HttpApi, name: &str) -> usize {
    register(api, named(name)).await;
    passing(api, name).await.len()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn drain_outlasts_a_new_name() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source(HOST);
    for (command, expected) in [
        (&["drain"][..], "draining"),
        (&["drain", "--for=1h"], "disabled"),
        (&["disable"], "disabled"),
    ] {
        assert_eq!(count_passing_as(&api, "web").await, 1);
        cluster.run_ok(&[command, &["web", "--id", ID]].concat()).await;
        assert_eq!(count_passing_as(&api, "shop").await, 0, "{command:?}");
        let listed = cluster.run_ok(&["instances", "shop"]).await;
        assert!(listed.contains(expected), "{command:?}: {listed}");
        cluster.run_ok(&["enable", "shop", "--id", ID]).await;
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn new_name_does_not_escape_an_override() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source(HOST);
    let service =
        json!({ "ID": "a", "Service": "shop", "Locality": { "Zone": "east" }, "Meta": { "version": "1.0.0" } });
    let external = json!({ "Node": "127.0.0.71", "Address": "127.0.0.71", "Service": service });
    let run = async |line: String| cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
    for set in [
        &format!("--id={ID} --disable"),
        &format!("--id={ID} --weight=0"),
        "--zone-out=east",
        "--version=1.0.0 --disable",
    ] {
        let cleared = set.trim_end_matches("=0");
        assert_eq!(count_passing_as(&api, "web").await, 1);
        run(format!("override set web {set} --reason=test --force")).await;
        for (path, body) in [
            (REGISTER, &named("shop")),
            (REGISTER, &named("Web")),
            ("/v1/catalog/register", &external),
        ] {
            let (status, text) = put(&api, path, body).await;
            assert!(
                status == 409 && text.contains("override"),
                "{set} {body}: {status} {text}"
            );
        }
        assert_eq!(api.get("/v1/agent/service/a").await.ok()["Service"], "web");
        register(&api, named("web")).await;
        run(format!("override set shop {set} --reason=test --force --in-advance")).await;
        register(&api, named("shop")).await;
        run(format!("override clear web {cleared}")).await;
        run(format!("override clear shop {cleared}")).await;
    }
    // The override of the old version would not apply under the old name either.
    run("override set shop --version=1.0.0 --disable --reason=test --force".to_owned()).await;
    let mut upgraded = named("web");
    upgraded["Meta"]["version"] = json!("2.0.0");
    register(&api, upgraded).await;
    run("override set --zone-out=east --reason=test --force".to_owned()).await;
    assert_eq!(count_passing_as(&api, "store").await, 0);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn new_name_ends_only_the_sessions_that_depend_on_the_checks() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    register(&api, named("web")).await;
    let dependent = sessions::create(&api, json!({ "Checks": ["service:a"] })).await;
    let independent = sessions::create(&api, json!({ "Checks": [] })).await;
    for (name, expected) in [("web", 200), ("shop", 404)] {
        register(&api, named(name)).await;
        assert_eq!(sessions::renew(&api, &dependent).await, expected, "{name}");
        assert_eq!(sessions::renew(&api, &independent).await, 200, "{name}");
    }
}
