//! Registrations through each API are visible through all others, with the same content.

use quorate_client::{WatchChange, WatchEvent, Watcher, model::Filter};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, id, parts, registration, service};
use serde_json::{Value, json};

use super::client::{Events, HttpApi};

/// The APIs. Each registers and removes an instance of a service, and returns the addresses of all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Api {
    Grpc,
    CommandLine,
    Http,
    Simple,
}

const ALL: [Api; 4] = [Api::Grpc, Api::CommandLine, Api::Http, Api::Simple];

const SERVICE: &str = "web";
const VERSION: &str = "1.0";

// === impl Api ===

impl Api {
    /// Registers an instance at 10.0.0.1 and this port through member 1.
    async fn register(self, cluster: &Cluster, port: u16) {
        let (id_text, http) = (format!("10.0.0.1:{port}"), HttpApi::of(cluster.member(1)));
        match self {
            Self::Grpc => {
                let mut parts = parts(port);
                parts.version = Some(VERSION.parse().expect("the version is valid"));
                let (client, service, id) = (cluster.client(), service(SERVICE), id(&id_text));
                let registered = client.register(&service, &id, registration(parts)).await;
                registered.expect("the cluster accepts writes");
            }
            Self::CommandLine => {
                let (id, port) = (format!("--id={id_text}"), format!("--port={port}"));
                let arguments = ["register", SERVICE, &id, "--address=10.0.0.1", &port, "--version=1.0"];
                cluster.run(&arguments).await.exited_with(0);
            }
            Self::Http => {
                let body = json!({ "endpoints": [{ "address": "10.0.0.1", "port": port }], "version": VERSION });
                let path = format!("/v1/services/{SERVICE}/instances/{id_text}");
                http.send("PUT", &path, body.to_string()).await.ok();
            }
            Self::Simple => {
                let body = json!({ "name": SERVICE, "address": "10.0.0.1", "port": port, "version": VERSION });
                http.send("POST", "/simple/register", body.to_string()).await.ok();
            }
        }
    }

    /// Removes the instance through member 2. The smallest API cannot do that.
    async fn remove(self, cluster: &Cluster, port: u16) {
        let id_text = format!("10.0.0.1:{port}");
        match self {
            Self::Grpc => {
                let (client, service, id) = (cluster.client(), service(SERVICE), id(&id_text));
                let removed = client.deregister(&service, &id, None).await;
                removed.expect("the cluster accepts writes");
            }
            Self::CommandLine => {
                let arguments = ["deregister", SERVICE, &format!("--id={id_text}")];
                cluster.run(&arguments).await.exited_with(0);
            }
            Self::Http | Self::Simple => {
                let path = format!("/v1/services/{SERVICE}/instances/{id_text}");
                HttpApi::of(cluster.member(2)).send("DELETE", &path, "").await.ok();
            }
        }
    }

    /// The addresses of all instances, at any member.
    async fn resolve(self, cluster: &Cluster, member: u64) -> Vec<String> {
        let http = HttpApi::of(cluster.member(member));
        let found: Vec<String> = match self {
            Self::Grpc => {
                let (client, service) = (cluster.member(member).client(), service(SERVICE));
                let found = client.resolve(&service, Filter::default()).await;
                let instances = found.expect("the member responds").value.instances;
                instances
                    .iter()
                    .map(|instance| instance.spec().endpoints().as_slice()[0].to_string())
                    .collect()
            }
            Self::CommandLine => {
                let output = cluster.run(&["resolve", SERVICE, "--output=json"]).await.stdout;
                addresses(&serde_json::from_str(&output).expect("the output is JSON"))
            }
            Self::Http => addresses(&http.get(&format!("/v1/services/{SERVICE}/instances")).await.ok()),
            Self::Simple => {
                let found = http
                    .get(&format!("/simple/{SERVICE}/{VERSION}/getaddresses"))
                    .await
                    .json();
                let found = found["addresses"].as_array().expect("a list of addresses");
                found.iter().filter_map(Value::as_str).map(str::to_owned).collect()
            }
        };
        found
    }
}

fn addresses(response: &Value) -> Vec<String> {
    let instances = response["instances"].as_array().expect("a list of instances");
    let address = |instance: &Value| {
        let endpoint = &instance["endpoints"][0];
        format!(
            "{}:{}",
            endpoint["address"].as_str().expect("an address"),
            endpoint["port"]
        )
    };
    instances.iter().map(address).collect()
}

/// The next change of an instance: its id, and whether it exists afterwards.
async fn next_change(watcher: &mut Watcher) -> (String, bool) {
    loop {
        let event = watcher.next().await.expect("the watch continues");
        let WatchEvent::Batch { changes, .. } = event else {
            continue;
        };
        return match &changes[..] {
            [WatchChange::Put(instance)] => (instance.key().id.to_string(), true),
            [WatchChange::Deleted(key)] => (key.id.to_string(), false),
            others => panic!("one instance changes, not {others:?}"),
        };
    }
}

/// The same for the events of the HTTP API.
async fn next_http_change(events: &mut Events) -> (String, bool) {
    let change = events.next_of("batch").await.data["events"][0].take();
    let (instance, exists) = if change["put"].is_null() {
        (&change["deleted"], false)
    } else {
        (&change["put"], true)
    };
    (instance["id"].as_str().expect("an id").to_owned(), exists)
}

#[tokio::test]
async fn each_api_reads_the_registrations_of_all_others() {
    let cluster = Cluster::start(3).await;
    let watch = cluster.client().watch(&service(SERVICE), Filter::default());
    let mut watcher = watch.open();
    let mut events = HttpApi::of(cluster.member(3))
        .events(&format!("/v1/watch?service={SERVICE}"))
        .await;
    // A write before the first state of a watch would be part of that state, and no change.
    watcher.next().await.expect("the watch begins");
    events.next_of("reset").await;
    for (writer, port) in ALL.into_iter().zip(8_001..) {
        writer.register(&cluster, port).await;
        assert_reads(&cluster, writer, &[format!("10.0.0.1:{port}")]).await;
        let id = format!("10.0.0.1:{port}");
        assert_eq!(next_change(&mut watcher).await, (id.clone(), true), "{writer:?}");
        assert_eq!(next_http_change(&mut events).await, (id.clone(), true), "{writer:?}");

        writer.remove(&cluster, port).await;
        assert_reads(&cluster, writer, &[]).await;
        assert_eq!(next_change(&mut watcher).await, (id.clone(), false), "{writer:?}");
        assert_eq!(next_http_change(&mut events).await, (id, false), "{writer:?}");
    }
}

/// Waits until each API returns these addresses at each member.
async fn assert_reads(cluster: &Cluster, writer: Api, expected: &[String]) {
    for reader in ALL {
        for member in 1..=3 {
            eventually(READY_WITHIN, "the member has applied the write", async || {
                let found = reader.resolve(cluster, member).await;
                ensure(
                    found == expected,
                    format!("{writer:?} to {reader:?} at {member}: {found:?}"),
                )
            })
            .await;
        }
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn members_read_their_own_writes_at_once() {
    let cluster = Cluster::start(3).await;
    for member in 1..=3 {
        let http = HttpApi::of(cluster.member(member));
        for port in 1..=50 {
            let path = format!("/v1/services/of-{member}/instances/{port}");
            let body = json!({ "endpoints": [{ "address": "10.0.0.1", "port": port }] });
            http.send("PUT", &path, body.to_string()).await.ok();
            http.get(&path).await.ok();
        }
        let tags = http
            .send(
                "PATCH",
                &format!("/v1/services/of-{member}/instances/1"),
                r#"{"tags":["green"]}"#,
            )
            .await;
        tags.ok();
        let green = http
            .get(&format!("/v1/services/of-{member}/instances?tag=green"))
            .await
            .ok();
        assert_eq!(green["instances"].as_array().map(Vec::len), Some(1));
    }
}

#[tokio::test]
async fn http_and_command_line_return_the_same_json() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let body = json!({
        "endpoints": [{ "address": "10.0.0.1", "port": 80, "protocol": "http" }, { "address": "::1", "port": "443" }],
        "version": "1.2.3", "region": "eu", "zone": "eu-1", "tags": ["b", "a"], "metadata": { "text": "\"<b>\" é" },
        "owner": "pod-1", "incarnation": u64::MAX.to_string(), "ttlMs": 60_000,
        "checks": [{ "name": "up", "tcp": {} }, { "name": "own", "reported": {} }],
    });
    http.send("PUT", "/v1/services/web/instances/a", body.to_string())
        .await
        .ok();
    let body = json!({ "health": "warning", "output": "slow" });
    http.send("PUT", "/v1/services/web/instances/a/checks/own", body.to_string())
        .await
        .ok();
    let set = json!({ "target": { "service": "web", "weight": { "id": "a" } }, "weight": 7, "reason": "test" });
    http.send("PUT", "/v1/overrides", set.to_string()).await.ok();
    http.send("PUT", "/v1/guards", r#"{"service":{"service":"web"}}"#)
        .await
        .ok();

    for (path, arguments) in [
        ("/v1/services/web/instances?all", vec!["resolve", "web", "--all"]),
        ("/v1/services/web/pick?all", vec!["pick", "web", "--all"]),
        ("/v1/services/web/explain", vec!["resolve", "web", "--explain"]),
        ("/v1/services", vec!["services"]),
        ("/v1/overrides", vec!["override", "list"]),
        ("/v1/guards", vec!["guard", "list"]),
        ("/v1/services/web/settings", vec!["service", "show", "web"]),
        ("/v1/leases", vec!["lease", "list"]),
        ("/v1/members", vec!["member", "list"]),
    ] {
        let arguments = [arguments, vec!["--output=json"]].concat();
        // The result of a check may have changed the state between the two requests.
        let (mut printed, mut served) = eventually(READY_WITHIN, "both responses have one revision", async || {
            let output = cluster.run(&arguments).await.exited_with(0).stdout;
            let printed: Value = serde_json::from_str(&output).expect("the output is JSON");
            let served = http.get(path).await.ok();
            let revision_of = |response: &Value| response["header"]["revision"].clone();
            let revisions = (revision_of(&printed), revision_of(&served));
            ensure(revisions.0 == revisions.1, format!("{revisions:?}")).map(|()| (printed, served))
        })
        .await;
        assert_is_contained(&mut printed, &mut served, path);
    }
}

/// Asserts that the HTTP response has all fields of the command line's output, with the same values. Times and absent
/// values may differ.
fn assert_is_contained(printed: &mut Value, served: &mut Value, path: &str) {
    match (printed, served) {
        (Value::Object(printed), Value::Object(served)) => {
            // The command derives it from the instance.
            printed.remove("xdsOmission");
            for (name, value) in printed {
                let changes_with_time = name.ends_with("Ms") || name == "leaderId";
                let served = served.get_mut(name).unwrap_or_else(|| panic!("{path} has no {name}"));
                if !changes_with_time {
                    assert_is_contained(value, served, &format!("{path}.{name}"));
                }
            }
        }
        (Value::Array(printed), Value::Array(served)) => {
            assert_eq!(printed.len(), served.len(), "{path}");
            for (index, (printed, served)) in printed.iter_mut().zip(served).enumerate() {
                assert_is_contained(printed, served, &format!("{path}[{index}]"));
            }
        }
        (printed, served) => assert_eq!(printed, served, "{path}"),
    }
}
