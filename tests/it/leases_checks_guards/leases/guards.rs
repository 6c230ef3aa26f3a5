//! Guards keep instances available when most holders of leases fall silent.

use std::{ops::Range, time::Duration};

use quorate_client::{Client, ClusterResponse, Instances, Registration};
use quorate_model::{Consistency, Filter, GuardScope, Liveness, ResolvedInstance};
use quorate_tests::{
    Cluster, LeaseHolders, Proxy, READY_WITHIN, SETTLED_WITHIN, TrafficMode, ensure, eventually, id, parts,
    registration, report_figure, service,
};
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(2);

/// The number of lease holders, and of those that fall silent.
const HOLDERS: usize = 100;
const SILENT: usize = 60;

/// The time between two resolves while most holders are silent.
const RESOLVE_INTERVAL: Duration = Duration::from_millis(100);

/// The fewest instances that a response may contain: leases may lapse up to the guard's share.
const ANSWERED_LEAST: usize = HOLDERS - HOLDERS * 15 / 100;

async fn resolve(client: &Client) -> ClusterResponse<Instances> {
    let confirmed = client.with_consistency(Consistency::Linearizable);
    confirmed
        .resolve(&service("web"), Filter::default())
        .await
        .expect("the cluster has a leader")
}

fn count(response: &ClusterResponse<Instances>, liveness: Liveness) -> usize {
    let instances = response.value.instances.iter();
    instances.filter(|found| found.liveness() == liveness).count()
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn guard_keeps_instances_available_while_most_lease_holders_are_silent() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let holders = LeaseHolders::start(&cluster, "web", HOLDERS, TTL).await;
    let minimum = format!("--min-available={ANSWERED_LEAST}");
    cluster.run_ok(&["service", "set", "web", &minimum]).await;
    holders.pause(0..SILENT);
    let mut least = HOLDERS;
    eventually(SETTLED_WITHIN, "silent holders are suspect or lapsed", async || {
        let response = resolve(&client).await;
        least = least.min(response.value.instances.len());
        let suspect = count(&response, Liveness::Suspect);
        ensure(
            suspect + (HOLDERS - response.value.instances.len()) == SILENT,
            format!("{suspect} are suspect"),
        )
    })
    .await;
    // Without the guard, the leases of all silent holders would have lapsed by now, and their instances with them.
    let until = Instant::now() + 2 * TTL;
    while Instant::now() < until {
        sleep(RESOLVE_INTERVAL).await;
        let response = resolve(&client).await;
        least = least.min(response.value.instances.len());
        assert!(response.header.guards_raised > 0, "{:?}", response.header);
        assert_ne!(response.value.guards, []);
    }
    assert!(least >= ANSWERED_LEAST, "a response had only {least} instances");
    let guards = client.list_guards().await.unwrap().value;
    assert!(
        guards.iter().any(|guard| matches!(guard.scope, GuardScope::Service(_))),
        "{guards:?}"
    );
    cluster.converge(SETTLED_WITHIN).await;

    holders.resume();
    eventually(SETTLED_WITHIN, "all are live, and no guard is raised", async || {
        let response = resolve(&client).await;
        let live = count(&response, Liveness::Live);
        let guards = response.header.guards_raised;
        ensure(live == HOLDERS && guards == 0, format!("{live} live, {guards} guards"))
    })
    .await;
    let back = resolve(&client).await;
    let generations = holders.held().iter().map(|held| held.generation);
    let mut expected: Vec<_> = generations.collect();
    let mut found: Vec<_> = back.value.instances.iter().map(ResolvedInstance::generation).collect();
    expected.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, expected, "no instance was registered again");
    assert_eq!(holders.renewal_counts().unknown, 0);
    report_figure(format!(
        "{SILENT} of {HOLDERS} holders silent: no response below {least} instances"
    ));

    // The leases of a few stopped holders lapse on time, without a guard.
    holders.pause([7, 8, 9]);
    let stopped_at = Instant::now();
    let bound = TTL.mul_f64(1.11) + Duration::from_secs(3);
    eventually(bound + READY_WITHIN / 10, "three holders have lapsed", async || {
        let available = resolve(&client).await.value.instances.len();
        ensure(available == HOLDERS - 3, format!("{available} instances"))
    })
    .await;
    assert!(
        stopped_at.elapsed() >= TTL / 2,
        "leases are renewed every third of the TTL"
    );
}

/// Keeps instances registered, each by a client that reaches the cluster only through `network`.
async fn start_instances(cluster: &Cluster, network: &Proxy, ports: Range<u16>) -> Vec<Registration> {
    let mut registrations = Vec::new();
    for port in ports {
        let client = cluster
            .client_builder_through(0, |_| network.address())
            .build()
            .unwrap();
        let builder = client.registration(service("web"), id(&port.to_string()), registration(parts(port)));
        registrations.push(builder.open().await.unwrap());
    }
    registrations
}

async fn wait_for_counts(cluster: &Cluster, expected: [usize; 2]) {
    eventually(
        SETTLED_WITHIN,
        "the live and the suspect instances are returned",
        async || {
            let response = resolve(&cluster.client()).await;
            let found = [Liveness::Live, Liveness::Suspect].map(|liveness| count(&response, liveness));
            ensure(found == expected, format!("{found:?}"))
        },
    )
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn partition_leaves_a_service_its_minimum_and_empties_no_response() {
    let cluster = Cluster::start(1).await;
    let [most, rest] = [(); 2].map(|()| Proxy::start(cluster.member(1).addresses().client));
    let _most = start_instances(&cluster, &most, 1..10).await;
    let _rest = start_instances(&cluster, &rest, 10..11).await;
    wait_for_counts(&cluster, [10, 0]).await;

    most.set_both(TrafficMode::BlackHole);
    wait_for_counts(&cluster, [1, 0]).await;
    cluster.run_ok(&["service", "set", "web", "--min-available=3"]).await;
    wait_for_counts(&cluster, [1, 9]).await;
    cluster.run_ok(&["service", "set", "web", "--min-available=0"]).await;
    rest.set_both(TrafficMode::BlackHole);
    wait_for_counts(&cluster, [0, 10]).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn silent_instance_stays_as_long_as_the_outage_of_the_cluster_has_lasted() {
    let outage = 10 * TTL;
    let cluster = Cluster::start(1).await;
    let holders = LeaseHolders::start(&cluster, "web", 1, TTL).await;
    cluster.kill_all();
    holders.pause([0]);
    sleep(outage).await;
    let started_at = Instant::now();
    cluster.member(1).start();
    cluster.member(1).wait_ready().await;
    wait_for_counts(&cluster, [0, 0]).await;
    assert!(started_at.elapsed() >= outage, "{:?}", started_at.elapsed());
}
