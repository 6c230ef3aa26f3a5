//! Commands on a service that has copies, and the rules for mirrors.

use quorate_client::model::CopyChange;
use quorate_model::{InstanceSpec, Origin};
use quorate_tests::{Cluster, Finished, id, parts, service};
use serde_json::{Value, json};

async fn run(cluster: &Cluster, line: &str) -> Finished {
    cluster.run(&line.split(' ').collect::<Vec<_>>()).await
}

async fn output(cluster: &Cluster, line: &str) -> Value {
    super::json(cluster, &line.split(' ').collect::<Vec<_>>()).await
}

async fn ids(cluster: &Cluster, line: &str) -> Vec<String> {
    let response = output(cluster, line).await;
    let instances = response["instances"].as_array().unwrap().iter();
    instances.map(|it| it["id"].as_str().unwrap().to_owned()).collect()
}

/// The row of an instance in a table, with single spaces between its cells.
async fn row(cluster: &Cluster, line: &str, instance: &str) -> String {
    let table = run(cluster, line).await.exited_with(0).stdout;
    let row = table.lines().find(|row| row.starts_with(instance));
    row.unwrap_or(&table).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
#[ignore = "long: processes"]
async fn standby_copy_is_shown_selected_by_origin_and_skipped_by_a_host_drain() {
    let cluster = Cluster::start(1).await;
    let origin = Origin::new("east".parse().unwrap(), true);
    let source = InstanceSpec::new(parts(80)).unwrap();
    let host = source.endpoints().iter().next().unwrap().address.to_string();
    let spec = origin.copy_spec(&source, source.weight()).unwrap();
    let put = CopyChange::put(service("web"), origin.copy_id(&id("a")), spec);
    cluster.client().write_copies(&origin, vec![put]).await.unwrap();

    let drain = format!("drain --address={host}");
    let only_copies = run(&cluster, &drain).await.exited_with(3);
    assert!(only_copies.stderr.contains("apart from copies"), "{only_copies:?}");
    let register = format!("register web --id=local-a --address={host} --port=81");
    run(&cluster, &register).await.exited_with(0);

    for (line, expected) in [
        ("resolve web", "local-a"),
        ("resolve web --origin=east", "east.a"),
        ("resolve web --all --origin=local", "local-a"),
        ("instances --origin=east", "east.a"),
        ("instances web --origin=local", "local-a"),
    ] {
        assert_eq!(ids(&cluster, line).await, [expected], "{line}");
    }
    let picked = output(&cluster, "pick web --origin=east").await["instance"].take();
    assert_eq!(picked["origin"], json!({"name": "east", "standby": true, "idle": true}));
    assert_eq!(picked["overrides"], json!([]));
    let listed = row(&cluster, "instances web", "east.a").await;
    assert!(listed.contains(" standby") && listed.ends_with(" east"), "{listed}");
    let explained = row(&cluster, "resolve web --explain", "east.a").await;
    assert!(explained.contains(" east no standby "), "{explained}");

    let drained = run(&cluster, &drain).await.exited_with(0);
    drained.assert_stderr_line(&["skipped 1 mirrored instance"]);
    let active = output(&cluster, "resolve web").await["instances"][0].take();
    assert_eq!(
        active["origin"],
        json!({"name": "east", "standby": true, "idle": false})
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn role_set_removes_the_mirror_rules_that_it_omits() {
    let cluster = Cluster::start(1).await;
    let rule = "mirror east default/*";
    for (arguments, code, expected) in [
        (&[rule][..], 0, json!([rule])),
        (&["cluster-read"], 0, json!([])),
        (&[rule], 0, json!([rule])),
        (&["mirror default/*"], 2, json!([rule])),
    ] {
        let line = [&["role", "set", "east"], arguments].concat();
        cluster.run(&line).await.exited_with(code);
        let listed = output(&cluster, "role list").await;
        let found = listed["roles"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == "east");
        assert_eq!(found.unwrap()["mirrorRules"], expected, "{arguments:?}");
    }
}
