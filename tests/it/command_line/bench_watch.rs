//! `bench watch` against real servers, with few watchers for two seconds.

use quorate_tests::{Cluster, Finished, Process, READY_WITHIN, SETTLED_WITHIN, ensure, eventually};
use rustix::process::Signal;
use serde_json::Value;

/// All fields of the JSON output, in order.
const FIELDS: &str = "peer version watchers frozen seconds intervalMs connections changes failedChanges deliveries lost \
                      repeated reordered resets coveredByResets broken p50Ms p99Ms maxMs callP50Ms callP99Ms \
                      registerP50Ms registerP99Ms encodesPerChange evaluationsPerChange wakes unrelatedWrites \
                      rssPerWatcherBytes serverCpuSeconds benchCpuSeconds openSeconds notes";

const LINE: [&str; 5] = ["bench", "watch", "--watchers=20", "--seconds=2", "-ojson"];

fn figures(finished: &Finished) -> Value {
    assert_eq!(finished.code(), Some(0), "{finished:#?}");
    let figures: Value = serde_json::from_str(&finished.stdout).expect("the output is JSON");
    let object = figures.as_object().expect("the output is an object");
    for field in FIELDS.split_whitespace() {
        assert!(object.contains_key(field), "{field} is missing: {figures}");
    }
    assert_eq!(object.len(), FIELDS.split_whitespace().count(), "{figures}");
    figures
}

/// Checks that all 20 watchers received every change exactly once.
fn check(figures: &Value) {
    let count = |field: &str| figures[field].as_u64().expect("the field is a count");
    assert_eq!(count("watchers"), 20, "{figures}");
    assert!(count("changes") > 0, "{figures}");
    assert_eq!(count("deliveries"), 20 * count("changes"), "{figures}");
    for field in ["lost", "repeated", "reordered", "resets", "broken", "failedChanges"] {
        assert_eq!(count(field), 0, "{field}: {figures}");
    }
    assert!(
        figures["rssPerWatcherBytes"].is_u64() && figures["serverCpuSeconds"].is_f64(),
        "{figures}"
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn every_watcher_receives_every_change_and_each_member_encodes_it_once() {
    let cluster = Cluster::start(3).await;
    let bench = async |flags: &[&str]| cluster.run(&[&LINE, flags].concat()).await;
    let figures_of_all = figures(&bench(&["--frozen=3", "--instances=5"]).await);
    check(&figures_of_all);
    assert_eq!(figures_of_all["peer"], "quorate");
    assert_eq!(figures_of_all["encodesPerChange"], 1.0, "{figures_of_all}");
    assert!(
        figures_of_all["evaluationsPerChange"]
            .as_f64()
            .is_some_and(|count| count <= 1.0),
        "{figures_of_all}"
    );

    let at = format!("--at={}", cluster.member(1).addresses().client);
    let unrelated = figures(&bench(&[&at, "--unrelated=500"]).await);
    check(&unrelated);
    assert_eq!(
        (&unrelated["wakes"], &unrelated["unrelatedWrites"]),
        (&Value::from(0), &Value::from(500))
    );
}

#[tokio::test]
async fn interrupted_run_deregisters_its_instances() {
    let cluster = Cluster::start(1).await;
    let endpoints = format!("--endpoints={}", cluster.member(1).addresses().client);
    let line = ["bench", "watch", "--watchers=20", "--seconds=600", &endpoints];
    let mut bench = Process::start(cluster.files(), "bench", line);
    let services = async || cluster.run_ok(&["services"]).await;
    eventually(READY_WITHIN, "the benchmark has registered instances", async || {
        ensure(services().await.contains("bench-watch-"), bench.log())
    })
    .await;
    bench.signal(Signal::INT);
    assert_eq!(
        bench.wait_for_exit(SETTLED_WITHIN).await.code(),
        Some(1),
        "{}",
        bench.log()
    );
    let left = services().await;
    assert!(!left.contains("bench-"), "{left}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn run_with_too_many_changes_is_rejected() {
    let cluster = Cluster::start(1).await;
    let refused = cluster
        .run(&["bench", "watch", "--interval=1ms", "--seconds=86400"])
        .await;
    refused
        .exited_with(2)
        .assert_stderr_line(&["exceed the limit of 10000000"]);
}
