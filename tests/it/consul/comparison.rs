//! Compares the responses with those of Consul 1.8.7.

use std::{
    collections::BTreeSet,
    net::{IpAddr, TcpListener},
    path::Path,
    process::Stdio,
    time::Duration,
};

use quorate_tests::{READY_WITHIN, ensure, eventually, report_figure, skip};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    process::{Child, Command},
    time::sleep,
};

use super::{
    api, find_consul,
    observer::{Observer, is_for_store},
    script::requests,
    start,
};
use crate::http::client::HttpApi;

/// How long Consul may take to add a change of an agent to its catalog.
const SYNC_MAX: Duration = Duration::from_secs(10);

const SYNC_POLL: Duration = Duration::from_millis(50);

/// The paths of the innermost fields that differ, each with a leading slash.
fn differing_fields(path: &str, own: Option<&Value>, expected: Option<&Value>) -> Vec<String> {
    let children: Vec<_> = match (own, expected) {
        _ if own == expected => return Vec::new(),
        (Some(Value::Object(own)), Some(Value::Object(expected))) => {
            let names: BTreeSet<_> = own.keys().chain(expected.keys()).collect();
            let child = |name: &String| (name.clone(), own.get(name), expected.get(name));
            names.into_iter().map(child).collect()
        }
        (Some(Value::Array(own)), Some(Value::Array(expected))) => (0..own.len().max(expected.len()))
            .map(|place| (place.to_string(), own.get(place), expected.get(place)))
            .collect(),
        _ => return vec![path.to_owned()],
    };
    children
        .into_iter()
        .flat_map(|(name, own, expected)| differing_fields(&format!("{path}/{name}"), own, expected))
        .collect()
}

/// Describes each difference without an explanation, and each explanation without a difference.
fn problems(own: &Value, expected: &Value, explained: &[&str]) -> Vec<String> {
    let show = |response: &Value, field: &str| response.pointer(field).map_or("nothing".into(), Value::to_string);
    let explains = |explanation: &str, field: &str| match (explanation.strip_suffix('*'), explanation.split_once('=')) {
        (Some(parent), _) => field[1..].starts_with(parent),
        (None, Some((name, value))) => field[1..] == *name && show(own, field) == value,
        (None, None) => field[1..] == *explanation,
    };
    let fields = differing_fields("", Some(own), Some(expected));
    let unexplained = fields
        .iter()
        .filter(|field| !explained.iter().any(|explanation| explains(explanation, field)))
        .map(|field| {
            let (expected, own) = (show(expected, field), show(own, field));
            format!("{}: Consul {expected:.200}, Quorate {own:.200}", &field[1..])
        });
    let outdated = explained
        .iter()
        .filter(|explanation| !fields.iter().any(|field| explains(explanation, field)))
        .map(|explanation| format!("{explanation}: there is no such difference"));
    unexplained.chain(outdated).collect()
}

pub(crate) async fn start_consul(binary: &Path, node: IpAddr, directory: &Path) -> (Child, HttpApi) {
    let process = Command::new(binary)
        .args(["agent", "-dev", "-dns-port=-1", "-grpc-port=-1", "-serf-wan-port=-1"])
        .args(["bind", "client", "node"].map(|flag| format!("-{flag}={node}")))
        .args(["-hcl", "disable_update_check = true"])
        .current_dir(directory)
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
    (process, consul)
}

#[tokio::test]
async fn responses_are_those_of_consul() {
    let Some(binary) = find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let cluster = start(1, "").await;
    let node = cluster.addresses(1).client.ip();
    let directory = TempDir::with_prefix("quorate-test-").unwrap();
    let (_process, consul) = start_consul(&binary, node, directory.path()).await;
    // HTTP checks of this port keep their first status until their timeout, whenever a server starts them.
    let silent = TcpListener::bind((node, 0)).unwrap();
    let [mut ours, mut consul] = [api(&cluster, 1), consul].map(|api| Observer::new(api, silent.local_addr().unwrap()));

    let (requests, mut failed) = (requests(), 0);
    for request in &requests {
        let own = ours.observe(request).await;
        let mut found = problems(&own, &consul.observe(request).await, &request.explained);
        let may_lag = request.line.starts_with("GET") && !is_for_store(request);
        let mut waited = Duration::ZERO;
        while !found.is_empty() && may_lag && waited < SYNC_MAX {
            sleep(SYNC_POLL).await;
            waited += SYNC_POLL;
            found = problems(&own, &consul.observe(request).await, &request.explained);
        }
        if !found.is_empty() {
            println!("{} {}\n  {}", request.place, request.line, found.join("\n  "));
            failed += 1;
        }
    }
    assert_eq!(failed, 0, "the responses above have unexplained differences");
    let explained = requests.iter().filter(|request| !request.explained.is_empty()).count();
    report_figure(format!(
        "{} calls compared with Consul, {explained} explained differences",
        requests.len()
    ));
}

#[test]
fn explanation_exempts_only_its_fields() {
    let expected = json!({"status": 500, "body": [{"Port": 1, "Name": "a"}]});
    let own = json!({"status": 404, "body": [{"Port": 2, "Name": "a"}]});
    let count = |explained: &[&str]| problems(&own, &expected, explained).len();
    assert_eq!(count(&["status=404", "body/0/Port"]), 0);
    assert_eq!(count(&["status", "body/*"]), 0);
    assert_eq!(count(&["status"]), 1, "the port has no explanation");
    assert_eq!(count(&["status", "body/0/Port", "body/0/Name"]), 1, "the name is equal");
    assert_eq!(count(&["status", "body"]), 2, "a part of the body is equal");
    assert_eq!(count(&["status=501", "body/0/Port"]), 2, "the status is another");
}
