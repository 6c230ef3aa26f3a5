//! Many leases while leaders are killed and holders stop renewing. These tests take long:
//! `docs/develop/testing.md` has the commands.

use std::{env, sync::Arc, time::Duration};

use quorate_client::Client;
use quorate_model::{Consistency, Filter};
use quorate_tests::{Cluster, LeaseHolders, ensure, eventually, id, report_figure, service};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::lapse_deadline;

/// The default TTL of holders.
const TTL: Duration = Duration::from_secs(15);

/// Longer than any step takes on a slow machine.
const LONG: Duration = Duration::from_mins(15);

/// Services of the holders, so many that the stopped ones of each stay below the guard's share.
const SERVICES: usize = 10;

fn number(name: &str, default: usize) -> usize {
    env::var(name).map_or(default, |count| count.parse().expect("a number"))
}

async fn available_count(client: &Client, of: &str) -> usize {
    let confirmed = client.with_consistency(Consistency::Linearizable);
    let response = confirmed.resolve(&service(of), Filter::default()).await;
    response.map_or(0, |response| response.value.instances.len())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; docs/develop/testing.md has the command"]
async fn leases_survive_while_the_leader_is_killed_every_five_seconds() {
    let (live, stopped) = (number("QUORATE_TEST_LEASES", 10_000), 100);
    let time = Duration::from_secs(number("QUORATE_TEST_SECONDS", 180) as u64);
    let cluster = Cluster::start(3).await;
    let mut lanes = Vec::new();
    for lane in 0..SERVICES {
        lanes.push(LeaseHolders::start(&cluster, &format!("lane-{lane}"), live / SERVICES, TTL).await);
    }
    let begun = Instant::now();
    let lanes = Arc::new(lanes);
    let measuring = measure_lapses(&cluster, Arc::clone(&lanes), stopped, time);
    let (longest, kills) = tokio::join!(measuring, kill_leaders(&cluster, begun + time));
    let lapsed: u64 = lanes
        .iter()
        .map(|lane| lane.renewal_counts().revived + lane.renewal_counts().unknown)
        .sum();
    let renewals: u64 = lanes.iter().map(|lane| lane.renewal_counts().answered).sum();
    report_figure(format!(
        "{kills} leaders killed in {time:?} with {live} leases of {TTL:?}: {renewals} renewals answered, {lapsed} live ones \
         lapsed, {stopped} that stopped were out after {longest:?} at the latest; the bound is {:?}",
        lapse_deadline(TTL)
    ));
    assert_eq!(lapsed, 0);
    assert!(longest <= lapse_deadline(TTL), "{longest:?}");
}

/// Kills the leader every five seconds, and restarts it before the next one.
async fn kill_leaders(cluster: &Cluster, until: Instant) -> usize {
    let mut kills = 0;
    while Instant::now() < until {
        let next = Instant::now() + Duration::from_secs(5);
        let leader = cluster.leader().await;
        leader.kill();
        kills += 1;
        sleep(Duration::from_millis(500)).await;
        leader.start();
        sleep_until(next).await;
    }
    kills
}

/// Stops holders one after the other, spread over the services and the time. Returns the longest time for which an
/// instance of a stopped holder was still resolved.
async fn measure_lapses(cluster: &Cluster, lanes: Arc<Vec<LeaseHolders>>, count: usize, time: Duration) -> Duration {
    let client = cluster.client();
    // The last lease has to lapse before the kills are over.
    let every = time.saturating_sub(2 * TTL) / u32::try_from(count).expect("some hundreds");
    let mut watching = JoinSet::new();
    for stopped in 0..count {
        let (lane, place) = (stopped % SERVICES, stopped / SERVICES);
        lanes[lane].pause([place]);
        // The last renewal may still be in flight, so that the time counts from here.
        let stopped_at = Instant::now();
        let client = client.clone();
        watching.spawn(async move {
            let (of, instance) = (service(&format!("lane-{lane}")), id(&format!("holder-{place}")));
            loop {
                if let Ok(response) = client.resolve(&of, Filter::default()).await {
                    let is_available = response.value.instances.iter().any(|found| found.key().id == instance);
                    if !is_available {
                        return stopped_at.elapsed();
                    }
                }
                sleep(Duration::from_millis(250)).await;
            }
        });
        sleep(every).await;
    }
    watching.join_all().await.into_iter().max().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; docs/develop/testing.md has the command"]
async fn guard_limits_the_loss_of_instances_while_most_of_ten_thousand_holders_are_silent() {
    let count = number("QUORATE_TEST_LEASES", 10_000);
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let holders = LeaseHolders::start(&cluster, "web", count, TTL).await;
    holders.pause(0..count * 6 / 10);
    let until = Instant::now() + Duration::from_secs(60);
    let mut least = count;
    while Instant::now() < until {
        least = least.min(available_count(&client, "web").await);
        sleep(Duration::from_millis(250)).await;
    }
    holders.resume();
    eventually(LONG, "all leases are live and all guards are dropped", async || {
        let guards = client.list_guards().await.unwrap().value.len();
        let lapsed = client.status().await.unwrap().value.leases.lapsed;
        ensure(guards == 0 && lapsed == 0, format!("{guards} guards, {lapsed} lapsed"))
    })
    .await;
    cluster.converge(LONG).await;
    let unknown = holders.renewal_counts().unknown;
    report_figure(format!(
        "60 % of {count} holders silent for 60 s: no response below {least} instances, {unknown} had to register again"
    ));
    assert!(least >= count - count * 15 / 100);
    assert_eq!(unknown, 0);
}
