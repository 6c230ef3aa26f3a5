//! Services with the tags of Traefik and with all the metadata that Consul allows.

use std::fs;

use quorate_tests::{Cluster, Process, ProcessEnvironment, READY_WITHIN, Release, ensure, eventually, run_program};
use serde_json::{Value, json};

use super::{REGISTER, address, api, passing, put, put_ok, register, start};
use crate::http::client::HttpApi;

/// 120 unsorted tags, of which six have over 500 bytes.
fn tags() -> Vec<String> {
    let tag = |number: usize| {
        let hosts = vec!["Host(`shop.example.com`)"; if number < 6 { 20 } else { 1 }];
        format!("traefik.http.routers.storefront-{number}.rule={}", hosts.join(" || "))
    };
    (0..120).rev().map(tag).collect()
}

fn meta() -> Value {
    (0..64)
        .map(|number| (format!("k{number:0127}"), "v".repeat(512)))
        .collect()
}

fn large(id: &str) -> Value {
    json!({ "Name": "web", "ID": id, "Address": "10.0.0.1", "Port": 80, "Tags": tags(), "Meta": meta() })
}

fn assert_whole(instance: &Value) {
    let mut sorted = tags();
    sorted.sort();
    assert_eq!(instance["tags"], json!(sorted));
    for (key, value) in meta().as_object().unwrap() {
        assert_eq!(&instance["metadata"][key], value, "{key}");
    }
}

async fn wait_for_instances(cluster: &Cluster, service: &str, count: usize) -> Vec<Value> {
    let (http, path) = (
        HttpApi::of(cluster.member(1)),
        format!("/v1/services/{service}/instances"),
    );
    let read = async || http.get(&path).await.ok()["instances"].as_array().unwrap().clone();
    eventually(READY_WITHIN, &format!("{service} has {count} instances"), async || {
        let found = read().await.len();
        ensure(found == count, format!("it has {found}"))
    })
    .await;
    read().await
}

async fn wait_for_text(process: &Process, text: &str) {
    eventually(READY_WITHIN, &format!("the program prints {text}"), async || {
        let printed = process.output() + &process.log();
        ensure(printed.contains(text), printed)
    })
    .await;
}

fn endpoints(cluster: &Cluster) -> String {
    format!("--endpoints={}", cluster.addresses(1).client)
}

fn mirror(environment: &ProcessEnvironment, name: &str, from: &str, to: &Cluster) -> Process {
    let arguments = ["mirror", "run", name, "--from", from, &endpoints(to)];
    Process::start_in(environment, to.files(), name, arguments)
}

#[tokio::test]
#[ignore = "long: processes"]
async fn large_services_are_whole_in_each_api_and_follow_their_node() {
    let cluster = start(1, "").await;
    let (api, http) = (api(&cluster, 1), HttpApi::of(cluster.member(1)));
    // The changes of these two do not fit into one log entry.
    register(
        &api,
        json!({ "Name": "a", "Meta": { "a": "v".repeat(15_000), "b": "v".repeat(15_000) } }),
    )
    .await;
    register(&api, large("b")).await;
    let check = json!({ "Name": "ttl", "ServiceID": "b", "TTL": "1h", "Status": "passing" });
    put_ok(&api, "/v1/agent/check/register", check).await;
    for (enable, available) in [(true, 0), (false, 1)] {
        put_ok(&api, &format!("/v1/agent/maintenance?enable={enable}"), "").await;
        assert_eq!(passing(&api, "web").await.len(), available);
    }
    let shown = api.get("/v1/agent/service/b").await.ok();
    assert_eq!((&shown["Tags"], &shown["Meta"]), (&json!(tags()), &meta()));

    let native = json!({ "endpoints": [{ "address": "10.0.0.2", "port": 80 }], "tags": tags(), "metadata": meta() });
    http.send("PUT", "/v1/services/web/instances/c", native.to_string())
        .await
        .ok();
    wait_for_instances(&cluster, "web", 2)
        .await
        .iter()
        .for_each(assert_whole);
    let selected = cluster
        .run_ok(&["resolve", "web", "--output=json", "--tag", &tags()[119]])
        .await;
    let selected: Value = serde_json::from_str(&selected).unwrap();
    assert_whole(&selected["instances"][0]);
    assert_whole(&selected["instances"][1]);
    let targets = http.get("/v1/sd/prometheus?service=web").await.ok().to_string();
    assert_eq!(targets.matches("traefik.http").count(), 240);

    let mut too_large = large("b");
    too_large["Meta"]["more"] = json!("v".repeat(5_000));
    let (status, text) = put(&api, REGISTER, too_large).await;
    assert!(
        status == 400 && text.contains("over the limit of 55296"),
        "{status} {text}"
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn released_binaries_resolve_and_watch_a_large_service() {
    let cluster = start(1, "").await;
    let (api, endpoints) = (api(&cluster, 1), endpoints(&cluster));
    let http = HttpApi::of(cluster.member(1));
    let store = async |address: &str| {
        let body = json!({ "endpoints": [{ "address": address, "port": 80 }], "tags": tags(), "metadata": meta() });
        http.send("PUT", "/v1/services/web/instances/a", body.to_string())
            .await
            .ok();
    };
    let Some(release) = Release::last() else { return };
    register(&api, large("b")).await;
    store("10.0.0.2").await;
    let arguments = ["resolve", "web", "--output=json", &endpoints];
    let output = run_program(release.binary.to_str().unwrap(), &arguments)
        .await
        .exited_with(0)
        .stdout;
    assert!(output.contains("10.0.0.2"), "{output}");
    assert!(!output.contains("quorate.truncated"), "{output}");
    let (name, arguments) = (format!("watch-{}", release.level), ["watch", "web", &endpoints]);
    let watch = Process::start_in(&release.environment(), cluster.files(), &name, arguments);
    wait_for_text(&watch, "10.0.0.2").await;
    store("10.0.0.3").await;
    wait_for_text(&watch, "10.0.0.3").await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn agent_and_mirrors_keep_a_large_service_whole() {
    let (source, target) = (start(1, "").await, start(1, "").await);
    let directory = source.files().join("services");
    fs::create_dir(&directory).unwrap();
    let service = json!({ "name": "web", "address": "10.0.0.1", "port": 80, "tags": tags(), "meta": meta() });
    fs::write(directory.join("web.json"), json!({ "service": service }).to_string()).unwrap();
    let arguments = ["agent", &endpoints(&source), directory.to_str().unwrap()];
    let _agent = Process::start(source.files(), "agent", arguments);
    let (current, from) = (ProcessEnvironment::default(), source.addresses(1).client.to_string());
    let _native = mirror(&current, "native", &from, &target);
    let _consul = mirror(&current, "api", &format!("consul://{}", address(&source, 1)), &target);
    wait_for_instances(&target, "web", 2)
        .await
        .iter()
        .for_each(assert_whole);

    let Some(release) = Release::last() else { return };
    let _released = mirror(&release.environment(), "released", &from, &target);
    let copies = wait_for_instances(&target, "web", 3).await;
    assert_whole(&copies[2]);
}
