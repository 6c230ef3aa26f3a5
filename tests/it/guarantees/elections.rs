//! No election happens without a failure: not on busy processors, not with slow disks, and not on a slow network.

use std::{
    env,
    process::{Child, Command, Stdio},
    thread::available_parallelism,
    time::Duration,
};

use quorate_tests::{
    Cluster, Injection, Load, Proxy, SETTLED_WITHIN, Tracer, TrafficMode, binary_under_test, missing, report_figure,
    seed, skip,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tokio::time::{Instant, interval};

/// Programs that compute without a pause, for each processor.
const SPINNERS_PER_PROCESSOR: usize = 2;

/// Changes of the delay are this far apart: as far as two pings.
const JITTER_INTERVAL: Duration = Duration::from_millis(50);

/// Clients whose acknowledged writes show that the cluster works.
const WRITERS: usize = 8;

/// A program that runs until it is dropped.
struct Program(Child);

impl Program {
    fn start(command: &mut Command) -> Self {
        Self(
            command
                .stdout(Stdio::null())
                .spawn()
                .expect("the program can be started"),
        )
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// How long each condition lasts.
fn duration() -> Duration {
    let seconds = env::var("QUORATE_TEST_SECONDS").map_or(20, |text| text.parse().expect("a number of seconds"));
    Duration::from_secs(seconds)
}

/// Writes for the whole duration, and checks that the term stays the same.
async fn assert_no_election(cluster: &Cluster, condition: &str) {
    let term = async || cluster.leader().await.wait_ready().await.header.term;
    let (before, until) = (term().await, Instant::now() + duration());
    let load = Load::start(cluster, WRITERS, seed());
    while Instant::now() < until {
        load.wait_for_acknowledged(WRITERS, SETTLED_WITHIN).await;
    }
    let acknowledged = load.acknowledged();
    load.stop().await;
    let logs = cluster.members().iter().map(quorate_tests::Member::log);
    let releases: usize = logs.map(|log| log.matches("the leader is silent").count()).sum();
    report_figure(format_args!(
        "{condition}: {acknowledged} writes in {:?}, {releases} releases of the leader by mistake",
        duration()
    ));
    assert_eq!(term().await, before, "an election happened {condition}");
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn leader_stays_while_the_processors_are_saturated() {
    let cluster = Cluster::start(3).await;
    let spinners = 0..SPINNERS_PER_PROCESSOR * available_parallelism().map_or(1, usize::from);
    let spin = |_| Program::start(Command::new("sh").args(["-c", "while :; do :; done"]));
    let _spinners: Vec<Program> = spinners.map(spin).collect();
    let endpoints = cluster
        .members()
        .iter()
        .map(|member| member.addresses().client.to_string());
    // Repeated registrations go through the log, and do not fill the catalog.
    let mut flood = Program::start(
        Command::new(binary_under_test())
            .args(["bench", "load", "reregister", "--callers=256"])
            .arg(format!("--seconds={}", duration().as_secs() + 120))
            .arg(format!("--endpoints={}", endpoints.collect::<Vec<_>>().join(","))),
    );
    assert_no_election(&cluster, "with saturated processors").await;
    assert!(matches!(flood.0.try_wait(), Ok(None)), "the flood has ended early");
}

#[tokio::test]
#[ignore = "long: faults"]
async fn leader_stays_while_all_syncs_take_300_ms() {
    if let Some(tool) = missing(&["strace"]) {
        return skip(&tool);
    }
    let cluster = Cluster::start(3).await;
    let mut tracers = Vec::new();
    for member in cluster.members() {
        tracers.push(Tracer::attach(member, Injection::SyncTakes(Duration::from_millis(300))).await);
    }
    assert_no_election(&cluster, "with syncs of 300 ms").await;
    assert!(tracers.iter().all(|tracer| tracer.injected() > 0));
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn leader_stays_with_round_trips_of_200_to_400_ms() {
    let (mut cluster, mut proxies) = (Cluster::empty(), Vec::new());
    let first = cluster.addresses(1).peer;
    for number in 1..=3 {
        let addresses = cluster.addresses(number);
        let proxy = Proxy::start(addresses.peer);
        let start = match number {
            1 => "--bootstrap".to_owned(),
            _ => format!("--join={first}"),
        };
        let advertised = format!("--advertise-peer={}", proxy.address());
        cluster.add_at(addresses, &[start, advertised]).wait_ready().await;
        proxies.push(proxy);
    }
    let jitter = async {
        let (mut rng, mut changes) = (SmallRng::seed_from_u64(seed()), interval(JITTER_INTERVAL));
        loop {
            changes.tick().await;
            for proxy in &proxies {
                proxy.set_both(TrafficMode::Delayed(Duration::from_millis(rng.random_range(100..=200))));
            }
        }
    };
    tokio::select! {
        () = assert_no_election(&cluster, "with round trips of 200 to 400 ms") => {}
        () = jitter => {}
    }
    assert!(proxies.iter().all(|proxy| proxy.stats().delayed > 0));
}
