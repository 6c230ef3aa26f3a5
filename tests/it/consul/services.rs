//! Registrations, their nodes, and their effects in other APIs.

use serde_json::json;

use super::{REGISTER, api, passing, put, put_ok, register, start};

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn refused_registration_changes_nothing() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let check = json!({ "ttl": "1h", "status": "passing" });
    register(&api, json!({ "name": "web", "check": check })).await;
    for name in ["web", "renamed"] {
        let invalid = json!({ "name": name, "id": "web", "address": "not a host", "check": check });
        assert_eq!(put(&api, REGISTER, invalid).await.0, 400);
        assert_eq!(passing(&api, "web").await, ["web"], "{name}");
    }
    let invalid =
        json!({ "Node": "db", "Address": "10.0.0.1", "Service": { "Service": "db", "Address": "not a host" } });
    assert_eq!(put(&api, "/v1/catalog/register", invalid).await.0, 400);
    assert!(api.get("/v1/catalog/node/db").await.ok().is_null());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn fields_of_newer_clients_are_accepted() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let check = json!({
        "HTTP": "https://localhost:1/", "Interval": "1h", "TLSServerName": "web", "FailuresBeforeWarning": 1,
        "DisableRedirects": true, "UDP": "",
    });
    register(
        &api,
        json!({ "Name": "web", "Namespace": "default", "Locality": { "Zone": "a" }, "Check": check }),
    )
    .await;
    let (status, text) = put(&api, REGISTER, json!({ "Name": "web", "Namespace": "team" })).await;
    assert!(status == 501 && text.contains("Namespace"), "{status} {text}");
    assert_eq!(api.get("/v1/catalog/service/web?ns=team").await.status, 501);
    assert_eq!(api.get("/v1/catalog/service/web?peer=other").await.ok(), json!([]));
}

#[tokio::test]
async fn services_and_their_maintenance_are_the_same_in_all_apis() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source([127, 0, 0, 71]);
    let run = async |line: &str| cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
    let assert_available = async |expected: &[&str]| {
        assert_eq!(passing(&api, "web").await, expected);
        let resolved = run("resolve web").await;
        let ids = ["w0", "w1", "w2", "w3", "w4"]
            .into_iter()
            .filter(|id| resolved.contains(id));
        assert_eq!(ids.collect::<Vec<_>>(), expected, "{resolved}");
    };
    run("register web --id w0 --address 10.0.0.2 --port 80 --ttl 1h").await;
    run("register db --id w1 --address 127.0.0.71 --port 80").await;
    for id in ["w1", "w2", "w3"] {
        register(&api, json!({ "name": "web", "id": id, "port": 80 })).await;
    }
    assert_available(&["w0", "w1", "w2", "w3"]).await;
    assert_eq!(
        passing(&api, "db").await,
        ["w1"],
        "an instance of another API is not replaced"
    );

    put_ok(&api, "/v1/agent/service/maintenance/w1?enable=true", "").await;
    run("disable web --id 127.0.0.71:w2").await;
    assert_available(&["w0", "w3"]).await;
    put_ok(&api, "/v1/agent/maintenance?enable=true", "").await;
    register(&api, json!({ "name": "web", "id": "w4" })).await;
    assert_available(&["w0"]).await;
    put_ok(&api, "/v1/agent/maintenance?enable=false", "").await;
    assert_available(&["w0", "w3", "w4"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn cached_responses_depend_on_the_node_and_the_encoding_of_the_client() {
    let cluster = start(1, "").await;
    let hosts = [71, 72].map(|host| (host, api(&cluster, 1).with_source([127, 0, 0, host])));
    for (_, api) in &hosts {
        register(api, json!({ "name": "web" })).await;
    }
    for (host, api) in &hosts {
        let path = "/v1/catalog/service/web?near=_agent";
        let compressed = api.with("accept-encoding", "br, gzip").get(path).await;
        assert!(compressed.headers["content-encoding"] == "gzip" && compressed.body.starts_with(b"\x1f\x8b"));
        let plain = api.with("accept-encoding", "gzip;q=0").get(path).await;
        assert_eq!(plain.ok()[0]["Node"], format!("127.0.0.{host}"));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn datacenter_has_the_configured_name() {
    let cluster = start(1, "datacenter = 'fra'").await;
    let api = api(&cluster, 1);
    put_ok(
        &api,
        "/v1/catalog/register",
        json!({ "Datacenter": "fra", "Node": "db", "Address": "10.0.0.1" }),
    )
    .await;
    assert_eq!(api.get("/v1/catalog/datacenters").await.ok(), json!(["fra"]));
    assert_eq!(
        api.get("/v1/catalog/node/db?dc=fra").await.ok()["Node"]["Datacenter"],
        "fra"
    );
    assert_eq!(api.get("/v1/catalog/nodes?dc=dc1").await.status, 500);
}
