//! Workers translate long JSON, so that renewals do not wait for the thread that serves clients.

use std::{
    fs,
    path::{Path, PathBuf},
};

use futures::future::join_all;
use quorate_tests::{Cluster, report_figure};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{Fixture, instance};
use crate::http::client::HttpApi;

#[tokio::test]
#[ignore = "long: limits"]
async fn workers_translate_long_responses() {
    const INSTANCES: usize = 40;
    const READS: usize = 6;
    let fixture = Fixture::open("client_threads = 1").await;
    let http = fixture.http();
    let tags: Vec<_> = (0..READS).map(|number| format!("t{number}")).collect();
    // Quotation marks cost little in Protobuf, and much in JSON.
    let metadata = json!({"text": "\"".repeat(8_000)});
    let register = async |id: usize, version: usize| {
        // Each tag selects one instance fewer than the previous tag.
        let (tags, endpoints) = (&tags[..READS.min(id + 1)], &instance()["endpoints"]);
        let body = json!({"endpoints": endpoints, "version": version.to_string(), "tags": tags, "metadata": metadata});
        let path = format!("/v1/services/big/instances/{id}");
        http.send("PUT", &path, body.to_string()).await.ok();
    };
    for id in 0..INSTANCES {
        register(id, 0).await;
    }

    assert_done_by_workers(&fixture, "reads", async |round| {
        // All responses change, so that their cached JSON is of no use.
        register(INSTANCES - 1, round).await;
        let read = async |tag| http.get(&format!("/v1/services/big/instances?tag={tag}")).await;
        for (index, response) in join_all(tags.iter().map(read)).await.into_iter().enumerate() {
            assert_eq!(response.ok()["instances"].as_array().unwrap().len(), INSTANCES - index);
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "long: limits"]
async fn readers_of_a_service_share_the_memory_of_its_translation() {
    const INSTANCES: usize = 400;
    const PATH: &str = "/v1/services/big/instances";
    let fixture = Fixture::open("").await;
    let (http, mut body) = (fixture.http(), instance());
    body["metadata"] = json!({"text": "\"".repeat(8_000)});
    for id in 0..INSTANCES {
        http.send("PUT", &format!("{PATH}/{id}"), body.to_string()).await.ok();
    }
    // Each response exceeds the buffers of its socket, and their copies would exceed the limit of unread responses.
    let mut unread = Vec::new();
    for _ in 0..25 {
        unread.push(http.open("GET", PATH, "").await);
    }
    assert!(unread.iter().all(|response| response.status() == 200));
    assert_eq!(
        http.get(PATH).await.ok()["instances"].as_array().unwrap().len(),
        INSTANCES
    );
}

#[tokio::test]
#[ignore = "long: limits"]
async fn workers_parse_long_requests() {
    let fixture = Fixture::open("client_threads = 1").await;
    let map: Value = (0..18_000).map(|number: u32| (number.to_string(), "")).collect();
    // Each body has an error that shows after the map has been parsed.
    let native = json!({"metadata": map, "weight": "heavy"});
    let simple = json!({"address": "10.0.0.1:80", "metadata": map, "weight": "heavy"});
    let filter = json!({"filter": {"metadata": map}, "port": "heavy"});
    let service = json!({"Name": ["web"], "Meta": map});
    let transaction = json!([{"KV": {"Verb": map}}]);
    for (api, method, path, body) in [
        (fixture.http(), "PUT", "/v1/services/web/instances/a", &native),
        (fixture.http(), "POST", "/simple/web/1/register", &simple),
        (fixture.http(), "GET", "/v1/services/web/instances", &filter),
        (fixture.consul(), "PUT", "/v1/agent/service/register", &service),
        (fixture.consul(), "PUT", "/v1/txn", &transaction),
    ] {
        let body = body.to_string();
        assert_done_by_workers(&fixture, path, async |_| {
            assert_eq!(api.send(method, path, body.clone()).await.status, 400, "{path}");
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: limits"]
async fn long_reads_and_writes_do_not_wait_behind_lists() {
    const LISTS: usize = 200;
    let fixture = Fixture::open("client_threads = 1").await;
    let http = fixture.http();
    register_services(&http).await;
    let value = "AAAA".repeat(40_000);
    for (method, body) in [("PUT", json!({"value": value}).to_string()), ("GET", String::new())] {
        let mut lists = JoinSet::new();
        for http in vec![http.clone(); LISTS] {
            lists.spawn(async move { http.get("/v1/sd/prometheus").await });
        }
        // Meanwhile, the remaining lists arrive.
        for _ in 0..5 {
            lists.join_next().await;
        }
        http.send(method, "/v1/keys/long", body).await.ok();
        while lists.try_join_next().is_some() {}
        assert!(lists.len() > LISTS / 10, "{method} has waited for the lists");
    }
}

#[tokio::test]
#[ignore = "long: limits"]
async fn list_that_waits_for_a_quorum_occupies_no_worker() {
    // With this timeout, a request reaches its time limit before the member notices that it is cut off.
    let cluster = Cluster::start_with(3, "client_threads = 1\nelection_timeout_max_ms = 10000\n").await;
    for number in [1, 2] {
        cluster.member(number).pause_and_wait().await;
    }
    let (http, mut waiting) = (HttpApi::of(cluster.member(3)), JoinSet::new());
    for query in ["", "&service=web"] {
        let (http, path) = (
            http.clone(),
            format!("/v1/sd/prometheus?consistency=linearizable{query}"),
        );
        waiting.spawn(async move { http.get(&path).await });
    }
    for _ in 0..10 {
        http.get("/v1/sd/prometheus").await.ok();
    }
    let ended = waiting.try_join_next();
    assert!(ended.is_none(), "{ended:?}");
}

#[tokio::test]
#[ignore = "long: limits"]
async fn confirmed_list_needs_no_quorum_for_its_pages() {
    let cluster = Cluster::start_with(3, "client_threads = 1\n").await;
    let (http, mut lists) = (HttpApi::of(cluster.member(3)), JoinSet::new());
    register_services(&http).await;
    for http in vec![http; 200] {
        lists.spawn(async move { http.get("/v1/sd/prometheus?consistency=linearizable").await });
    }
    // Meanwhile, the remaining lists arrive, and the quorum confirms them.
    for _ in 0..5 {
        lists.join_next().await;
    }
    for number in [1, 2] {
        cluster.member(number).pause_and_wait().await;
    }
    let served = lists.join_all().await.iter().filter(|it| it.status == 200).count();
    assert!(served >= 20, "{served}");
}

/// Makes a list of all services take 100 reads.
async fn register_services(http: &HttpApi) {
    let item =
        |id: usize| json!({"register": {"service": format!("s{id}"), "id": "a", "endpoints": instance()["endpoints"]}});
    let batch = json!({"items": (0..100).map(item).collect::<Vec<_>>()});
    http.send("POST", "/v1/batch", batch.to_string()).await.ok();
}

/// Repeats `requests`, and checks that the thread for clients does less than half of the work of the member. Unlike a
/// delay, this share does not depend on the speed of the machine.
async fn assert_done_by_workers(fixture: &Fixture, name: &str, requests: impl AsyncFn(usize)) {
    /// With fewer clock ticks, their rounding would affect the share.
    const TICKS_MIN: u64 = 100;
    let process = PathBuf::from(format!("/proc/{}", fixture.member().process_id()));
    // Workers have the same name, and start later.
    let mut threads = fs::read_dir(process.join("task"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let is_main = |thread: &PathBuf| fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "main\n");
    let thread = threads.find(is_main).unwrap();
    // The first request loads the descriptors.
    requests(0).await;
    let (thread_before, process_before) = (ticks(&thread), ticks(&process));
    for round in (1..).take_while(|_| ticks(&process) - process_before < TICKS_MIN) {
        requests(round).await;
    }
    let percent = 100 * (ticks(&thread) - thread_before) / (ticks(&process) - process_before);
    report_figure(format_args!(
        "{name}: {percent} % of the processor time in the thread for clients"
    ));
    assert!(percent < 50, "{name}: {percent} %");
}

/// The processor time of a process or a thread in clock ticks: the fields `utime` and `stime` of proc(5).
fn ticks(directory: &Path) -> u64 {
    let stat = fs::read_to_string(directory.join("stat")).unwrap();
    let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
    fields.skip(11).take(2).map(|field| field.parse::<u64>().unwrap()).sum()
}
