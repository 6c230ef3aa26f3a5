//! A member that catches up with more changes than its index applies one by one.

use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use super::{
    api,
    blocking::{index, wait_for_queries},
    put_ok, start,
};
use crate::http::client::HttpApi;

const NODE: &str = "large";

const INSTANCES: usize = 500;

/// Each change of the node changes all its instances.
const CHANGES_OF_NODE: usize = 100;

async fn register_on_node(api: &HttpApi, field: &str, value: Value) {
    let body = json!({ "Node": NODE, "Address": "10.0.0.1", field: value });
    put_ok(api, "/v1/catalog/register", body).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn member_has_the_same_nodes_and_wakes_its_queries_after_a_long_backlog() {
    let cluster = start(3, "").await;
    let (leader, late) = (cluster.leader().await, cluster.followers().await[0]);
    let (api, late_api) = (api(&cluster, leader.number()), api(&cluster, late.number()));
    for id in 0..INSTANCES {
        register_on_node(&api, "Service", json!({ "Service": "web", "ID": id.to_string() })).await;
    }
    let known = index(&late_api.get("/v1/health/service/new").await);
    let path = format!("/v1/health/service/new?index={known}&wait=10m");
    let changes = async {
        wait_for_queries(&late_api, 1).await;
        late.pause_and_wait().await;
        for change in 0..CHANGES_OF_NODE {
            let status = ["passing", "critical"][change % 2];
            register_on_node(
                &api,
                "Check",
                json!({ "CheckID": "up", "Name": "up", "Status": status }),
            )
            .await;
            if change == CHANGES_OF_NODE / 2 {
                register_on_node(&api, "Service", json!({ "Service": "new" })).await;
                put_ok(
                    &api,
                    "/v1/catalog/deregister",
                    json!({ "Node": NODE, "ServiceID": "0" }),
                )
                .await;
            }
        }
        late.resume();
    };
    let (woken, ()) = tokio::join!(late_api.get(&path), changes);
    assert!(index(&woken) > known);

    let path = format!("/v1/catalog/node/{NODE}");
    let expected = api.get(&path).await.ok();
    let services = expected["Services"].as_object().unwrap();
    assert!(services.len() == INSTANCES && services.contains_key("new") && !services.contains_key("0"));
    eventually(READY_WITHIN, "the late member has the same node", async || {
        let found = late_api.get(&format!("{path}?stale")).await.ok();
        ensure(found == expected, "it differs")
    })
    .await;
}
