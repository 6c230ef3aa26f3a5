//! Names, weights and zone preference lead to the same distribution in all clients.

use futures::future::join_all;
use quorate_tests::{Cluster, READY_WITHIN, report_figure};
use rustix::process::Signal;
use serde_json::json;

use super::{
    host::{Caller, Host, is_installed},
    register,
};
use crate::http::client::HttpApi;

/// The largest deviation from the share of a backend, in percentage points.
const TOLERANCE: f64 = 3.0;

/// gRPC chooses localities at random. With this many calls, the tolerance is at least 4.6 standard deviations.
const CALLS: u32 = 6_000;

/// Asserts that the calls of each caller are distributed by these ports and weights.
async fn assert_shares(callers: &[Caller], case: &str, weights: &[(u16, u32)]) {
    let total: u32 = weights.iter().map(|(_, weight)| weight).sum();
    let calls = if weights.len() == 1 { 200 } else { CALLS };
    let deviations = join_all(callers.iter().map(async |caller| {
        caller
            .wait_for_backends("web", weights.iter().map(|(port, _)| *port))
            .await;
        let counts = caller.send("web", calls).await;
        let served = |port| counts.served.get(port).copied().unwrap_or_default();
        let deviations = weights.iter().map(|(port, weight)| {
            100.0 * (f64::from(served(port)) / f64::from(calls) - f64::from(*weight) / f64::from(total)).abs()
        });
        let (deviation, name) = (deviations.fold(0.0, f64::max), caller.name());
        let is_complete = weights.iter().map(|(port, _)| served(port)).sum::<u32>() == calls;
        assert!(
            is_complete && deviation <= TOLERANCE,
            "{case}, {name}: {counts:?} for {weights:?}"
        );
        format!("{name} {deviation:.2}")
    }));
    let deviations = deviations.await.join(", ");
    report_figure(format_args!(
        "{case}: {calls} calls deviate by at most these points: {deviations}"
    ));
}

#[tokio::test]
#[ignore = "long: clients"]
async fn calls_follow_registered_and_overridden_weights() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let host = Host::of(&cluster);
    let _backend = host.backend(9_000..=9_005).await;
    // The zones and versions have different numbers of instances, and one locality has two.
    for (port, flags) in [
        (9_000, ["--zone=a", "--version=1", "--weight=100"]),
        (9_001, ["--zone=a", "--version=1", "--weight=100"]),
        (9_002, ["--zone=a", "--version=1", "--weight=300"]),
        (9_003, ["--zone=a", "--version=2", "--weight=100"]),
        (9_004, ["--zone=b", "--version=1", "--weight=400"]),
        (9_005, ["--zone=c", "--version=2", "--weight=0"]),
    ] {
        register(&host, "web", port, &flags).await;
    }
    // A zone without `--prefer-zone` has no effect.
    let envoy = host.envoy("envoy", &["--zone=a"]).await;
    let callers = [
        host.through(&envoy, "http").await,
        host.through(&envoy, "grpc").await,
        host.grpc("grpc", &["--zone=a"]).await,
    ];
    let weights = [(9_000, 100), (9_001, 100), (9_002, 300), (9_003, 100), (9_004, 400)];
    assert_shares(&callers, "registered weights", &weights).await;

    for flags in [
        ["--id=9001", "--weight=700"],
        ["--id=9004", "--weight=0"],
        ["--id=9005", "--weight=300"],
    ] {
        let command = ["override", "set", "web", "--reason=test", "--wait"];
        host.run_ok(&[&command[..], &flags].concat()).await;
    }
    let weights = [(9_000, 100), (9_001, 700), (9_002, 300), (9_003, 100), (9_005, 300)];
    assert_shares(&callers, "overridden weights", &weights).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn calls_prefer_the_zone_then_the_region_then_the_rest() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let host = Host::of(&cluster);
    let (mut near, _far) = (host.backend([9_000, 9_001]).await, host.backend(9_002..=9_004).await);
    for (port, flags) in [
        (9_000, ["--region=north", "--zone=a", "--weight=100"]),
        (9_001, ["--region=north", "--zone=a", "--weight=300"]),
        (9_002, ["--region=north", "--zone=b", "--weight=100"]),
        // A zone with the same name in another region is not preferred.
        (9_003, ["--region=south", "--zone=a", "--weight=100"]),
        (9_004, ["--region=west", "--zone=c", "--weight=200"]),
    ] {
        register(&host, "web", port, &flags).await;
    }
    let flags = ["--region=north", "--zone=a", "--prefer-zone"];
    let envoy = host.envoy("envoy", &flags).await;
    let callers = [host.through(&envoy, "http").await, host.grpc("grpc", &flags).await];
    let change = async |command: &str, ports: &[u16]| {
        for port in ports {
            host.run_ok(&[command, "web", &format!("--id={port}"), "--wait"]).await;
        }
    };
    let (zone, region) = ([(9_000, 100), (9_001, 300)], [(9_002, 100)]);

    assert_shares(&callers, "the zone", &zone).await;
    change("drain", &[9_000, 9_001]).await;
    assert_shares(&callers, "the region", &region).await;
    change("drain", &[9_002]).await;
    assert_shares(&callers, "the rest", &[(9_003, 100), (9_004, 200)]).await;
    change("enable", &[9_002]).await;
    assert_shares(&callers, "the region again", &region).await;
    change("enable", &[9_000, 9_001]).await;
    assert_shares(&callers, "the zone again", &zone).await;

    // The instances stay registered.
    near.process.signal(Signal::TERM);
    near.process.wait_for_exit(READY_WITHIN).await;
    for caller in &callers {
        let failed: u32 = caller.send("web", 500).await.failed.values().sum();
        report_figure(format_args!(
            "{failed} calls of {} failed at a zone that refuses",
            caller.name()
        ));
        // Envoy tries the zone again after 30 s, so its calls must not wait for those of another caller.
        assert_shares(std::slice::from_ref(caller), "a zone that refuses connections", &region).await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn names_select_namespace_tag_and_protocol_also_on_demand() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(1).await;
    let host = Host::of(&cluster);
    let _backend = host.backend(9_000..=9_005).await;
    register(&host, "web", 9_000, &["--tag=blue"]).await;
    register(&host, "web", 9_001, &["--namespace=prod", "--tag=blue"]).await;
    register(&host, "web", 9_002, &["--namespace=prod"]).await;
    let endpoint = |port: u16, protocol| json!({"address": host.ip(), "port": port, "protocol": protocol});
    let instance = json!({"endpoints": [endpoint(9_003, "http"), endpoint(9_004, "grpc")]}).to_string();
    let api = HttpApi::of(cluster.member(1));
    api.send("PUT", "/v1/services/web/instances/both", instance).await.ok();

    let (all, on_demand) = (
        host.envoy("all", &[]).await,
        host.envoy("on-demand", &["--on-demand-only"]).await,
    );
    assert!(all.clusters().await.keys().eq(["web", "web.service.prod.ns.quorate"]));
    assert!(on_demand.clusters().await.is_empty());
    let callers = [
        host.through(&all, "http").await,
        host.through(&on_demand, "grpc").await,
        host.through(&on_demand, "http").await,
        host.grpc("grpc", &[]).await,
    ];
    let names: [(&str, &[u16]); 6] = [
        ("web", &[9_000, 9_003]),
        ("WEB:8080", &[9_000, 9_003]),
        ("web.service.prod.ns.quorate", &[9_001, 9_002]),
        ("web.service.blue.tag.quorate", &[9_000]),
        ("web.service.blue.tag.prod.ns.quorate", &[9_001]),
        ("_web._grpc.service.quorate", &[9_004]),
    ];
    for caller in &callers {
        for (name, ports) in names {
            // The first calls wait for the cluster.
            let first = caller.send(name, 8).await;
            assert!(first.failed.is_empty(), "{} as {name}: {first:?}", caller.name());
            caller.wait_for_backends(name, ports.iter().copied()).await;
        }
    }

    // An unknown service fails without a timeout, and works as soon as it has an instance.
    for (caller, error) in callers
        .iter()
        .zip(["no healthy", "no healthy", "no healthy", "UNAVAILABLE"])
    {
        caller.send("later", 8).await.assert_all_failed(error);
    }
    register(&host, "later", 9_005, &[]).await;
    for caller in &callers {
        caller.wait_for_backends("later", [9_005]).await;
    }
}
