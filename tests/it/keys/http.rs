//! Keys and locks over HTTP.

use quorate_tests::Cluster;
use serde_json::{Value, json};

use super::calls::{LONG_TTL_MS, Store, VALUE_LEN_MAX, binary};
use crate::http::client::HttpApi;

async fn send(http: &HttpApi, method: &str, path: &str, body: Value) -> Value {
    http.send(method, path, body.to_string()).await.ok()
}

/// The keys of a list or of an event.
fn names(response: &Value) -> Vec<&str> {
    let entries = response["entries"].as_array().expect("a list of entries");
    entries.iter().filter_map(|entry| entry["key"].as_str()).collect()
}

#[tokio::test]
async fn value_is_base64_in_json_and_the_body_itself_with_raw() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    send(&http, "PUT", "/v1/keys/a", json!({"value": "/wA+", "flags": u64::MAX})).await;
    let entry = http.get("/v1/keys/a").await.ok()["entry"].take();
    assert_eq!(
        (&entry["value"], &entry["flags"]),
        (&json!("/wA+"), &json!(u64::MAX.to_string()))
    );
    let raw = http.get("/v1/keys/a?raw").await;
    assert_eq!(raw.body[..], [0xff, 0, b'>']);
    assert_eq!(raw.headers["content-type"], "application/octet-stream");
    assert_eq!(raw.headers["x-content-type-options"], "nosniff");

    // Neither a byte-order mark nor JSON has a meaning in a raw body.
    for value in [
        binary(VALUE_LEN_MAX, 0),
        "\u{feff}{\"value\": 1}".into(),
        "null".into(),
        "".into(),
    ] {
        http.send("PUT", "/v1/keys/a?raw", value.clone()).await.ok();
        assert!(http.get("/v1/keys/a?raw").await.body == value, "{} bytes", value.len());
    }
    let too_long = http.send("PUT", "/v1/keys/a?raw", binary(VALUE_LEN_MAX + 1, 0)).await;
    assert_eq!(too_long.reason(), "INVALID_ARGUMENT");
    for (body, advice) in [
        ("8080", "?raw"),
        ("", "?raw"),
        (r#"{"port": 80}"#, "?raw"),
        (r#"{"value": "hello"}"#, "base64"),
    ] {
        let refused = http.send("PUT", "/v1/keys/b", body).await;
        assert_eq!(refused.status, 400, "{body}");
        assert!(refused.json()["message"].to_string().contains(advice), "{refused:?}");
    }
    assert_eq!(http.get("/v1/keys/b?raw").await.status, 404);
    let metrics = http.get("/metrics").await.body;
    assert!(String::from_utf8_lossy(&metrics).contains("\nquorate_keys 1\n"));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn keys_in_paths_are_decoded_once_and_never_normalized() {
    let cluster = Cluster::start(1).await;
    let (http, store) = (HttpApi::of(cluster.member(1)), Store::of(cluster.member(1)).await);
    let keys = [
        ("a/b?", "a/b"),
        ("a/b/?", "a/b/"),
        ("a//b?", "a//b"),
        ("/a?", "/a"),
        ("a%2Fc?", "a/c"),
        ("a%252Fc?", "a%2Fc"),
        ("a/../b?", "a/../b"),
        ("my%20key+1%3F%23?", "my key+1?#"),
        ("%C3%A9/%F0%9F%94%91?", "é/🔑"),
        ("e%CC%81?", "e\u{301}"),
        ("_?key=..&", ".."),
        ("_?key=_&", "_"),
    ];
    for (path, key) in keys {
        http.send("PUT", &format!("/v1/keys/{path}raw"), key).await.ok();
    }
    for (path, key) in keys {
        assert_eq!(store.entry(key).await.value, key, "{path}");
        assert_eq!(http.get(&format!("/v1/keys/{path}raw")).await.body, key, "{path}");
    }
    for path in ["..", "_", "a%00", "%FF"] {
        let refused = http.send("PUT", &format!("/v1/keys/{path}?raw"), "1").await;
        assert_eq!(refused.reason(), "INVALID_ARGUMENT", "{path}");
    }
    // A slash at the end names one key, and a missing key never stands for all.
    assert_eq!(http.send("DELETE", "/v1/keys/a/b/", "").await.ok()["changed"], 1);
    for path in [
        "/v1/keys",
        "/v1/keys/",
        "/v1/keys?prefix=",
        "/v1/keys?prefix=a",
        "/v1/history",
    ] {
        assert_eq!(http.send("DELETE", path, "").await.status, 400, "{path}");
    }
    assert_eq!(names(&http.get("/v1/keys/").await.ok()).len(), keys.len() - 1);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn entity_tag_makes_writes_conditional() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let write = async |method, header, tag: &str| {
        let path = if method == "PUT" {
            "/v1/keys/a?raw"
        } else {
            "/v1/keys/a"
        };
        let body = if method == "PUT" {
            format!("{header} {tag}")
        } else {
            String::new()
        };
        http.with(header, tag).send(method, path, body).await.status.as_u16()
    };
    assert_eq!(write("PUT", "if-match", "*").await, 412);
    assert_eq!(write("PUT", "if-none-match", "*").await, 200);
    assert_eq!(write("PUT", "if-none-match", "*").await, 412);

    let found = http.get("/v1/keys/a").await;
    let tag = found.headers["etag"].to_str().unwrap();
    assert_eq!(tag, format!("\"{}\"", found.json()["entry"]["revision"]));
    assert_eq!(http.get("/v1/keys/a?raw").await.headers["etag"], tag);
    assert_eq!(write("PUT", "if-match", tag).await, 200);
    assert_eq!(write("PUT", "if-match", tag).await, 412);
    assert_eq!(write("DELETE", "if-match", tag).await, 412);
    assert_eq!(write("DELETE", "if-match", "*").await, 200);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn transactions_lists_and_history_apply_to_the_namespace_of_the_path() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let shop = |path: &str| format!("/v1/namespaces/shop/{path}");
    let operations = ["app/a", "app/b&c", "app/d"].map(|key| json!({"put": {"key": key, "value": "MQ=="}}));
    let transaction = json!({"conditions": [{"key": "app/a", "revision": 0}], "operations": operations});
    let revision = send(&http, "POST", &shop("transaction"), transaction.clone()).await["revision"].take();
    assert_eq!(
        http.send("POST", &shop("transaction"), transaction.to_string())
            .await
            .status,
        412
    );
    assert_eq!(names(&http.get("/v1/keys").await.ok()), [""; 0]);

    let page = http.get(&shop("keys?prefix=app/&pageSize=2&withoutValues")).await.ok();
    assert_eq!(names(&page), ["app/a", "app/b&c"]);
    assert_eq!(
        (&page["entries"][0]["value"], &page["entries"][0]["size"]),
        (&json!(""), &json!(1))
    );
    let rest = json!({"pageToken": page["nextPageToken"]});
    assert_eq!(names(&send(&http, "GET", &shop("keys"), rest).await), ["app/d"]);

    assert_eq!(
        http.send("DELETE", &shop("keys?prefix=app/"), "").await.ok()["changed"],
        3
    );
    let history = http.get(&shop("history/app/a")).await.ok();
    assert_eq!(history["versions"][0]["deleted"], true, "{history}");
    assert_eq!(
        http.get(&shop(&format!("keys/app/a?raw&revision={revision}")))
            .await
            .body,
        "1"
    );
    send(
        &http,
        "POST",
        &shop("rollback"),
        json!({"prefix": "app/", "revision": revision}),
    )
    .await;
    assert_eq!(http.get("/v1/keys/app/d?raw&namespace=shop").await.body, "1");
    assert_eq!(
        http.send("DELETE", &shop("history?key=app/a"), "").await.ok()["changed"],
        2
    );
}

#[tokio::test]
async fn lock_is_acquired_listed_renewed_and_released() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let grant = async |incarnation: u64| {
        let request = json!({"incarnation": incarnation, "ttlMs": LONG_TTL_MS});
        send(&http, "POST", "/v1/strict-leases", request).await["leaseId"].take()
    };
    let (first, second) = (grant(1).await, grant(2).await);
    http.send("PUT", "/v1/keys/jobs/plain?raw", "1").await.ok();
    let acquired = http
        .send("PUT", &format!("/v1/locks/jobs/a?raw&leaseId={first}"), "host-1")
        .await;
    let token = acquired.ok()["token"].take();
    let waiting = json!({"leaseId": second, "waitMs": 20});
    assert_eq!(
        http.send("PUT", "/v1/locks/jobs/a", waiting.to_string()).await.status,
        409
    );

    assert_eq!(names(&http.get("/v1/locks").await.ok()), ["jobs/a"]);
    assert_eq!(http.get("/v1/locks/jobs/a?raw").await.body, "host-1");
    assert_eq!(http.get("/v1/locks/jobs/plain").await.status, 404);
    let renewed = send(&http, "POST", "/v1/leases/renew", json!({"leaseIds": [first]})).await;
    assert_eq!(renewed["renewed"][0]["state"], "live");

    assert_eq!(http.send("DELETE", "/v1/locks/jobs/a", "").await.status, 400);
    let by_token = format!("/v1/locks/jobs/a?token={token}");
    assert_eq!(http.send("DELETE", &by_token, "").await.status, 400);
    http.send("DELETE", &format!("{by_token}&leaseId={first}"), "")
        .await
        .ok();
    assert!(send(&http, "PUT", "/v1/locks/jobs/a", waiting).await["token"].as_u64() > token.as_u64());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn write_with_an_empty_prefix_or_condition_is_refused() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    http.send("PUT", "/v1/keys/a?raw", "1").await.ok();
    let transaction = |name: &str, fields: Value| json!({"operations": [{name: fields}]}).to_string();
    let rollback = json!({"prefix": "", "revision": 1});
    for (method, path, body) in [
        ("POST", "/v1/transaction", transaction("delete", json!({"prefix": ""}))),
        ("POST", "/v1/transaction", transaction("purge", json!({"prefix": ""}))),
        (
            "POST",
            "/v1/transaction",
            transaction("setHistoryDepth", json!({"depth": 0})),
        ),
        ("POST", "/v1/rollback", rollback.to_string()),
        ("POST", "/v1/transaction", transaction("rollback", rollback)),
        ("DELETE", "/v1/history?prefix=", String::new()),
        ("DELETE", "/v1/keys/a?token=0", String::new()),
        ("DELETE", "/v1/keys/a?token=", String::new()),
        ("DELETE", "/v1/keys/a?ifRevision=", String::new()),
    ] {
        assert_eq!(http.send(method, path, body.clone()).await.status, 400, "{path} {body}");
    }
    let all = transaction("delete", json!({"prefix": "", "anyPrefix": true}));
    assert_eq!(http.send("POST", "/v1/transaction", all).await.ok()["changed"], 1);
    assert_eq!(http.get("/v1/key-store").await.ok()["depths"][0]["prefix"], "vault/");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn events_resume_from_the_last_id_and_acknowledge_propagation() {
    const PATH: &str = "/v1/watch/keys?prefix=app/";
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    for key in ["a", "b"] {
        http.send("PUT", &format!("/v1/keys/app/{key}?raw"), binary(100_000, 0))
            .await
            .ok();
    }
    let mut events = http.events(&format!("{PATH}&sessionId=7")).await;
    let parts = [events.next_of("reset").await, events.next_of("reset").await];
    assert_eq!((names(&parts[0].data), &parts[0].id), (vec!["app/a"], &None));
    assert_eq!(names(&parts[1].data), ["app/b"]);

    let waited = http
        .send("PUT", "/v1/keys/app/a?raw&propagate.timeoutMs=25000", "1")
        .await
        .ok();
    let propagation = &waited["propagation"];
    assert_eq!(
        (&propagation["laggardCount"], &propagation["acknowledgedCount"]),
        (&json!(0), &json!(1))
    );
    let last = events.next_of("batch").await;
    assert_eq!(last.data["entries"][0]["value"], "MQ==");
    drop(events);

    http.send("DELETE", "/v1/keys/app/b", "").await.ok();
    let mut resumed = http.with("last-event-id", &last.id.unwrap()).events(PATH).await;
    let batch = resumed.next_of("batch").await.data;
    assert_eq!(
        (names(&batch), &batch["entries"][0]["deleted"]),
        (vec!["app/b"], &json!(true))
    );
    assert_eq!(http.get("/v1/watch/keys").await.status, 400);
}
