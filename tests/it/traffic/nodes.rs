//! Checks and maintenances that a host has left behind on its node.

use quorate_tests::{Cluster, SETTLED_WITHIN, ensure, eventually};
use serde_json::json;

use super::{case::Reader, readers};
use crate::{
    consul, eureka,
    security::access::setup::{create_token, enforce, set_role},
};

const NODE: &str = "127.1.0.80";

/// Waits until all APIs have an instance of the service, or until no API has.
async fn expect(cluster: &Cluster, service: &str, gets_traffic: bool) {
    for reader in Reader::OF_MEMBERS
        .into_iter()
        .filter(|reader| *reader != Reader::Mirror)
    {
        eventually(SETTLED_WITHIN, &format!("{reader:?} agrees on {service}"), async || {
            let found = readers::read_service(cluster, service, reader).await;
            ensure(found.is_empty() != gets_traffic, format!("{found:?}"))
        })
        .await;
    }
}

async fn register(cluster: &Cluster, service: &str) {
    cluster
        .run_ok(&["register", service, "--id=1", "--port=80", "--address", NODE])
        .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn removal_of_its_check_ends_a_maintenance_from_another_host() {
    let cluster = eureka::start(1).await;
    let host = consul::api(&cluster, 1).with_source([127, 1, 0, 80]);
    register(&cluster, "native").await;
    consul::put_ok(&host, "/v1/agent/service/register", json!({"Name": "web", "Port": 80})).await;
    consul::put_ok(&host, "/v1/agent/maintenance?enable=true", "").await;
    cluster.run_ok(&["enable", "--address", NODE, "--all-namespaces"]).await;
    consul::put_ok(&host, "/v1/agent/service/maintenance/web?enable=true", "").await;
    let explained = cluster.run(&["resolve", "native", "--explain"]).await.stdout;
    assert!(explained.contains(&format!("node {NODE}")), "{explained}");
    for (check, service) in [("_node_maintenance", "native"), ("_service_maintenance:web", "web")] {
        expect(&cluster, service, false).await;
        let body = json!({"Node": NODE, "CheckID": check});
        consul::put_ok(&consul::api(&cluster, 1), "/v1/catalog/deregister", body).await;
        expect(&cluster, service, true).await;
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn token_that_cannot_enable_the_services_of_a_node_does_not_end_its_maintenance() {
    let cluster = eureka::start(1).await;
    let host = consul::api(&cluster, 1).with_source([127, 1, 0, 80]);
    consul::put_ok(&host, "/v1/agent/service/register", json!({"Name": "web", "Port": 80})).await;
    consul::put_ok(&host, "/v1/agent/maintenance?enable=true", "").await;
    let admin = enforce(&cluster).await;
    let body = json!({"Node": NODE, "CheckID": "_node_maintenance"});
    for (rule, status) in [("read default/*", 403), ("register default/*", 200)] {
        set_role(&admin, "nodes", &["register consul/nodes", rule]).await;
        let path = format!(
            "/v1/catalog/deregister?token={}",
            create_token(&admin, &["nodes"], 0).await.secret
        );
        assert_eq!(consul::put(&host, &path, &body).await.0, status);
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn names_of_nodes_ignore_the_letter_case_also_in_concurrent_registrations() {
    let cluster = eureka::start(1).await;
    let api = consul::api(&cluster, 1);
    let register = async |node: &str, field: &str, value| {
        consul::put_ok(
            &api,
            "/v1/catalog/register",
            json!({"Node": node, "Address": NODE, field: value}),
        )
        .await;
    };
    tokio::join!(
        register("DB1", "Service", json!({"Service": "db", "Port": 80})),
        register("Db1", "Service", json!({"Service": "web", "Port": 81})),
    );
    cluster
        .run_ok(&["register", "native", "--id=1", "--port=80", "--address=db1"])
        .await;
    register("db1", "Check", json!({"Name": "disk", "Status": "critical"})).await;
    expect(&cluster, "db", false).await;
    expect(&cluster, "web", false).await;
    expect(&cluster, "native", false).await;
    assert_eq!(api.get("/v1/health/node/dB1").await.ok()[0]["CheckID"], "disk");
    for (body, gets_traffic) in [
        (json!({"Node": "dB1", "CheckID": "disk"}), true),
        (json!({"Node": "db1"}), false),
    ] {
        consul::put_ok(&api, "/v1/catalog/deregister", body).await;
        expect(&cluster, "db", gets_traffic).await;
    }
}
