//! Clients keep their endpoints while members fail.

use std::{collections::BTreeSet, time::Duration};

use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, report_figure};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    deregister,
    host::{Caller, Envoy, Host, is_installed},
    number, register, serving_member, streams,
};
use crate::http::client::HttpApi;

/// The pause of a caller's threads between two calls, which leaves the processors to the members.
const PAUSE: Duration = Duration::from_millis(20);

/// The time from the death of a client's member until a new instance gets traffic.
const FAILOVER_MAX: Duration = Duration::from_secs(5);

/// Long enough for a member without a quorum to end its streams.
const OUTAGE: Duration = Duration::from_secs(25);

/// Kills the member of a client after making it the leader, and measures the time until all callers use a new instance.
async fn kill_member_of(cluster: &Cluster, host: &Host, node: &str, callers: &[Caller], new_port: u16) {
    let member = eventually(READY_WITHIN, node, async || serving_member(cluster, node).await).await;
    if cluster.leader().await.number() != member.number() {
        host.run_ok(&["transfer-leader", &format!("--to={}", member.id())])
            .await;
    }
    let killed_at = Instant::now();
    member.kill();
    register(host, "web", new_port, &[]).await;
    let registered = killed_at.elapsed();
    for caller in callers {
        caller.wait_for_traffic(new_port).await;
    }
    let reached = killed_at.elapsed();
    report_figure(format_args!(
        "the leader served {node}: a new instance was registered {registered:.2?} after its death, and got calls of \
         both clients after {reached:.2?}"
    ));
    assert!(reached <= FAILOVER_MAX, "a new instance got traffic after {reached:?}");
}

async fn start_stopped_members(cluster: &Cluster) {
    for member in cluster.present().filter(|member| !member.is_started()) {
        member.start();
    }
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn no_request_fails_when_the_serving_member_and_then_the_quorum_are_lost() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(3).await;
    let host = Host::of(&cluster);
    let _backend = host.backend(9_000..=9_003).await;
    register(&host, "web", 9_000, &[]).await;
    let envoy = host.envoy("envoy", &[]).await;
    let callers = [host.through(&envoy, "http").await, host.grpc("grpc", &[]).await];
    for caller in &callers {
        caller.start_load("web", PAUSE).await;
        caller.wait_for_traffic(9_000).await;
    }

    kill_member_of(&cluster, &host, "envoy", &callers, 9_001).await;
    start_stopped_members(&cluster).await;
    kill_member_of(&cluster, &host, "grpc", &callers, 9_002).await;

    serving_member(&cluster, "envoy").await.unwrap().kill();
    let (lost_at, ports) = (Instant::now(), [9_000, 9_001, 9_002]);
    let wait_until = async |time: Duration| {
        eventually(2 * OUTAGE, "the outage lasts", async || {
            assert_eq!(envoy.ports("web").await, ports);
            ensure(lost_at.elapsed() >= time, "it is too early")
        })
        .await;
    };
    wait_until(OUTAGE / 3).await;
    let started_at = Instant::now();
    let late = host.envoy("late-envoy", &[]).await;
    assert_eq!(late.ports("web").await, ports);
    report_figure(format_args!(
        "Envoy started without a quorum in {:.2?}",
        started_at.elapsed()
    ));
    for caller in [host.through(&late, "http").await, host.grpc("late-grpc", &[]).await] {
        caller.wait_for_backends("web", ports).await;
    }
    wait_until(OUTAGE).await;
    let survivor = cluster.present().find(|member| member.is_started()).unwrap();
    for node in ["envoy", "grpc"] {
        eventually(OUTAGE, "the member ends the stream of the client", async || {
            let (streams, age_max) = (streams(survivor).await, started_at.elapsed());
            let is_new = |stream: &Value| Duration::from_millis(number(&stream["connectedMs"])) < age_max;
            let has_new = streams.iter().any(|stream| stream["nodeId"] == node && is_new(stream));
            ensure(has_new, format!("{node}: {streams:?}"))
        })
        .await;
    }

    start_stopped_members(&cluster).await;
    let restored_at = Instant::now();
    register(&host, "web", 9_003, &[]).await;
    for caller in &callers {
        caller.wait_for_traffic(9_003).await;
        let (name, time) = (caller.name(), restored_at.elapsed());
        report_figure(format_args!("{name} used a new instance {time:.2?} after the outage"));
    }
    for caller in &callers {
        let served = caller.stop_load().await.total_served();
        report_figure(format_args!("{served} calls of {}, and none failed", caller.name()));
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn restarted_member_does_not_send_its_older_state() {
    if !is_installed() {
        return;
    }
    let cluster = Cluster::start(3).await;
    let host = Host::of(&cluster);
    let _backend = host.backend(9_000..=9_002).await;
    register(&host, "web", 9_000, &[]).await;
    register(&host, "emptied", 9_000, &[]).await;
    let envoy = host.envoy("envoy", &[]).await;
    // Its newest resource will be an empty list.
    let narrow = host.envoy("narrow", &["--services=default/emptied"]).await;
    let callers = [host.through(&envoy, "http").await, host.grpc("grpc", &[]).await];
    cluster.converge(SETTLED_WITHIN).await;

    let behind = cluster.followers().await[0];
    behind.terminate().await;
    register(&host, "web", 9_001, &[]).await;
    register(&host, "added", 9_001, &[]).await;
    deregister(&host, "web", 9_000).await;
    deregister(&host, "emptied", 9_000).await;
    for caller in &callers {
        caller.wait_for_backends("web", [9_001]).await;
        caller.start_load("web", PAUSE).await;
    }
    let has_new_state = async || {
        let envoys: [(&Envoy, _); 4] = [
            (&envoy, "web"),
            (&envoy, "added"),
            (&envoy, "emptied"),
            (&narrow, "emptied"),
        ];
        let mut found = Vec::new();
        for (envoy, cluster) in envoys {
            found.push(envoy.ports(cluster).await);
        }
        ensure(found == [&[9_001][..], &[9_001], &[], &[]], format!("{found:?}"))
    };
    eventually(READY_WITHIN, "Envoy has the new state", &has_new_state).await;

    cluster.kill_all();
    behind.start();
    let api = HttpApi::of(behind);
    api.wait_listening(READY_WITHIN).await;
    eventually(READY_WITHIN, "the member has started", async || {
        let response = api.get("/v1/xds/clients").await;
        ensure(response.status.is_success(), format!("{response:?}"))
    })
    .await;
    // A stream that has ended has had its chance to deliver the old state.
    let (mut seen, mut ended) = (BTreeSet::new(), BTreeSet::new());
    eventually(SETTLED_WITHIN, "the member ends a stream of each client", async || {
        has_new_state().await.unwrap();
        let open = streams(behind).await;
        let open: BTreeSet<_> = open.iter().map(|stream| stream["nodeId"].to_string()).collect();
        ended.extend(seen.difference(&open).cloned());
        seen.extend(open);
        ensure(ended.len() == 3, format!("{ended:?} of {seen:?}"))
    })
    .await;
    // A client without a state does get the old one.
    assert_eq!(host.envoy("new", &[]).await.ports("web").await, [9_000]);
    has_new_state().await.unwrap();

    start_stopped_members(&cluster).await;
    register(&host, "web", 9_002, &[]).await;
    for caller in &callers {
        caller.wait_for_traffic(9_002).await;
        let counts = caller.stop_load().await;
        assert!(
            counts.served.keys().eq(&[9_001, 9_002]),
            "{}: {counts:?}",
            caller.name()
        );
    }
}
