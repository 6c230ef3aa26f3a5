//! `/v1/kv`: refused requests, long trees, and the same keys in the native API.

use serde_json::{Value, json};

use super::{
    api,
    blocking::{index, wait_for_queries},
    start,
};
use crate::http::client::{HttpApi, Reply};

/// Sends a write, and returns its `true` or `false`.
pub(super) async fn write(api: &HttpApi, method: &str, target: &str, value: &str) -> bool {
    let reply = api.send(method, &format!("/v1/kv/{target}"), value.to_owned()).await;
    reply.ok().as_bool().unwrap()
}

/// The entry of a key; null if it does not exist.
pub(super) async fn entry(api: &HttpApi, key: &str) -> Value {
    let reply = api.get(&format!("/v1/kv/{key}")).await;
    if reply.status == 404 {
        Value::Null
    } else {
        reply.ok()[0].take()
    }
}

/// Sends a blocking query with the current index. `target` ends with `?` or `&`.
pub(super) async fn next_change(api: &HttpApi, target: &str) -> Reply {
    let known = index(&api.get(target).await);
    let reply = api.get(&format!("{target}index={known}")).await;
    assert!(index(&reply) > known, "{target}");
    reply
}

/// Acquires a lock through the native API, and returns the query that releases it.
async fn lock_natively(native: &HttpApi, key: &str) -> String {
    let lease = json!({ "incarnation": 7, "ttlMs": 600_000 }).to_string();
    let lease = native.send("POST", "/v1/strict-leases", lease).await.ok()["leaseId"].take();
    let request = json!({ "leaseId": lease }).to_string();
    let token = native.send("PUT", &format!("/v1/locks/{key}"), request).await.ok()["token"].take();
    format!("/v1/locks/{key}?token={token}&leaseId={lease}")
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn keys_have_history_rollback_and_watches_in_the_native_api() {
    let cluster = start(1, "").await;
    let (api, native) = (api(&cluster, 1), HttpApi::of(cluster.member(1)));
    let mut events = native.events("/v1/watch/keys?prefix=app/").await;
    events.next().await.unwrap();
    assert!(write(&api, "PUT", &format!("app/pool?flags={}", u64::MAX), "first").await);
    let first = entry(&api, "app/pool").await;
    let watched = events.next_of("batch").await.data.to_string();
    assert!(watched.contains("Zmlyc3Q="), "{watched}");
    assert!(write(&api, "PUT", "app/pool", "second").await && write(&api, "DELETE", "app?recurse", "").await);
    let history = cluster.run_ok(&["key", "history", "app/pool"]).await;
    assert!(
        ["first", "second", "(deleted)"].iter().all(|it| history.contains(it)),
        "{history}"
    );

    let rollback = async {
        wait_for_queries(&api, 1).await;
        let to = first["ModifyIndex"].to_string();
        cluster
            .run_ok(&["key", "rollback", "--prefix", "app/", "--to", &to])
            .await;
    };
    let restored = tokio::join!(next_change(&api, "/v1/kv/app/?recurse&"), rollback).0.ok();
    assert_eq!(
        (&restored[0]["Value"], &restored[0]["Flags"]),
        (&first["Value"], &json!(u64::MAX))
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn key_with_a_native_lock_cannot_be_changed() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    assert!(write(&api, "PUT", "jobs/a", "1").await);
    lock_natively(&HttpApi::of(cluster.member(1)), "jobs/b").await;
    let before = api.get("/v1/kv/?recurse").await.ok();
    for (method, target) in [("PUT", "jobs/b"), ("DELETE", "jobs/b"), ("DELETE", "jobs/?recurse")] {
        let reply = api.send(method, &format!("/v1/kv/{target}"), "").await;
        let text = String::from_utf8_lossy(&reply.body);
        assert!(
            reply.status == 409 && text.contains("quorate lock list"),
            "{method} {target}: {text}"
        );
    }
    let (own, shown) = (
        super::sessions::create(&api, json!({ "Checks": [] })).await,
        before[1]["Session"].as_str().unwrap(),
    );
    for query in [format!("acquire={own}"), format!("release={shown}")] {
        assert!(!write(&api, "PUT", &format!("jobs/b?{query}"), "").await);
    }
    assert_eq!(api.get("/v1/kv/?recurse").await.ok(), before);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn bad_input_is_refused_and_changes_nothing() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let largest = "x".repeat(512 << 10);
    let too_large = format!("{largest}x");
    assert!(write(&api, "PUT", "a", &largest).await);
    let before = api.get("/v1/kv/?recurse").await;
    for (method, target, body, status, text) in [
        (
            "PUT",
            "a?cas=1&acquire=x&token=secret",
            "",
            400,
            "Conflicting flags: acquire=x&cas=1",
        ),
        ("DELETE", "?recurse&ns=other", "", 501, "Quorate does not support"),
        (
            "PUT",
            "a",
            too_large.as_str(),
            413,
            "Request body(524289 bytes) too large",
        ),
        ("PUT", "/a", "", 308, "Nothing was changed"),
    ] {
        let reply = api.send(method, &format!("/v1/kv/{target}"), body.to_owned()).await;
        let found = String::from_utf8_lossy(&reply.body);
        let is_expected = reply.status == status && found.starts_with(text) && !found.contains("secret");
        assert!(is_expected, "{method} {target}: {} {found}", reply.status);
    }
    let after = api.get("/v1/kv/?recurse").await;
    assert_eq!((index(&after), &after.body), (index(&before), &before.body));
    assert!(api.get("/v1/kv/a?raw").await.body == largest);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn long_tree_is_current_after_each_change() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    // More keys than a handler examines, so that workers find the index and render the response.
    let puts = (0..1_000).map(|number| json!({ "put": { "key": format!("app/{number}"), "value": "" } }));
    let request = json!({ "operations": puts.collect::<Vec<_>>() }).to_string();
    HttpApi::of(cluster.member(1))
        .send("POST", "/v1/transaction", request)
        .await
        .ok();
    for (method, key, count) in [
        ("PUT", "app/x", 1_001),
        ("DELETE", "app/0", 1_000),
        ("DELETE", "app/1?recurse", 889),
    ] {
        assert!(write(&api, method, key, "").await);
        for query in ["recurse", "keys", "recurse"] {
            let found = api.get(&format!("/v1/kv/app/?{query}")).await.ok();
            assert_eq!(found.as_array().unwrap().len(), count, "{key} {query}");
        }
    }
}
