//! `bench load` against real servers, with few callers for a second.

use futures::future::join_all;
use quorate_tests::{Cluster, Finished, SETTLED_WITHIN, ensure, eventually};
use serde_json::Value;
use tokio::time::Instant;

/// All workloads.
const WORKLOADS: [&str; 12] = [
    "register",
    "register-persistent",
    "register-batch",
    "reregister",
    "deregister",
    "resolve",
    "resolve-bounded",
    "resolve-at-least",
    "resolve-linearizable",
    "pick",
    "mixed",
    "renew",
];

/// The only workload that chooses among several kinds of calls. It runs without a rate, to make many calls.
const MIXED: &str = "mixed";

const FLAGS: [&str; 3] = ["--callers=4", "--seconds=1", "-ojson"];

/// Calls per second: few, so that several workloads can run at the same time.
const RATE: u32 = 20;

/// Repeats the measurement until no call fails: on a machine that is busy with other tests, a leader change may make
/// some calls fail.
async fn measure(workload: &str, bench: impl AsyncFn() -> Finished) -> Value {
    let figures = eventually(SETTLED_WITHIN, "a run has no failed call", async || {
        let finished = bench().await;
        assert_eq!(finished.code(), Some(0), "{finished:#?}");
        let figures: Value = serde_json::from_str(&finished.stdout).expect("the output is JSON");
        let calls = figures["calls"].as_f64().unwrap_or_default();
        let is_whole = calls > 0.0 && figures["failed"] == 0 && figures["notes"] == Value::Array(Vec::new());
        ensure(is_whole, figures.to_string()).map(|()| figures)
    })
    .await;
    assert_eq!(figures["workload"], workload, "{figures}");
    assert!(figures["serverCpuSecondsPer1000"].is_f64(), "{figures}");
    figures
}

/// Runs these workloads: [`MIXED`] first, and then the others at the same time. `bench` runs a command line.
async fn measure_all(workloads: &[&str], bench: impl AsyncFn(&[&str]) -> Finished) -> Vec<Value> {
    let unlimited = [&["bench", "load", MIXED][..], &FLAGS].concat();
    let mut all = vec![measure(MIXED, async || bench(&unlimited).await).await];
    let others = workloads.iter().filter(|workload| **workload != MIXED);
    all.extend(join_all(others.map(|workload| measure_at_rate(workload, &bench))).await);
    all
}

/// Runs a workload at [`RATE`], and checks that the rate is kept.
async fn measure_at_rate(workload: &str, bench: &impl AsyncFn(&[&str]) -> Finished) -> Value {
    let rate = format!("--rate={RATE}");
    let line = [&["bench", "load", workload, &rate][..], &FLAGS].concat();
    let began = Instant::now();
    let figures = measure(workload, async || bench(&line).await).await;
    // One call of each caller may be due at once. Late calls are made up for, so a second may have more than the rate.
    let due = began.elapsed().as_secs_f64() * f64::from(RATE) + 4.0;
    assert!(figures["calls"].as_f64().is_some_and(|calls| calls <= due), "{figures}");
    figures
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn every_workload_succeeds_and_cleans_up() {
    let cluster = Cluster::start(3).await;
    measure_all(&WORKLOADS, async |line| cluster.run(line).await).await;
    let left = cluster.run_ok(&["services"]).await;
    assert!(!left.contains("bench-"), "{left}");
}
