//! Tests of lists and watches, in simulated time.

use serde_json::{Value, json};
use tokio::{sync::mpsc::UnboundedSender, time::timeout};

use super::*;
use crate::{
    api::Kind,
    objects::ServiceObject,
    problem::Reason,
    testing::{Server, name, parse},
};

fn object(name: &str, version: u32) -> Value {
    json!({ "metadata": { "name": name, "resourceVersion": version.to_string() } })
}

fn page(version: u32, next: &str, items: &[Value]) -> Value {
    json!({ "metadata": { "resourceVersion": version.to_string(), "continue": next }, "items": items })
}

fn send(watch: &UnboundedSender<Value>, kind: &str, object: &Value) {
    watch.send(json!({ "type": kind, "object": object })).unwrap();
}

/// Follows the events for this many seconds, and returns the changed services.
async fn follow(cache: &mut Cache<ServiceObject>, seconds: u64) -> Vec<String> {
    let mut changed = BTreeSet::new();
    let events = async {
        loop {
            changed.extend(cache.next().await.iter().flat_map(Change::services));
        }
    };
    timeout(Duration::from_secs(seconds), events).await.unwrap_err();
    changed.iter().map(ToString::to_string).collect()
}

/// A cache that has listed `web` at the version 5 one second ago, and its open watch.
async fn listed() -> (Server, Cache<ServiceObject>, UnboundedSender<Value>) {
    let server = Server::default();
    server.respond(page(5, "", &[object("web", 3)]));
    let watch = server.stream(200);
    let mut cache = Cache::new(server.collection(Kind::Service), None);
    assert!(!cache.is_current());
    assert_eq!(follow(&mut cache, 1).await, ["web"]);
    assert!(cache.is_current());
    (server, cache, watch)
}

#[tokio::test(start_paused = true)]
async fn list_counts_only_with_all_its_pages() {
    let (server, mut cache, watch) = listed().await;
    server.respond(page(7, "more", &[object("api", 6)]));
    server.fail(500, "etcd is down");
    drop(watch);
    assert_eq!(follow(&mut cache, 1).await, [""; 0]);
    assert!(!cache.is_current() && cache.get("web").is_some() && cache.get("api").is_none());
    assert_eq!(cache.problem().unwrap().reason, Reason::Unavailable);
    assert!(server.requests()[3].0.contains("continue=more"));
}

#[tokio::test(start_paused = true)]
async fn pages_are_joined_and_null_is_an_empty_page() {
    let server = Server::default();
    server.respond(page(5, "1", &[object("api", 3)]));
    server.respond(json!({ "metadata": { "resourceVersion": "5", "continue": "2" }, "items": null }));
    server.respond(page(5, "", &[object("web", 4)]));
    let _watch = server.stream(200);
    let mut cache = Cache::new(server.collection(Kind::Service), None);
    assert_eq!(follow(&mut cache, 1).await, ["api", "web"]);
}

#[tokio::test(start_paused = true)]
async fn response_of_another_server_is_no_empty_list() {
    let server = Server::default();
    server.respond(json!({}));
    let mut cache = Cache::<ServiceObject>::new(server.collection(Kind::Service), None);
    follow(&mut cache, 1).await;
    assert!(!cache.is_current() && cache.problem().is_some());
}

#[tokio::test(start_paused = true)]
async fn list_without_permission_to_watch_is_not_current() {
    let server = Server::default();
    server.respond(page(5, "", &[object("web", 3)]));
    server.fail(403, "User \"sync\" cannot watch resource \"services\"");
    let mut cache = Cache::new(server.collection(Kind::Service), None);
    assert_eq!(follow(&mut cache, 1).await, [""; 0]);
    assert!(!cache.is_current());
    assert_eq!(cache.problem().unwrap().reason, Reason::Denied);
}

#[tokio::test(start_paused = true)]
async fn watches_that_end_on_time_keep_the_cache_current_without_a_list() {
    let (server, mut cache, mut watch) = listed().await;
    follow(&mut cache, 14).await;
    for version in [8, 9, 10] {
        let mut bookmark = object("", version);
        (bookmark["kind"], bookmark["apiVersion"]) = (json!("Service"), json!("v1"));
        send(&watch, "BOOKMARK", &bookmark);
        watch = server.stream(200);
        follow(&mut cache, 15).await;
        assert!(cache.is_current());
        let (request, _) = server.requests().pop().unwrap();
        assert!(request.contains("watch=true"), "{request}");
        assert!(request.contains(&format!("resourceVersion={version}")), "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_watch_ends_the_current_state_and_keeps_the_objects() {
    let (_server, mut cache, _watch) = listed().await;
    assert_eq!(follow(&mut cache, 20).await, [""; 0]);
    assert!(!cache.is_current() && cache.get("web").is_some());
    assert!(cache.problem().unwrap().message.contains("hangs"));
}

#[tokio::test(start_paused = true)]
async fn expired_watch_is_followed_by_a_list_that_finds_the_missed_changes() {
    let (server, mut cache, watch) = listed().await;
    send(&watch, "ADDED", &object("db", 6));
    assert_eq!(follow(&mut cache, 1).await, ["db"]);
    server.respond(page(90, "", &[object("api", 80), object("db", 6)]));
    let _next = server.stream(200);
    send(&watch, "ERROR", &Server::status(410, "too old resource version"));
    assert_eq!(follow(&mut cache, 1).await, ["api", "web"]);
    assert!(cache.is_current() && cache.of_service(&name("web")).is_empty());
}

#[tokio::test(start_paused = true)]
async fn list_of_a_restored_storage_replaces_newer_objects() {
    let (server, mut cache, watch) = listed().await;
    server.respond(page(2, "", &[object("web", 1)]));
    let _next = server.stream(200);
    drop(watch);
    assert_eq!(follow(&mut cache, 1).await, ["web"]);
    assert_eq!(cache.get("web").unwrap().resource_version(), "1");
}

#[tokio::test(start_paused = true)]
async fn earlier_events_do_not_undo_the_response_to_a_write() {
    let (_server, mut cache, watch) = listed().await;
    cache.put_response(parse(object("web", 10)));
    send(&watch, "MODIFIED", &object("web", 6));
    send(&watch, "DELETED", &object("web", 9));
    send(&watch, "ADDED", &object("web", 10));
    assert_eq!(follow(&mut cache, 1).await, [""; 0]);
    assert_eq!(cache.get("web").unwrap().resource_version(), "10");
}

#[tokio::test(start_paused = true)]
async fn late_response_to_a_write_does_not_bring_back_a_deleted_object() {
    let (_server, mut cache, watch) = listed().await;
    send(&watch, "MODIFIED", &object("web", 6));
    send(&watch, "DELETED", &object("web", 7));
    assert_eq!(follow(&mut cache, 1).await, ["web"]);
    cache.put_response(parse(object("web", 6)));
    assert!(cache.get("web").is_none());
}
