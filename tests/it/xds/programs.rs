//! xDS with real clients: Envoy and gRPC libraries, configured by the files that `quorate xds bootstrap` writes.

mod access;
mod distribution;
mod failures;
pub(crate) mod host;
mod odd_input;
mod restarts;

use quorate_tests::{Cluster, Member};
use serde_json::Value;

use crate::http::client::HttpApi;

/// Registers the backend at `port`, with the port as its id.
async fn register(host: &host::Host, service: &str, port: u16, flags: &[&str]) {
    let (id, address) = (format!("--id={port}"), format!("--address={}", host.ip()));
    let instance = ["register", service, &id, &address, &format!("--port={port}")];
    host.run_ok(&[&instance, flags].concat()).await;
}

async fn deregister(host: &host::Host, service: &str, port: u16) {
    host.run_ok(&["deregister", service, &format!("--id={port}")]).await;
}

/// The open xDS streams of a member.
async fn streams(member: &Member) -> Vec<Value> {
    pages(member, "/v1/xds/clients?", "clients").await
}

/// The running member that has a stream of the client with this node id.
async fn serving_member<'a>(cluster: &'a Cluster, node: &str) -> Result<&'a Member, String> {
    for member in cluster.present().filter(|member| member.is_started()) {
        if streams(member).await.iter().any(|stream| stream["nodeId"] == node) {
            return Ok(member);
        }
    }
    Err(format!("{node} has no stream"))
}

/// The items of all pages of a list. `path` ends with `?` or `&`.
async fn pages(member: &Member, path: &str, field: &str) -> Vec<Value> {
    let (mut items, mut token) = (Vec::new(), String::new());
    loop {
        let page = HttpApi::of(member).get(&format!("{path}pageToken={token}")).await.ok();
        items.extend(list(&page[field]).iter().cloned());
        match page["nextPageToken"].as_str() {
            Some(next) if !next.is_empty() => next.clone_into(&mut token),
            _ => return items,
        }
    }
}

/// A repeated field, which may be omitted if it is empty.
fn list(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

/// An integer field, which may be a string, and omitted if it is 0.
fn number(field: &Value) -> u64 {
    let quoted = || field.as_str().map_or(0, |text| text.parse().unwrap());
    field.as_u64().unwrap_or_else(quoted)
}
