//! The timelines of services.

use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use super::{change, line, list, register, run_ok};
use crate::http::client::HttpApi;

/// Waits until all members have these events, each as `kind id rule`, and checks that their revisions, times and
/// explanations agree. Returns the events.
async fn wait_for_events(cluster: &Cluster, service: &str, expected: &[&str]) -> Vec<Value> {
    let mut timelines = Vec::new();
    for member in cluster.members() {
        let what = format!("member {} has the events {expected:?}", member.number());
        let events = eventually(READY_WITHIN, &what, async || {
            let path = format!("/v1/services/{service}/events");
            let mut events = list(&HttpApi::of(member).get(&path).await.ok()["events"]).to_vec();
            // A lapsed lease may expire at any time during the test.
            let has_expired = |event: &Value| event["explanation"] == "it was removed after its lease had lapsed";
            events.retain(|event| event["kind"] != "changed" && !has_expired(event));
            let lines = events.iter().map(|event| line(event, &["kind", "id", "rule"]));
            let lines: Vec<String> = lines.map(|line| line.replace(" null", "").trim().to_owned()).collect();
            ensure(lines == expected, format!("{lines:?}")).map(|()| events)
        });
        let events = events.await;
        for event in &events {
            assert!(event["atMs"].as_u64() > Some(0), "{event}");
        }
        timelines.push(events);
    }
    assert!(timelines.iter().all(|events| *events == timelines[0]), "{timelines:#?}");
    timelines.remove(0)
}

#[track_caller]
fn assert_cause(event: &Value, cause: &str) {
    let explanation = event["explanation"].as_str().unwrap();
    assert!(explanation.contains(cause), "no {cause:?} in {event}");
}

async fn lapse(cluster: &Cluster, api: &HttpApi) {
    register(api, "leased", 1, json!({"ttlMs": 2_000})).await;
    let events = wait_for_events(cluster, "leased", &["entered 1", "left 1 lease"]).await;
    assert_cause(&events[1], "not renewed");
}

async fn failed_check(cluster: &Cluster, api: &HttpApi) {
    register(api, "checked", 1, json!({"checks": [{"name": "disk", "reported": {}}]})).await;
    for health in ["passing", "critical"] {
        let path = format!("/v1/services/checked/instances/1/checks/disk?health={health}");
        api.send("PUT", &path, "").await.ok();
    }
    let events = wait_for_events(cluster, "checked", &["entered 1 health", "left 1 health"]).await;
    assert_cause(&events[1], "disk");
}

async fn drain(cluster: &Cluster, api: &HttpApi) {
    register(api, "drained", 1, json!({})).await;
    let drained = change(api, "drained", 1, "drain").await.ok();
    change(api, "drained", 1, "enable").await.ok();
    api.send("DELETE", "/v1/services/drained/instances/1", "").await.ok();
    let expected = ["entered 1", "left 1 availability", "entered 1 availability", "left 1"];
    let events = wait_for_events(cluster, "drained", &expected).await;
    assert_cause(&events[1], "drain");
    assert_eq!(events[1]["revision"], drained["header"]["revision"]);
}

async fn removal(cluster: &Cluster, api: &HttpApi) {
    register(api, "removed", 1, json!({})).await;
    change(api, "removed", 1, "drain").await.ok();
    api.send("DELETE", "/v1/services/removed/instances/1", "").await.ok();
    wait_for_events(cluster, "removed", &["entered 1", "left 1 availability", "removed 1"]).await;
}

async fn guard(cluster: &Cluster, api: &HttpApi) {
    let scope = r#"{"service": {"service": "guarded"}}"#;
    api.send("PUT", "/v1/guards", scope).await.ok();
    register(api, "guarded", 1, json!({"ttlMs": 2_000})).await;
    let kept = ["guard-raised  guard", "entered 1", "kept 1 guard"];
    wait_for_events(cluster, "guarded", &kept).await;
    api.send("DELETE", "/v1/guards", scope).await.ok();
    let dropped = [&kept[..], &["guard-dropped  guard", "left 1 lease"]].concat();
    let events = wait_for_events(cluster, "guarded", &dropped).await;
    assert_cause(&events[2], "guard");
}

async fn withdrawal(cluster: &Cluster, api: &HttpApi) {
    register(api, "withdrawn", 1, json!({"version": "1.0"})).await;
    register(api, "withdrawn", 2, json!({"version": "2.0"})).await;
    run_ok(cluster, "override set withdrawn --version=2.0 --disable --reason=leaks").await;
    let events = wait_for_events(cluster, "withdrawn", &["entered 1", "entered 2", "left 2 override"]).await;
    assert_cause(&events[2], "leaks");
    let table = run_ok(cluster, "events withdrawn").await;
    assert!(table.contains("leaks"), "{table}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn every_member_has_the_causes_of_a_lapse_a_failed_check_a_drain_a_guard_and_an_override() {
    let cluster = Cluster::start(3).await;
    cluster.converge(SETTLED_WITHIN).await;
    let api = HttpApi::of(cluster.member(2));
    tokio::join!(
        lapse(&cluster, &api),
        failed_check(&cluster, &api),
        drain(&cluster, &api),
        removal(&cluster, &api),
        guard(&cluster, &api),
        withdrawal(&cluster, &api),
    );
}

#[tokio::test]
async fn timeline_survives_a_crash_and_the_replayed_log_repeats_no_event() {
    let cluster = Cluster::start(1).await;
    let (member, path) = (cluster.member(1), "/v1/services/web/events");
    let api = HttpApi::of(member);
    register(&api, "web", 1, json!({})).await;
    wait_for_events(&cluster, "web", &["entered 1"]).await;
    let before = api.get(path).await.ok();

    member.restart();
    member.wait_ready().await;
    change(&api, "web", 1, "drain").await.ok();
    wait_for_events(&cluster, "web", &["entered 1", "left 1 availability"]).await;
    let after = api.get(path).await.ok();
    assert_eq!(after["events"][0], before["events"][0]);
    assert!(
        after["sinceMs"].as_u64().unwrap() <= before["events"][0]["atMs"].as_u64().unwrap(),
        "{after}"
    );
}
