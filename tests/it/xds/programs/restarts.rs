//! Envoy and the gRPC libraries of Python, Node.js and Go while instances restart at the same address.

use std::time::Duration;

use quorate_model::client_bounds;
use quorate_tests::{Cluster, Program, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, report_figure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{
    deregister,
    host::{Caller, Host, is_installed},
    register, serving_member,
};

const LANGUAGES: [&str; 3] = ["python", "node", "go"];

/// 20 calls a second for each caller.
const PAUSE: Duration = Duration::from_millis(200);

/// How long an instance is down. A client that keeps connecting to it then has a backoff of about 15 s.
const DOWNTIME: Duration = Duration::from_secs(30);

/// The time until an only instance gets calls again: much less than that backoff.
const RECOVERY_MAX: Duration = Duration::from_secs(3);

async fn drain_and_stop(host: &Host, port: u16, backend: &mut Program) {
    let id = format!("--id={port}");
    // After the restart of a member, the wait lasts for the bound of gRPC, which is longer than a command of a test.
    let deadline = Instant::now() + client_bounds::GRPC_XDS + SETTLED_WITHIN;
    loop {
        let drain = host.run(&["drain", "web", &id, "--wait", "--wait-timeout=30s"]).await;
        if drain.code() != Some(4) || Instant::now() > deadline {
            drain.exited_with(0);
            break;
        }
    }
    backend.process.signal(Signal::TERM);
    backend.process.wait_for_exit(READY_WITHIN).await;
}

async fn wait_for_downtime(stopped_at: Instant) {
    eventually(2 * DOWNTIME, "the downtime ends", async || {
        ensure(stopped_at.elapsed() >= DOWNTIME, "it is too early")
    })
    .await;
}

/// Kills the first member of the bootstrap files, and starts it again when the clients with failover have left it.
async fn restart_member(cluster: &Cluster) {
    cluster.member(1).kill();
    for node in ["envoy", "python", "near-python", "near-node"] {
        eventually(SETTLED_WITHIN, node, async || serving_member(cluster, node).await).await;
    }
    cluster.member(1).start();
    cluster.converge(SETTLED_WITHIN).await;
    for node in ["node", "go", "near-go"] {
        eventually(SETTLED_WITHIN, node, async || serving_member(cluster, node).await).await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn no_call_of_any_client_fails_in_a_rolling_restart_during_which_a_member_dies() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(3).await;
    let host = Host::of(&cluster);
    let (mut first, mut second) = (host.backend([9_000]).await, host.backend([9_001]).await);
    register(&host, "web", 9_000, &["--zone=a", "--version=1"]).await;
    register(&host, "web", 9_001, &["--zone=b", "--version=1", "--weight=50"]).await;
    let envoy = host.envoy("envoy", &[]).await;
    let mut callers = vec![host.through(&envoy, "grpc").await];
    for language in LANGUAGES {
        let near = ["--zone=a", "--prefer-zone", "--language", language];
        callers.push(host.library(language, language, &[]).await);
        callers.push(host.library(language, &format!("near-{language}"), &near).await);
    }
    start_loads(&callers).await;

    drain_and_stop(&host, 9_000, &mut first).await;
    let stopped_at = Instant::now();
    restart_member(&cluster).await;
    wait_for_downtime(stopped_at).await;
    let mut first = host.backend([9_000]).await;
    host.run_ok(&["enable", "web", "--id=9000"]).await;

    drain_and_stop(&host, 9_001, &mut second).await;
    deregister(&host, "web", 9_001).await;
    wait_for_downtime(Instant::now()).await;
    let _second = host.backend([9_001]).await;
    register(&host, "web", 9_001, &["--zone=b", "--version=2", "--weight=5"]).await;
    host.run_ok(&["enable", "web", "--id=9001"]).await;
    drain_and_stop(&host, 9_000, &mut first).await;

    for caller in &callers {
        wait_for_more_calls(caller, caller.load().await.total_served() + 8).await;
        let served = caller.stop_load().await.total_served();
        report_figure(format_args!("{served} calls of {}, and none failed", caller.name()));
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn only_instance_gets_calls_as_soon_as_it_is_back() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let host = Host::of(&cluster);
    let (mut backend, mut callers) = (host.backend([9_000]).await, Vec::new());
    register(&host, "web", 9_000, &["--version=1"]).await;
    for language in LANGUAGES {
        callers.push(host.library(language, language, &[]).await);
    }
    start_loads(&callers).await;
    drain_and_stop(&host, 9_000, &mut backend).await;
    deregister(&host, "web", 9_000).await;
    wait_for_downtime(Instant::now()).await;

    let _backend = host.backend([9_000]).await;
    let mut served = Vec::new();
    for caller in &callers {
        let counts = caller.load_with_failures().await;
        // Calls that wait for their deadline would be far fewer.
        assert!(
            counts.failed.values().sum::<u32>() > 100,
            "{}: {counts:?}",
            caller.name()
        );
        served.push(counts.total_served());
    }
    register(&host, "web", 9_000, &["--version=2"]).await;
    let registered_at = Instant::now();
    for (caller, served) in callers.iter().zip(served) {
        wait_for_more_calls(caller, served).await;
        let time = registered_at.elapsed();
        assert!(time <= RECOVERY_MAX, "{} needed {time:?}", caller.name());
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn calls_wait_for_a_slow_successor_when_all_instances_are_replaced_at_once() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let host = Host::of(&cluster);
    let (_old, mut new) = (host.backend([9_000]).await, host.backend([9_001]).await);
    register(&host, "web", 9_000, &[]).await;
    let caller = host.library("python", "python", &[]).await;
    caller.wait_for_backends("web", [9_000]).await;

    new.process.signal(Signal::STOP);
    let address = format!("--address={}", host.ip());
    host.run_ok(&["register", "web", "--id=9000", &address, "--port=9001"])
        .await;
    host.run_ok(&["enable", "web", "--id=9000", "--wait", "--wait-timeout=60s"])
        .await;
    let (counts, ()) = tokio::join!(caller.send("web", 3), async {
        sleep(Duration::from_millis(500)).await;
        new.process.signal(Signal::CONT);
    });
    assert_eq!(counts.served, [(9_001, 3)].into(), "{counts:?}");
}

async fn start_loads(callers: &[Caller]) {
    for caller in callers {
        caller.start_load("web", PAUSE).await;
        caller.wait_for_traffic(9_000).await;
    }
}

async fn wait_for_more_calls(caller: &Caller, served: u32) {
    eventually(SETTLED_WITHIN, caller.name(), async || {
        let counts = caller.load_with_failures().await;
        ensure(counts.total_served() > served, format!("{counts:?}"))
    })
    .await;
}
