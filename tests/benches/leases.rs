//! The latency of writes while many leases lapse, and after an election with many leases.

use std::{sync::Arc, time::Duration};

use quorate_client::{Client, LeaseOptions};
use quorate_model::{Incarnation, LeaseTtl};
use quorate_tests::{Cluster, ensure, eventually, id, parts, registration, report_figure, service};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::{LONG, number};

pub(crate) async fn mass_lapse() {
    let count = number("QUORATE_TEST_LEASES", 50_000);
    let ttl = Duration::from_secs(30);
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let mut calm = Vec::new();
    let mut stormy = Vec::new();
    for _ in 0..5 {
        grant(&cluster, count, ttl).await;
        calm.push(p99(&client, Duration::from_secs(5)).await);
        let lapsed = || async { client.status().await.unwrap().value.leases.lapsed };
        while lapsed().await == 0 {
            sleep(Duration::from_millis(50)).await;
        }
        let begun = Instant::now();
        stormy.push(p99(&client, Duration::from_secs(5)).await);
        eventually(LONG, "all leases have expired", async || {
            let leases = client.status().await.unwrap().value.leases;
            ensure(leases.leases == 0, format!("{leases:?} after {:?}", begun.elapsed()))
        })
        .await;
    }
    calm.sort_unstable();
    stormy.sort_unstable();
    report_figure(format!(
        "p99 of a registration: {:?} in calm, {:?} while {count} leases lapse; medians of 5 pairs, {calm:?} and {stormy:?}",
        calm[2], stormy[2]
    ));
}

pub(crate) async fn election() {
    let count = number("QUORATE_TEST_LEASES", 1_000_000);
    let cluster = Cluster::start(3).await;
    let none = first_writes(&cluster).await;
    // These leases are not renewed, and must not lapse meanwhile.
    grant(&cluster, count, Duration::from_hours(24)).await;
    cluster.converge(LONG).await;
    let many = first_writes(&cluster).await;
    report_figure(format!(
        "from an election to the first write: {:?} with no lease, {:?} with {count}; medians of 5, {none:?} and {many:?}",
        none[2], many[2]
    ));
}

/// Kills the leader five times. Returns the times from the next election, as reported by the new leader, to the first
/// acknowledged write, in ascending order.
async fn first_writes(cluster: &Cluster) -> Vec<Duration> {
    let mut times = Vec::new();
    for _ in 0..5 {
        let leader = cluster.leader().await;
        let followers: Vec<_> = cluster
            .members()
            .iter()
            .filter(|member| member.number() != leader.number())
            .collect();
        leader.kill();
        let elected = loop {
            let mut led = None;
            for member in &followers {
                let status = member.status().await;
                led = led.or(status.ok().filter(|it| it.value.role == quorate_client::Role::Leader));
            }
            if led.is_some() {
                break Instant::now();
            }
            sleep(Duration::from_millis(2)).await;
        };
        let client = cluster.client();
        while client
            .register(&service("first"), &id("write"), registration(parts(80)))
            .await
            .is_err()
        {}
        times.push(elected.elapsed());
        leader.start();
        leader
            .wait_until("is back", LONG, |response| response.value.ready)
            .await;
        cluster.converge(LONG).await;
    }
    times.sort_unstable();
    times
}

/// Grants leases that are never renewed.
async fn grant(cluster: &Cluster, count: usize, ttl: Duration) {
    let in_flight = Arc::new(Semaphore::new(256));
    let mut granting = JoinSet::new();
    let clients: Vec<Client> = (0..3)
        .map(|lane| {
            cluster
                .client_builder(lane)
                .deadline(LONG)
                .build()
                .expect("the nodes have addresses")
        })
        .collect();
    for nth in 0..count {
        let permit = Arc::clone(&in_flight)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        let client = clients[nth % 3].clone();
        granting.spawn(async move {
            let options = LeaseOptions {
                ttl: LeaseTtl::try_from(ttl).expect("the TTL is valid"),
                ..LeaseOptions::default()
            };
            client.grant_lease(options).await.expect("the request is accepted");
            drop(permit);
        });
        while granting.try_join_next().is_some() {}
    }
    granting.join_all().await;
}

/// The 99th percentile of the latency of registrations, which eight tasks make for this time.
async fn p99(client: &Client, time: Duration) -> Duration {
    let until = Instant::now() + time;
    let mut lanes = JoinSet::new();
    for lane in 0..8_u64 {
        let client = client.clone();
        lanes.spawn(async move {
            let (service, id) = (service("latency"), id(&format!("lane-{lane}")));
            let mut times = Vec::new();
            let mut run = 0;
            while Instant::now() < until {
                run += 1;
                let mut parts = parts(80);
                parts.holder.incarnation = Incarnation::try_from(run).ok();
                let begun = Instant::now();
                client
                    .register(&service, &id, registration(parts))
                    .await
                    .expect("the request is accepted");
                times.push(begun.elapsed());
            }
            times
        });
    }
    let mut times: Vec<Duration> = lanes.join_all().await.into_iter().flatten().collect();
    times.sort_unstable();
    times[times.len() * 99 / 100]
}
