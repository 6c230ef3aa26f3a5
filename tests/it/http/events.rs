//! Watches as server-sent events.

use quorate_tests::Cluster;
use serde_json::{Value, json};

use super::client::{Event, HttpApi};

async fn register(http: &HttpApi, id: &str, text: &str) {
    let body = json!({ "endpoints": [{ "address": "10.0.0.1", "port": 80 }], "metadata": { "text": text } });
    http.send("PUT", &format!("/v1/services/web/instances/{id}"), body.to_string())
        .await
        .ok();
}

fn ids(event: &Event) -> Vec<String> {
    let instances = event.data["instances"].as_array().into_iter().flatten();
    let changed = event.data["events"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|event| &event["put"]);
    let id = |instance: &Value| instance["id"].as_str().expect("an instance has an id").to_owned();
    instances.chain(changed).map(id).collect()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn stream_resumes_on_another_member_without_losing_or_repeating_changes() {
    let cluster = Cluster::start(3).await;
    let http = HttpApi::of(cluster.member(1));
    register(&http, "a", "").await;
    let mut events = http.events("/v1/watch?service=web").await;
    let reset = events.next_of("reset").await;
    assert_eq!(
        (ids(&reset), &reset.data["reason"]),
        (vec!["a".to_owned()], &json!("new"))
    );
    register(&http, "b", "").await;
    let last = events.next_of("batch").await;
    assert_eq!(ids(&last), ["b"]);
    drop(events);

    register(&http, "c", "").await;
    let last = last.id.expect("a complete revision has an id");
    let other = HttpApi::of(cluster.member(2));
    let mut resumed = other.with("last-event-id", &last).events("/v1/watch?service=web").await;
    assert_eq!(ids(&resumed.next_of("batch").await), ["c"]);
    let mut resumed = other.events(&format!("/v1/watch?service=web&from={last}")).await;
    assert_eq!(ids(&resumed.next_of("batch").await), ["c"]);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn open_streams_do_not_delay_a_drain_that_waits_for_watchers() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    register(&http, "a", "").await;
    let mut events = http.events("/v1/watch?service=web&client_id=browser").await;
    events.next_of("reset").await;
    #[expect(clippy::disallowed_methods, reason = "the test ends this task")]
    let reading = tokio::spawn(async move {
        let batch = events.next_of("batch").await;
        // Keeps the stream open.
        while events.next().await.is_some() {}
        batch
    });
    let body = r#"{"propagate":{"timeoutMs":30000}}"#;
    let drained = http.send("POST", "/v1/services/web/instances/a/drain", body).await.ok();
    assert_eq!(drained["propagation"]["laggardCount"], 0, "{drained}");
    assert_eq!(drained["propagation"]["acknowledgedCount"], 1, "{drained}");
    reading.abort();
}

#[tokio::test]
#[ignore = "long: processes"]
async fn writes_do_not_wait_for_a_watch_that_its_client_has_ended() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    register(&http, "a", "").await;
    for (watch, method, write) in [
        ("watch?service=web", "POST", "services/web/instances/a/drain?"),
        ("watch/keys?prefix=a", "PUT", "keys/a?raw&"),
    ] {
        let mut events = http.events(&format!("/v1/{watch}&sessionId=7")).await;
        events.next_of("reset").await;
        assert_eq!(http.send("DELETE", "/v1/watch/sessions/8", "").await.status, 404);
        http.send("DELETE", "/v1/watch/sessions/7", "").await.ok();
        while events.next().await.is_some() {}
        let path = format!("/v1/{write}propagate.timeoutMs=5000");
        let written = http.send(method, &path, "").await.ok();
        assert_eq!(written["propagation"]["laggardCount"], 0, "{written}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn writes_do_not_wait_for_a_closed_page() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let mut events = http.with("x-quorate-page", "1").events("/v1/watch").await;
    events.next_of("reset").await;
    register(&http, "a", "").await;
    assert_eq!(ids(&events.next_of("batch").await), ["a"]);
    drop(events);
    let path = "/v1/services/web/instances/a/drain?propagate.timeoutMs=5000";
    let drained = http.send("POST", path, "").await.ok();
    assert_eq!(drained["propagation"]["laggardCount"], 0, "{drained}");
}
