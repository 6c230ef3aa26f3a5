//! The indexes of the APIs of Consul and Eureka after entries with more changes than they apply one by one.

use std::time::Duration;

use futures::future::join_all;
use quorate_tests::Cluster;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    api,
    blocking::{index, wait_for_queries},
};
use crate::{
    eureka::{self, Eureka},
    http::client::HttpApi,
};

fn registration(service: &str, id: usize, address: &str) -> Value {
    let endpoints = json!([{"address": address, "port": 80}]);
    json!({"register": {"service": service, "id": id.to_string(), "endpoints": endpoints}})
}

/// Changes the scale of all weights of the service.
fn large_weight(service: &str) -> Value {
    let mut item = registration(service, 0, "10.0.0.3");
    item["register"]["weight"] = json!(65_535);
    item["register"]["metadata"] = json!({"quorate.weights": "100000/100000"});
    item
}

async fn batch(api: &HttpApi, items: Vec<Value>) {
    let written = api
        .send("POST", "/v1/batch", json!({"items": items}).to_string())
        .await
        .ok();
    let outcomes = written["outcomes"].as_array().unwrap();
    assert!(outcomes.iter().all(|it| it["failed"].is_null()), "{outcomes:?}");
}

/// A member with large services on the node `10.0.0.1`, and the services `old` and `unchanged` on the node `10.0.0.2`.
async fn start(services: &[&str], instances: usize) -> (Cluster, HttpApi) {
    let cluster = eureka::start(1).await;
    let native = HttpApi::of(cluster.leader().await);
    for service in services {
        for first in (1..=instances).step_by(500) {
            let items = (first..first + 500).map(|id| registration(service, id, "10.0.0.1"));
            batch(&native, items.collect()).await;
        }
    }
    let small = ["old", "unchanged"].map(|service| registration(service, 0, "10.0.0.2"));
    batch(&native, small.into()).await;
    (cluster, native)
}

/// Checks that a batch wakes the Consul queries for `paths`, and that only its own change wakes the query of `unchanged`.
async fn assert_wakes(cluster: &Cluster, native: &HttpApi, items: Vec<Value>, paths: &[&str]) {
    let consul = api(cluster, 1);
    let query = async |path: &str| {
        let known = index(&consul.get(path).await);
        let woken = consul.get(&format!("{path}?index={known}&wait=60s")).await;
        assert!(index(&woken) > known, "{path}");
        woken.ok()
    };
    let changes = async {
        tokio::join!(join_all(paths.iter().map(|path| query(path))), async {
            wait_for_queries(&consul, paths.len() + 1).await;
            batch(native, items).await;
        });
        wait_for_queries(&consul, 1).await;
        batch(native, vec![registration("unchanged", 1, "10.0.0.4")]).await;
    };
    let (unchanged, ()) = tokio::join!(query("/v1/health/service/unchanged"), changes);
    assert_eq!(unchanged.as_array().unwrap().len(), 2);
}

/// Checks that Eureka shows the scaled weight of an ordinary instance without any delay.
async fn assert_scaled_in_eureka(cluster: &Cluster, native: &HttpApi, service: &str) {
    let shown = Eureka::of(cluster, 1).get(&format!("apps/{service}/99")).await;
    let resolved = native.get(&format!("/v1/services/{service}/instances/99")).await.ok();
    let weight = &resolved["instance"]["weight"];
    assert!(weight.as_u64().is_some_and(|it| it < 100), "{resolved}");
    assert_eq!(shown["instance"]["metadata"]["weight"], weight.to_string());
}

#[tokio::test]
#[ignore = "long: processes"]
async fn change_of_a_whole_service_reaches_its_own_readers_only() {
    let (cluster, native) = start(&["large"], 500).await;
    batch(&native, vec![registration("large", 501, "10.0.0.5")]).await;
    let paths = [
        "/v1/health/service/large",
        "/v1/catalog/service/large",
        "/v1/catalog/node/10.0.0.1",
        "/v1/catalog/node/10.0.0.5",
    ];
    let other_node = async || index(&api(&cluster, 1).get("/v1/catalog/node/10.0.0.2").await);
    let known = other_node().await;
    assert_wakes(&cluster, &native, vec![large_weight("large")], &paths).await;
    assert_eq!(other_node().await, known);
    assert_scaled_in_eureka(&cluster, &native, "large").await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn eureka_shows_no_half_of_an_entry_while_it_compares_other_services() {
    let large = ["first", "second"];
    let (cluster, native) = start(&large, 8_000).await;
    batch(
        &native,
        (0..300).map(|id| registration("small", id, "10.0.0.3")).collect(),
    )
    .await;
    let toggle = |service, number: u32| match number % 2 {
        0 => large_weight(service),
        _ => registration(service, 0, "10.0.0.3"),
    };
    let eureka = Eureka::of(&cluster, 1);
    for round in 0..10 {
        // The response is cached for a second.
        sleep(Duration::from_millis(1_100)).await;
        batch(&native, large.map(|service| toggle(service, round)).into()).await;
        let toggles = async {
            for number in 0..u32::MAX {
                batch(&native, vec![toggle("small", number)]).await;
            }
        };
        // A VIP can have any service, so the request waits for both large services.
        let shown = tokio::select! {
            shown = eureka.get("vips/small") => shown,
            () = toggles => unreachable!("the toggles do not end"),
        };
        let mut weights = eureka::lines(&shown, &["/metadata/weight"]);
        weights.dedup();
        let is_scaled = !weights.iter().any(|it| it == "100");
        assert_eq!(weights.len(), 1 + usize::from(is_scaled), "{weights:?}");
    }
}
