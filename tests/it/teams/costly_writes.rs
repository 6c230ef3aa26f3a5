//! The first write of a team that was idle overtakes the costly writes of another team.
//!
//! The tests count the log entries before that write, and measure no time.

use std::time::Duration;

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use quorate_client::model::{ServiceKey, VersionEffect, VersionOverrideSpec, VersionTarget, Weight};
use quorate_tests::{ProcessEnvironment, service};
use serde_json::{Value, json};

use super::{
    HttpApi, Site, call,
    connection::{Pending, complete},
    create_token, endpoints,
    stored::batch,
};

/// The requests of a flood. A caller may have as many writes in flight beside other callers.
const FLOOD: u64 = 128;

/// A member with the service `a-large`, whose instances are on one node, and the API of the neighbour.
async fn start(instances: usize) -> (Site, HttpApi) {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let rules = ["register default/a*", "operate default/a*", "register consul/nodes"];
    call(&site.admin, "PUT /v1/roles/teama", json!({"rules": rules})).await;
    let api = site.native().await;
    for first in (0..instances).step_by(500) {
        let items = (first..first + 500).map(registration);
        batch(&api, items.collect()).await;
    }
    let neighbour = HttpApi::at(site.client_port()).with_token(&create_token(&site.admin, "b").await);
    (site, neighbour)
}

fn registration(id: usize) -> Value {
    let (service, id, version) = ("a-large", id.to_string(), "1.0.0");
    json!({"register": {"service": service, "id": id, "version": version, "endpoints": endpoints()}})
}

/// Writes a value of this length for the neighbour, and returns the revision.
async fn write(neighbour: &HttpApi, len: usize) -> u64 {
    revision_of(&call(neighbour, "PUT /v1/keys/b?raw", json!("x".repeat(len))).await)
}

fn revision_of(response: &Value) -> u64 {
    let revision = response["header"]["revision"].to_string();
    revision.trim_matches('"').parse().unwrap()
}

/// Waits for some responses, by which time the member has received the whole flood. Returns the other requests.
async fn receive_first(mut flood: FuturesUnordered<Pending>, status: u16) -> FuturesUnordered<Pending> {
    for _ in 0..8 {
        assert_eq!(flood.next().await.unwrap().unwrap().status(), status);
    }
    flood
}

/// Sends a flood of requests that end with `status`.
async fn assert_overtaken((site, neighbour): (Site, HttpApi), line: &str, body: impl Fn(u64) -> Value, status: u16) {
    let api = site.native().await;
    let (first, text) = api.send(line, body(FLOOD).to_string()).await;
    assert_eq!(first, status, "{text}");
    let before = write(&neighbour, 1).await;
    let requests = (0..FLOOD).map(|number| api.begin(line, &[], complete(body(number).to_string())));
    let _rest = receive_first(requests.collect(), status).await;
    let ahead = write(&neighbour, 1).await - before;
    assert!(ahead < FLOOD * 3 / 4, "{ahead} entries came first");
}

fn weight_of_version(number: u64) -> Value {
    let target = json!({"service": "a-large", "versionWeight": {"version": "1.0.0"}});
    json!({"target": target, "weight": number + 1, "reason": "test"})
}

#[tokio::test]
async fn write_overtakes_overrides_of_a_large_service() {
    // The member admits 15 of them at once, and a debug build on a busy machine must apply those within their deadline.
    assert_overtaken(start(1_000).await, "PUT /v1/overrides", weight_of_version, 200).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn write_overtakes_rejected_overrides() {
    let body = |_| json!({"service": "a-large", "versionDisable": {"version": "1.0.0"}, "reason": "test"});
    assert_overtaken(start(4_000).await, "PUT /v1/overrides", body, 409).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn writes_with_short_deadlines_build_no_backlog() {
    let (site, neighbour) = start(4_000).await;
    let builder = site.cluster.client_builder(0).token(site.token.as_str());
    let client = builder.deadline(Duration::from_millis(30)).build().unwrap();
    let key = ServiceKey {
        namespace: "default".parse().unwrap(),
        service: service("a-large"),
    };
    let target = VersionTarget::new(key, "1.0.0".parse().unwrap(), VersionEffect::Weight);
    let before = write(&neighbour, 1).await;
    for _ in 0..60 {
        let wave = (1..=16).map(|weight| {
            let spec = VersionOverrideSpec::new(target.clone(), Some(Weight::new(weight)), "test".parse().unwrap());
            client.set_version_override(spec.unwrap(), None)
        });
        join_all(wave).await;
    }
    let applied = site.metric("quorate_revision").await;
    let after = write(&neighbour, 1).await;
    assert!(after > before + 4, "the flood has not reached the log");
    assert!(after - applied < 32, "{} entries came first", after - applied);
}
