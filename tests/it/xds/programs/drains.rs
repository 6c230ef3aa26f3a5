//! `drain --wait` with Envoy and gRPC clients.

use std::time::Duration;

use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, report_figure};
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    deregister,
    host::{Host, is_installed},
    list, number, register,
};

const INSTANCES: u16 = 10;

/// The requests of each client between two replacements.
const REQUESTS_PER_STEP: u32 = 2_000;

/// Drains an instance of `web`, and returns the report of the propagation.
async fn drain(host: &Host, port: u16, timeout: &str, exit_code: i32) -> Value {
    let id = format!("--id={port}");
    let command = ["drain", "web", &id, "--wait", "--wait-timeout", timeout, "-o=json"];
    let output = host.run(&command).await.exited_with(exit_code).stdout;
    serde_json::from_str::<Value>(&output).unwrap()["propagation"].take()
}

#[tokio::test]
#[ignore = "long: xds"]
async fn no_request_fails_while_all_instances_are_drained_and_replaced() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(3).await;
    let host = Host::of(&cluster);
    let (old_ports, mut old, mut new) = (9_000..9_000 + INSTANCES, Vec::new(), Vec::new());
    for port in old_ports.clone() {
        old.push(host.backend([port]).await);
        register(&host, "web", port, &[]).await;
    }
    let envoy = host.envoy("envoy", &[]).await;
    let callers = [host.through(&envoy, "http").await, host.grpc("grpc", &[]).await];
    for caller in &callers {
        caller.start_load("web", Duration::ZERO).await;
    }

    let mut drain_times = Vec::new();
    for (step, (port, backend)) in (1..).zip(old_ports.zip(&mut old)) {
        let replacement = port + INSTANCES;
        new.push(host.backend([replacement]).await);
        register(&host, "web", replacement, &[]).await;
        for caller in &callers {
            caller.wait_for_traffic(port).await;
            caller.wait_for_traffic(replacement).await;
        }
        let began = Instant::now();
        let propagation = drain(&host, port, "30s", 0).await;
        backend.process.signal(Signal::TERM);
        drain_times.push(began.elapsed());
        assert_eq!(number(&propagation["acknowledgedCount"]), 2, "{propagation}");
        assert!(backend.process.wait_for_exit(READY_WITHIN).await.success());
        deregister(&host, "web", port).await;
        for caller in &callers {
            eventually(SETTLED_WITHIN, "the load continues", async || {
                let served = caller.load().await.total_served();
                ensure(served >= step * REQUESTS_PER_STEP, served)
            })
            .await;
        }
    }

    for caller in &callers {
        let served = caller.stop_load().await.total_served();
        report_figure(format_args!("{served} calls of {}, and none failed", caller.name()));
    }
    drain_times.sort();
    let (shortest, longest) = (drain_times[0], drain_times[drain_times.len() - 1]);
    report_figure(format_args!("`drain --wait` took {shortest:.0?} to {longest:.0?}"));
    assert_eq!(envoy.statistic("upstream_rq_retry$").await, 0);
}

#[tokio::test]
#[ignore = "long: xds"]
async fn drain_names_a_suspended_envoy() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(3).await;
    let host = Host::of(&cluster);
    for port in [9_000, 9_001] {
        register(&host, "web", port, &[]).await;
    }
    let (running, mut suspended) = (host.envoy("running", &[]).await, host.envoy("suspended", &[]).await);
    suspended.program.process.signal(Signal::STOP);
    eventually(READY_WITHIN, "Envoy is suspended", async || {
        ensure(suspended.program.process.is_stopped(), "some threads are running")
    })
    .await;

    let propagation = drain(&host, 9_000, "3s", 4).await;
    let laggards = list(&propagation["laggards"]).iter();
    let names: Vec<_> = laggards.map(|laggard| &laggard["session"]["clientId"]).collect();
    assert_eq!(names, ["suspended"], "{propagation}");
    assert_eq!(running.ports("web").await, [9_001]);

    suspended.program.process.signal(Signal::CONT);
    drain(&host, 9_000, "30s", 0).await;
    assert_eq!(suspended.ports("web").await, [9_001]);
}
