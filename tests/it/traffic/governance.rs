//! Governance on real members: minimums, callers, timelines, metrics of services, and overrides of versions.

mod callers;
#[cfg(feature = "long")]
mod members;
mod metrics;
mod minimum;
mod timeline;
#[cfg(feature = "long")]
mod versions;

use quorate_tests::Cluster;
use serde_json::{Value, json};

use crate::{
    consul,
    dns::DnsClient,
    http::client::{HttpApi, Reply},
};

/// Starts a cluster whose members serve all protocols.
async fn start(members: u64) -> Cluster {
    let mut cluster = Cluster::empty();
    for number in 1..=members {
        let flags = [
            match number {
                1 => "--bootstrap".to_owned(),
                _ => format!("--join={}", cluster.addresses(1).peer),
            },
            format!("--listen-consul={}", consul::address(&cluster, number)),
            format!("--listen-dns={}", DnsClient::of(&cluster, number).0),
        ];
        cluster.add(&flags).wait_ready().await;
    }
    cluster
}

/// Registers the instance `NUMBER` at the address 10.0.0.NUMBER and the port `NUMBER`, with these further fields.
async fn register(api: &HttpApi, service: &str, number: u16, mut fields: Value) -> Value {
    fields["endpoints"] = json!([{"address": format!("10.0.0.{number}"), "port": number}]);
    let path = format!("/v1/services/{service}/instances/{number}");
    api.send("PUT", &path, fields.to_string()).await.ok()
}

/// Sends `drain`, `disable` or `enable`, which may have a query.
async fn change(api: &HttpApi, service: &str, number: u16, action: &str) -> Reply {
    let path = format!("/v1/services/{service}/instances/{number}/{action}");
    api.send("POST", &path, "").await
}

async fn set_minimum(api: &HttpApi, service: &str, minimum: usize) {
    let path = format!("/v1/services/{service}/settings?minAvailable={minimum}");
    api.send("PATCH", &path, "").await.ok();
}

/// The ids in a default response, after all acknowledged writes.
async fn resolve(api: &HttpApi, service: &str) -> Vec<String> {
    let path = format!("/v1/services/{service}/instances?consistency=linearizable");
    texts(&api.get(&path).await.ok()["instances"], "/id")
}

/// Runs a command whose arguments have no spaces, and returns its output.
async fn run_ok(cluster: &Cluster, line: &str) -> String {
    cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await
}

#[track_caller]
fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("not a list: {value}"))
}

/// The text at a JSON pointer in each item, sorted.
#[track_caller]
fn texts(items: &Value, pointer: &str) -> Vec<String> {
    let text = |item: &Value| item.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    let texts: Option<Vec<String>> = list(items).iter().map(text).collect();
    let mut texts = texts.unwrap_or_else(|| panic!("an item has no {pointer}: {items}"));
    texts.sort();
    texts
}

/// The fields of an object, separated by spaces.
fn line(item: &Value, fields: &[&str]) -> String {
    let word = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let words: Vec<String> = fields.iter().map(|field| word(&item[field])).collect();
    words.join(" ")
}
