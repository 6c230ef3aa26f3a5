//! The statuses and words that programs for Consul look for in errors.

use serde_json::{Value, json};

use super::{api, put_ok, start};

/// Terraform and its fork split their state.
const SPLIT: &str = "too large";
/// Vault reports a long value in a transaction.
const LONG_TRANSACTION: &str = "is too large";
/// Vault reports a long value in a single write.
const LONG_VALUE: &str = "Value exceeds";
/// Patroni raises its TTL, if the text begins with this.
const SHORT_TTL: &str = "Invalid Session TTL";
/// Patroni creates another session, if the text begins with this.
const LOST_SESSION: &str = "invalid session";
/// Older versions of Nomad repeat a heartbeat. Spring registers again after the status 404 or 500.
const LOST_CHECK: &str = "does not have associated TTL";
/// consul-template reports that there are no partitions.
const NO_PARTITIONS: &str = "Invalid URL path";

const WORDS: [&str; 7] = [
    SPLIT,
    LONG_TRANSACTION,
    LONG_VALUE,
    SHORT_TTL,
    LOST_SESSION,
    LOST_CHECK,
    NO_PARTITIONS,
];

const UNKNOWN_SESSION: &str = "00000000-0000-0000-0000-000000000001";

/// A transaction with `count` operations, each with a value of `len` characters of base64.
fn transaction(verb: &str, count: usize, len: usize) -> String {
    let operation = json!({"KV": {"Verb": verb, "Key": "a", "Value": "A".repeat(len), "Index": 1}});
    Value::from(vec![operation; count]).to_string()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn errors_have_exactly_the_words_that_programs_look_for() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let long = [SPLIT, LONG_TRANSACTION, LONG_VALUE];
    let (none, ttl) = (String::new, |ttl: &str| json!({"TTL": ttl}).to_string());
    let rows: [(&str, String, u16, &[&str]); 14] = [
        ("PUT /v1/txn", transaction("set", 1, 800_000), 413, &long[..2]),
        ("PUT /v1/txn", transaction("set", 1, 1_400_000), 413, &long[..2]),
        ("PUT /v1/txn", transaction("set", 129, 4), 413, &[]),
        ("PUT /v1/txn", transaction("cas", 1, 4), 409, &[]),
        ("PUT /v1/kv/a", "x".repeat(600_000), 413, &[SPLIT, LONG_VALUE]),
        ("PUT /v1/kv/a", "x".repeat(1_100_000), 413, &long),
        ("PUT /v1/kv/a?acquire=ID", none(), 500, &[LOST_SESSION]),
        ("GET /v1/kv/a", none(), 404, &[]),
        ("GET //v1/kv/a", none(), 301, &[]),
        ("PUT /v1/session/create", ttl("5s"), 500, &[SHORT_TTL]),
        ("PUT /v1/session/renew/ID", none(), 404, &[]),
        ("PUT //v1/session/renew/ID", none(), 308, &[]),
        ("PUT /v1/agent/check/pass/a", none(), 404, &[LOST_CHECK]),
        ("GET /v1/partitions", none(), 404, &[NO_PARTITIONS]),
    ];
    for (request, body, status, expected) in rows {
        let (method, path) = request.split_once(' ').unwrap();
        let reply = api.send(method, &path.replace("ID", UNKNOWN_SESSION), body).await;
        let text = String::from_utf8_lossy(&reply.body);
        assert_eq!(reply.status.as_u16(), status, "{request}: {text}");
        assert_eq!(recognized(&text), expected, "{request}: {text}");
    }

    // Smaller pieces do not help in a full store.
    cluster.run_ok(&["key", "store", "--max-size=1MiB"]).await;
    put_ok(&api, "/v1/kv/piece", "x".repeat(512 << 10)).await;
    let full = api.send("PUT", "/v1/kv/a", "x".repeat(512 << 10)).await;
    assert_eq!(full.status, 422, "{full:?}");
    assert!(recognized(&String::from_utf8_lossy(&full.body)).is_empty(), "{full:?}");
}

fn recognized(text: &str) -> Vec<&'static str> {
    let matches = |words: &&str| match *words {
        SHORT_TTL | LOST_SESSION => text.starts_with(words),
        _ => text.contains(words),
    };
    WORDS.into_iter().filter(matches).collect()
}
