//! `/v1/txn`.

use serde_json::{Value, json};

use super::{
    api,
    keys::{entry, write},
    sessions::create,
    start,
};
use crate::http::client::HttpApi;

const TXN: &str = "/v1/txn";

fn verb(verb: &str, key: &str) -> Value {
    json!({ "KV": { "Verb": verb, "Key": key } })
}

fn with(mut operation: Value, field: &str, value: impl Into<Value>) -> Value {
    operation["KV"][field] = value.into();
    operation
}

async fn transact(api: &HttpApi, operations: &[Value]) -> (u16, Value) {
    let reply = api.send("PUT", TXN, json!(operations).to_string()).await;
    (reply.status.as_u16(), reply.json())
}

#[tokio::test]
#[ignore = "long: processes"]
async fn follower_returns_the_results_of_reads_among_writes() {
    let cluster = start(2, "").await;
    let api = api(&cluster, cluster.followers().await[0].number());
    let id = create(&api, json!({ "Checks": [] })).await;
    assert!(write(&api, "PUT", "app/b", &"x".repeat(512 << 10)).await);
    let operations = [
        with(verb("lock", "app/lock"), "Session", &*id),
        with(verb("check-session", "app/lock"), "Session", &*id),
        with(verb("cas", "app/a"), "Value", "AP8="),
        verb("get-tree", "app/"),
        verb("delete", "app/b"),
        verb("check-not-exists", "app/b"),
    ];
    let (status, body) = transact(&api, &operations).await;
    assert_eq!((status, &body["Errors"]), (200, &Value::Null));
    let results = body["Results"].as_array().unwrap().iter().map(|result| &result["KV"]);
    let found = results.map(|entry| (entry["Key"].as_str().unwrap(), entry["Value"].as_str().map(str::len)));
    let expected = [
        ("app/lock", None),
        ("app/lock", None),
        ("app/a", None),
        ("app/a", Some(4)),
        ("app/b", Some(699_052)),
        ("app/lock", None),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    assert_eq!(body["Results"][3]["KV"], entry(&api, "app/a").await);
    assert_eq!(body["Results"][0]["KV"], entry(&api, "app/lock").await);
}
