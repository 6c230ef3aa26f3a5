//! The index of the Consul API after more changes than it applies one by one.

use serde_json::{Value, json};

use super::{
    api,
    blocking::{index, wait_for_queries},
    start,
};
use crate::http::client::HttpApi;

/// A change of the scale of both services is one entry with more than 16,384 changes.
const SERVICES: [&str; 2] = ["first", "second"];

const INSTANCES: usize = 8_500;

fn registration(service: &str, id: usize, address: &str) -> Value {
    let endpoints = json!([{"address": address, "port": 80}]);
    json!({"register": {"service": service, "id": id.to_string(), "endpoints": endpoints}})
}

async fn batch(api: &HttpApi, items: Vec<Value>) {
    let written = api
        .send("POST", "/v1/batch", json!({"items": items}).to_string())
        .await
        .ok();
    let outcomes = written["outcomes"].as_array().unwrap();
    assert!(outcomes.iter().all(|it| it["failed"].is_null()), "{outcomes:?}");
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn rebuilt_index_has_the_changes_of_the_backlog_and_wakes_all_queries() {
    let cluster = start(1, "").await;
    let (consul, native) = (api(&cluster, 1), HttpApi::of(cluster.leader().await));
    for service in SERVICES {
        for first in (0..INSTANCES).step_by(500) {
            let items = (first..first + 500).map(|id| registration(service, id, "10.0.0.1"));
            batch(&native, items.collect()).await;
        }
    }
    batch(&native, vec![registration("old", 0, "10.0.0.2")]).await;
    let large_weights = SERVICES.map(|service| {
        let mut item = registration(service, 0, "10.0.0.1");
        item["register"]["weight"] = json!(65_535);
        item["register"]["metadata"] = json!({"quorate.weights": "100000/100000"});
        item
    });
    let replacement = [
        json!({"deregister": {"service": "old", "id": "0"}}),
        registration("new", 0, "10.0.0.2"),
    ];

    // Only a rebuild wakes the query for a service that has not changed.
    let known = index(&consul.get("/v1/health/service/unchanged").await);
    let path = format!("/v1/health/service/unchanged?index={known}&wait=30s");
    let (woken, ()) = tokio::join!(consul.get(&path), async {
        wait_for_queries(&consul, 1).await;
        batch(&native, [large_weights, replacement].concat()).await;
    });
    assert!(index(&woken) > known);

    let node = consul.get("/v1/catalog/node/10.0.0.2").await.ok();
    let services = node["Services"].as_object().unwrap().values();
    assert_eq!(services.map(|it| &it["Service"]).collect::<Vec<_>>(), ["new"]);
}
