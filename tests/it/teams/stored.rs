//! The limits of the replicated state. Each phase reaches its limit exactly, and is refused one more object.
//!
//! The numbers are those of version 0.3.0, and not constants of the code, so that a lowered limit fails.

use serde_json::{Value, json};

use super::{
    QUOTA_INSTANCES, QUOTA_KEYS, Site,
    connection::{Connection, Request},
    endpoints,
};

const KEYS_PER_BATCH: usize = 1_000;
const INSTANCES_PER_BATCH: usize = 250;
const LOCKS_PER_LEASE: usize = 250;

pub(super) fn session(settings: Value) -> Request {
    ("PUT /v1/session/create".to_owned(), settings)
}

/// Registers a service of the Consul API with a passing check of the same name.
pub(super) fn checked_service(name: &str) -> Request {
    let service = json!({"Name": name, "Check": {"CheckID": name, "TTL": "1h", "Status": "passing"}});
    ("PUT /v1/agent/service/register".to_owned(), service)
}

pub(super) fn disable(service: &str) -> Request {
    let target = json!({"namespace": "default", "service": service, "disable": {"id": "1"}});
    (
        "PUT /v1/overrides".to_owned(),
        json!({"target": target, "reason": "test", "inAdvance": true}),
    )
}

/// Counts towards both the services with settings and those with a minimum.
pub(super) fn settings(service: &str) -> Request {
    let both = json!({"defaultTtlMs": 20_000, "minAvailable": 1});
    (format!("PATCH /v1/services/{service}/settings"), both)
}

pub(super) fn guard(service: &str) -> Request {
    let scope = json!({"service": {"namespace": "default", "service": service}});
    (
        "PUT /v1/guards".to_owned(),
        json!({"scope": scope, "lastsMs": 3_600_000}),
    )
}

pub(super) fn copy(namespace: &str) -> Request {
    let change = json!({"service": "web", "id": "east.1", "properties": {"endpoints": endpoints(), "weight": 1}});
    let body = json!({"namespace": namespace, "changes": [change]});
    ("POST /v1/origins/east/copies".to_owned(), body)
}

pub(super) fn history_depth(prefix: &str) -> Request {
    transaction(1, |_| json!({"setHistoryDepth": {"prefix": prefix, "depth": 3}}))
}

fn transaction(count: usize, operation: impl Fn(usize) -> Value) -> Request {
    let operations: Value = (0..count).map(operation).collect();
    ("POST /v1/transaction".to_owned(), json!({"operations": operations}))
}

fn put_keys(prefix: &str, count: usize) -> Request {
    transaction(count, |key| json!({"put": {"key": format!("{prefix}{key}")}}))
}

pub(super) fn delete_keys(prefix: &str) -> Request {
    (format!("DELETE /v1/keys?prefix={prefix}"), json!({}))
}

/// Exhausts the limits that version 0.3.0 has as well. Most of them stay exhausted.
pub(super) async fn exhaust_released_limits(site: &Site) {
    locks_with_checks(site).await;
    let endless = |_: usize| session(json!({"Checks": []}));
    fill(
        site,
        site.consul().await,
        10_000,
        "sessions with neither a TTL",
        endless,
    )
    .await;
    let checked = |_: usize| session(json!({"Checks": ["a-checked"]}));
    fill(site, site.consul().await, 10_000, "sessions with checks", checked).await;
    let with_ttl = |_: usize| session(json!({"TTL": "1h"}));
    fill(site, site.consul().await, 30_000, "50000 sessions", with_ttl).await;
    lock_delays(site).await;
    register(site, "a-large", 10_000, "instances of one service").await;
    origins(site).await;
    let depth = |number: usize| history_depth(&format!("a/depth/{number}/"));
    fill(site, site.native().await, 50, "prefixes with a depth", depth).await;
    let kinds: [fn(&str) -> Request; 3] = [disable, settings, guard];
    let is_release = site.cluster.member(1).environment().binary.is_some();
    for (request, limit) in kinds.into_iter().zip(["overrides", "custom settings", "guards"]) {
        let numbered = |number: usize| {
            let (line, mut body) = request(&format!("a-{number}"));
            // Releases refuse the field, and do not need it.
            if is_release && let Some(fields) = body.as_object_mut() {
                fields.remove("inAdvance");
            }
            (line, body)
        };
        fill(site, site.native().await, 10_000, limit, numbered).await;
    }
}

async fn fill(site: &Site, api: Connection, count: usize, limit: &str, request: impl Fn(usize) -> Request) {
    api.call_all(0..count, &request).await;
    api.assert_refused(request(count), limit).await;
    site.exhausted(limit).await;
}

/// Fills a quota or the store with values of half a MiB. Their deletion fills the history.
pub(super) async fn bytes(site: &Site, mib: usize, limit: &str) {
    let api = site.consul().await;
    // The last value does not fit, because the names count too.
    for number in 1..=2 * mib {
        let line = format!("PUT /v1/kv/a/bytes/{number}");
        let (status, text) = api.send(&line, "x".repeat(512 << 10)).await;
        let (expected, words) = if number < 2 * mib { (200, "true") } else { (422, limit) };
        assert!(status == expected && text.contains(words), "{line}: {status} {text}");
    }
    site.exhausted("bytes of keys").await;
    site.native().await.call(delete_keys("a/bytes/")).await;
}

pub(super) async fn quota_of_keys(site: &Site) {
    let api = site.native().await;
    let prefixes = (0..QUOTA_KEYS / KEYS_PER_BATCH).map(|batch| format!("a/keys/{batch}/"));
    for prefix in prefixes.clone() {
        api.call(put_keys(&prefix, KEYS_PER_BATCH)).await;
    }
    let limit = format!("quota default/a* allows {QUOTA_KEYS} keys");
    api.assert_refused(put_keys("a/more/", 1), &limit).await;
    site.exhausted(&limit).await;
    for prefix in prefixes {
        api.call(delete_keys(&prefix)).await;
    }
}

/// Follows [`exhaust_released_limits`], which leaves a full service and a checked instance.
pub(super) async fn quota_of_instances(site: &Site) {
    let limit = format!("quota default/a* allows {QUOTA_INSTANCES} instances");
    register(site, "a-more", QUOTA_INSTANCES - 10_001, &limit).await;
}

/// Sends a batch of which each item must succeed.
pub(super) async fn batch(api: &Connection, items: Value) {
    let written = api.call(("POST /v1/batch".to_owned(), json!({"items": items}))).await;
    for outcome in written["outcomes"].as_array().unwrap() {
        assert!(outcome["failed"].is_null(), "{outcome}");
    }
}

async fn register(site: &Site, service: &str, count: usize, limit: &str) {
    let api = site.native().await;
    let item = |id: usize| json!({"register": {"service": service, "id": id.to_string(), "endpoints": endpoints()}});
    for first in (0..count).step_by(INSTANCES_PER_BATCH) {
        let items: Value = (first..count).take(INSTANCES_PER_BATCH).map(item).collect();
        batch(&api, items).await;
    }
    let line = format!("PUT /v1/services/{service}/instances/more");
    api.assert_refused((line, json!({"endpoints": endpoints()})), limit)
        .await;
    site.exhausted(limit).await;
}

/// Deletes more keys than the store remembers, so that the team loses its own undo.
pub(super) async fn deletions(site: &Site) {
    let (api, mut revisions) = (site.native().await, Vec::new());
    for batch in 0..102 {
        let prefix = format!("a/deleted/{batch}/");
        revisions.push(api.call(put_keys(&prefix, KEYS_PER_BATCH)).await["revision"].take());
        api.call(delete_keys(&prefix)).await;
    }
    let rollback = json!({"prefix": "a/deleted/0/", "revision": revisions[0]});
    let (status, text) = api.send("POST /v1/rollback", rollback.to_string()).await;
    assert_eq!(status, 404, "{text}");
    site.exhausted("remembered deletions").await;
}

async fn locks_with_checks(site: &Site) {
    let (api, limit) = (site.consul().await, "further keys of sessions with checks");
    api.call(checked_service("a-checked")).await;
    let checked = |_: usize| session(json!({"Checks": ["a-checked"], "Behavior": "delete", "LockDelay": "0s"}));
    let sessions = api.call_all(0..100, checked).await;
    let ids: Vec<&str> = sessions.iter().map(|it| it["ID"].as_str().unwrap()).collect();
    for id in &ids {
        let lock = |key: usize| json!({"KV": {"Verb": "lock", "Key": format!("a/{id}/{key}"), "Session": id}});
        api.call(("PUT /v1/txn".to_owned(), (0..101).map(lock).collect())).await;
    }
    let line = format!("PUT /v1/kv/a/more?acquire={}", ids[0]);
    api.assert_refused((line, json!({})), limit).await;
    site.exhausted(limit).await;
    for id in ids {
        api.call((format!("PUT /v1/session/destroy/{id}"), json!({}))).await;
    }
}

/// Revokes leases that hold locks, which delays their keys for ten minutes.
async fn lock_delays(site: &Site) {
    let api = site.native().await;
    let grant = |number: usize| {
        let lease = json!({"incarnation": number, "ttlMs": 600_000});
        ("POST /v1/strict-leases".to_owned(), lease)
    };
    let acquire = |prefix: &str, lease: &Value, count: usize| {
        let operation = |key: usize| json!({"acquire": {"key": format!("{prefix}{lease}/{key}"), "leaseId": lease}});
        transaction(count, operation)
    };
    let spare = api.call(grant(1)).await["leaseId"].take();
    for (first, prefix, refused, limit) in [
        (1_000, "a1/", "a1/", "delayed keys below one top-level prefix"),
        (2_000, "a2/", "a3/", "keys with a lock delay"),
    ] {
        for granted in api.call_all(first..first + 50_000 / LOCKS_PER_LEASE, grant).await {
            let lease = &granted["leaseId"];
            api.call(acquire(prefix, lease, LOCKS_PER_LEASE)).await;
            api.call((format!("DELETE /v1/leases/{lease}"), json!({}))).await;
        }
        api.assert_refused(acquire(refused, &spare, 1), limit).await;
        site.exhausted(limit).await;
    }
}

async fn origins(site: &Site) {
    let api = site.native().await;
    for written in api.call_all(0..1_024, |number| copy(&format!("a{number}"))).await {
        assert_eq!(written["refused"], json!([]));
    }
    let refused = api.call(copy("a-more")).await["refused"].to_string();
    assert!(refused.contains("1024") && refused.contains("origin"), "{refused}");
    site.exhausted("origins of copies").await;
}
