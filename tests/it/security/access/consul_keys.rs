//! The keys and sessions of the Consul API with tokens.

use serde_json::{Value, json};

use super::setup::{create_token, enforce, set_role};
use crate::{
    consul,
    consul::{put, put_ok, sessions::create},
    http::client::HttpApi,
};

/// The callers after the one without a token: no rule for keys, a writer of other keys, a reader, and the owner.
const RULES: [&str; 4] = [
    "register default/*",
    "key-write default/other/*",
    "key-read default/app/*",
    "key-write default/app/*",
];

async fn callers(cluster: &quorate_tests::Cluster) -> Vec<HttpApi> {
    let (admin, mut all) = (enforce(cluster).await, vec![consul::api(cluster, 1)]);
    for (number, rule) in RULES.into_iter().enumerate() {
        let role = format!("role-{number}");
        set_role(&admin, &role, &[rule]).await;
        all.push(all[0].with("x-consul-token", &create_token(&admin, &[&role], 0).await.secret));
    }
    all
}

#[tokio::test]
async fn each_route_needs_a_rule_for_its_keys() {
    let cluster = consul::start(1, "").await;
    let callers = callers(&cluster).await;
    let id = create(&callers[4], json!({ "TTL": "1h" })).await;
    put_ok(&callers[4], &format!("/v1/kv/app/lock?acquire={id}"), "secret").await;
    let txn = |verb, key| json!([{ "KV": { "Verb": verb, "Key": key } }]).to_string();
    let (no_body, writes, reads) = (String::new, [403, 403, 403, 403, 200], [403, 403, 403, 200, 200]);
    for (method, path, body, expected) in [
        ("GET", "kv/app/lock".to_owned(), no_body(), reads),
        ("GET", "kv/?recurse".to_owned(), no_body(), [403, 404, 404, 200, 200]),
        ("PUT", "txn".to_owned(), txn("get-tree", "app/"), reads),
        ("PUT", "txn".to_owned(), txn("get-tree", "app"), [403; 5]),
        ("PUT", "txn".to_owned(), txn("check-not-exists", "app/b"), reads),
        ("PUT", "txn".to_owned(), txn("set", "app/a"), writes),
        ("PUT", "kv/app/a".to_owned(), no_body(), writes),
        ("PUT", format!("kv/other/a?acquire={id}"), no_body(), [403; 5]),
        ("DELETE", "kv/app?recurse".to_owned(), no_body(), [403; 5]),
        ("DELETE", "kv/app/a".to_owned(), no_body(), writes),
        ("PUT", format!("session/renew/{id}"), no_body(), writes),
        ("PUT", format!("kv/app/lock?release={id}"), no_body(), writes),
        ("PUT", format!("session/destroy/{id}"), no_body(), writes),
        (
            "PUT",
            "session/create".to_owned(),
            json!({ "TTL": "1h" }).to_string(),
            [403, 403, 200, 403, 200],
        ),
    ] {
        let mut found = Vec::new();
        for caller in &callers {
            found.push(
                caller
                    .send(method, &format!("/v1/{path}"), body.clone())
                    .await
                    .status
                    .as_u16(),
            );
        }
        assert_eq!(found, expected, "{method} {path} {body}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lists_and_indexes_show_nothing_of_other_keys_and_sessions() {
    let cluster = consul::start(1, "").await;
    let [_, registrant, other, reader, owner] = &callers(&cluster).await[..] else {
        unreachable!()
    };
    // Responses of this length are cached.
    put_ok(other, "/v1/kv/other/a", "x".repeat(20_000)).await;
    let before = other.get("/v1/kv/?recurse").await;
    let id = create(owner, json!({ "Checks": [] })).await;
    put_ok(owner, &format!("/v1/kv/app/lock?acquire={id}"), "x".repeat(20_000)).await;
    assert_eq!(owner.get("/v1/kv/?recurse").await.ok()[0]["Key"], "app/lock");
    let after = other.get("/v1/kv/?recurse").await;
    assert_eq!(after.headers["x-consul-index"], before.headers["x-consul-index"]);
    assert!(after.body == before.body);
    for (caller, is_visible) in [(registrant, false), (other, false), (reader, true), (owner, true)] {
        for path in ["list".to_owned(), format!("info/{id}")] {
            let found = caller.get(&format!("/v1/session/{path}")).await.ok();
            assert_eq!(found[0] != Value::Null, is_visible, "{path}");
        }
    }
    let service = json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } });
    put_ok(registrant, "/v1/agent/service/register", service).await;
    let refused = put(owner, "/v1/session/create", json!({ "Checks": ["service:web"] })).await;
    assert_eq!(refused, (500, "Missing check 'service:web' registration".to_owned()));
}

#[tokio::test]
async fn operator_finds_and_ends_the_sessions_of_a_revoked_token() {
    let cluster = consul::start(1, "").await;
    let secret = cluster.run_ok(&["token", "create", "--role=admin"]).await;
    let (api, id) = (consul::api(&cluster, 1), secret.split('_').nth(1).unwrap());
    create(&api, json!({ "Checks": [] })).await;
    create(&api.with("x-consul-token", secret.trim()), json!({ "Checks": [] })).await;
    let listed = cluster.run_ok(&["lease", "list", "--token-id", id]).await;
    assert!(listed.contains(id) && listed.contains("\n1 lease;"), "{listed}");

    let (revoked, advice) = (
        cluster.run(&["token", "revoke", id]).await,
        format!("token end-sessions {id}"),
    );
    revoked.exited_with(0).assert_stderr_line(&["(1)", advice.as_str()]);
    let ended = cluster.run_ok(&["token", "end-sessions", id]).await;
    assert!(ended.starts_with("ended 1 lease;"), "{ended}");
    let listed = cluster.run_ok(&["lease", "list"]).await;
    assert!(!listed.contains(id) && listed.contains("\n1 lease;"), "{listed}");
}
