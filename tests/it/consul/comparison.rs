//! Compares the responses with those of Consul 1.8.7.

use std::{process::Stdio, time::Duration};

use http::StatusCode;
use quorate_tests::{READY_WITHIN, ensure, eventually, report_figure, skip};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{process::Command, time::sleep};

use super::{api, find_consul, start};
use crate::json_api::client::{HttpApi, Reply};

/// The requests, one in each line.
const REQUESTS: &str = include_str!("requests.txt");

/// How long Consul may take to add a change of an agent to its catalog.
const SYNC_MAX: Duration = Duration::from_secs(10);

/// The requests with other responses, by their beginnings, and the reason.
const DIFFERENCES: &[(&str, &str)] = &[
    ("GET /v1/agent/self", "other configuration and statistics"),
    ("GET /v1/agent/members", "other ports and protocol versions of members"),
    ("GET /v1/status/", "other ports of members"),
    ("GET /v1/coordinate/datacenters", "no network coordinates"),
    ("GET /v1/operator/autopilot/health", "unsupported"),
    ("GET /v1/operator/raft/configuration", "other ids of members"),
    ("GET /v1/agent/metrics", "unsupported"),
    ("GET /v1/agent/host", "unsupported"),
    ("GET /v1/connect/", "unsupported"),
    ("GET /v1/query", "unsupported"),
    ("GET /v1/session/", "unsupported"),
    ("GET /v1/config/", "unsupported"),
    ("GET /v1/kv/", "unsupported"),
    ("PUT /v1/event/fire/", "unsupported"),
    ("PUT /v1/agent/service/register {\"Name\":\"x\",\"Kind\"", "unsupported"),
    (
        "PUT /v1/agent/service/register {\"Name\":\"x\",\"Check\":{\"Args\"",
        "also says that scripts cannot be enabled",
    ),
    (
        "PUT /v1/agent/service/register {\"Name\":\"x\",\"Port\":-1",
        "invalid ports are refused",
    ),
    (
        "PUT /v1/agent/service/register {\"Name\":\"x\",\"Port\":70000",
        "invalid ports are refused",
    ),
    (
        "PUT /v1/agent/service/register []",
        "without the types of Consul's source code",
    ),
    (
        "PUT /v1/agent/check/update/service:api-1 not json",
        "the words of another parser",
    ),
    ("PUT /v1/catalog/register nope", "the words of another parser"),
    (
        "GET /v1/health/service/web?filter=not%20valid((",
        "the words of another parser",
    ),
    (
        "PUT /v1/agent/check/update/nope",
        "404 for unknown ids, like Consul from 1.11 on",
    ),
    (
        "PUT /v1/agent/check/pass/nope",
        "404 for unknown ids, like Consul from 1.11 on",
    ),
    (
        "PUT /v1/agent/check/deregister/nope",
        "404 for unknown ids, like Consul from 1.11 on",
    ),
    (
        "PUT /v1/agent/service/deregister/nope",
        "404 for unknown ids, like Consul from 1.11 on",
    ),
    (
        "PUT /v1/agent/service/deregister/x",
        "404 for unknown ids, like Consul from 1.11 on",
    ),
    ("GET / ", "no web interface at this port"),
];

/// The parts of a response that have to be the same.
#[derive(Debug, PartialEq)]
struct Comparable {
    status: StatusCode,
    headers: Vec<Option<String>>,
    has_index: bool,
    body: Value,
}

/// The method, the path and the body of each request.
pub(super) fn requests() -> impl Iterator<Item = [&'static str; 3]> {
    let lines = REQUESTS
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let mut parts = line.splitn(3, ' ');
        std::array::from_fn(|_| parts.next().unwrap_or_default())
    })
}

/// Removes the values that differ between two servers of the same kind.
fn normalize(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(normalize),
        Value::Object(fields) => {
            for name in ["CreateIndex", "ModifyIndex", "ContentHash"] {
                fields.remove(name);
            }
            // External nodes have an empty one.
            if let Some(Value::String(id)) = fields.get_mut("ID")
                && id.len() == 36
            {
                "a UUID".clone_into(id);
            }
            let of_members = json!("consul");
            if [fields.get("ID"), fields.get("ServiceID")].contains(&Some(&of_members)) {
                for name in ["Meta", "ServiceMeta", "Port", "ServicePort"] {
                    fields.remove(name);
                }
            }
            fields.values_mut().for_each(normalize);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

impl From<Reply> for Comparable {
    fn from(reply: Reply) -> Self {
        let text = || String::from_utf8_lossy(&reply.body).into();
        let mut body = serde_json::from_slice(&reply.body).unwrap_or_else(|_| text());
        normalize(&mut body);
        let header = |name: &&str| Some(reply.headers.get(*name)?.to_str().unwrap().to_owned());
        Self {
            status: reply.status,
            headers: ["content-type", "allow", "x-consul-reason", "x-cache"]
                .iter()
                .map(header)
                .collect(),
            has_index: reply.status != StatusCode::BAD_REQUEST && reply.headers.contains_key("x-consul-index"),
            body,
        }
    }
}

async fn send(api: &HttpApi, [method, path, body]: &[String; 3]) -> Comparable {
    let mut response = Comparable::from(api.send(method, path, body.clone()).await);
    if let Some(services) = response
        .body
        .as_object_mut()
        .filter(|_| path.starts_with("/v1/catalog/services"))
    {
        // Consul returns these tags in random order.
        for tags in services.values_mut() {
            tags.as_array_mut().unwrap().sort_by_key(ToString::to_string);
        }
    }
    response
}

#[tokio::test]
async fn responses_are_those_of_consul() {
    let Some(binary) = find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let cluster = start(1, "").await;
    let ours = api(&cluster, 1);
    let node = cluster.addresses(1).client.ip();
    let directory = TempDir::with_prefix("quorate-test-").unwrap();
    let _consul = Command::new(binary)
        .args(["agent", "-dev", "-dns-port=-1", "-grpc-port=-1", "-serf-wan-port=-1"])
        .args([
            format!("-bind={node}"),
            format!("-client={node}"),
            format!("-node={node}"),
        ])
        .args(["-hcl", "disable_update_check = true"])
        .current_dir(&directory)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let consul = HttpApi::at((node, 8_500).into());
    consul.wait_listening(READY_WITHIN).await;
    eventually(READY_WITHIN, "Consul has a catalog", async || {
        let found = consul.get("/v1/health/service/consul").await;
        ensure(String::from_utf8_lossy(&found.body).contains("lan_ipv4"), "it is empty")
    })
    .await;

    let (mut problems, mut seen) = (Vec::new(), vec![0; DIFFERENCES.len()]);
    for request in requests() {
        let request = request.map(|part| part.replace("NODE", &node.to_string()));
        let line = request.join(" ");
        let own = send(&ours, &request).await;
        let mut expected = send(&consul, &request).await;
        if let Some(index) = DIFFERENCES
            .iter()
            .position(|(beginning, _)| line.starts_with(beginning))
        {
            seen[index] += usize::from(own != expected);
            continue;
        }
        let mut waited = Duration::ZERO;
        while own != expected && line.starts_with("GET") && waited < SYNC_MAX {
            sleep(SYNC_MAX / 30).await;
            waited += SYNC_MAX / 30;
            expected = send(&consul, &request).await;
        }
        if own != expected {
            problems.push(format!("{line}\n  Consul  {expected:?}\n  Quorate {own:?}"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
    let outdated = DIFFERENCES.iter().zip(&seen).filter(|(_, seen)| **seen == 0);
    let outdated: Vec<_> = outdated.map(|((line, _), _)| line).collect();
    assert!(outdated.is_empty(), "these responses are the same: {outdated:?}");
    let (all, explained) = (requests().count(), seen.iter().sum::<usize>());
    report_figure(format!(
        "{all} calls compared with Consul, {explained} explained differences"
    ));
}
