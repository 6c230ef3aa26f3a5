//! Watchers that change between members while members are killed, hang, fall behind and install snapshots.

use std::{env, time::Duration};

use quorate_tests::{Cluster, RunResults, SETTLED_WITHIN, report_figure, seed, watching::record::Cause};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::time::Instant;

use super::watch_clients::{SMALL_HISTORY, WatchClients};

/// Writes that are acknowledged before and after each fault.
const WRITES: usize = 100;

/// Writes that a member misses so that it needs a snapshot.
const MISSED: usize = 400;

/// How often a member may fall behind without needing a snapshot: raft delays purging the log while it tries to send
/// from it.
const SNAPSHOT_ATTEMPTS_MAX: usize = 6;

/// The default duration of the full storm, in seconds.
const SECONDS: u64 = 90;

#[tokio::test]
#[ignore = "long: faults"]
async fn watchers_miss_nothing_while_members_are_killed_hang_and_install_snapshots() {
    let cluster = Cluster::start_with(3, SMALL_HISTORY).await;
    let seed = seed();
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut clients = WatchClients::start(&cluster, 30, 3, seed);
    allow_resets(&clients);
    clients.wait_for_writes(WRITES).await;
    kill(&cluster, &clients, &mut rng).await;
    hang(&cluster, &clients, &mut rng).await;
    fall_behind(&cluster, &clients).await;
    kill(&cluster, &clients, &mut rng).await;
    clients.wait_for_writes(WRITES).await;
    clients.stop_writing().await;
    cluster.converge(SETTLED_WITHIN).await;
    clients.wait_until_caught_up(&cluster).await;
    let stats = clients.check();
    let count = |name: &str| stats.get(name).copied().unwrap_or(0);
    for name in [
        "batches",
        "resumed",
        "reads compared",
        "writes looked for",
        "resets: new",
    ] {
        assert!(count(name) > 0, "the number of {name:?} is 0");
    }
    let reset = count("resets: compacted") + count("resets: slow");
    assert!(reset > 0, "with such a short history, some watchers must get a reset");
}

#[tokio::test]
#[ignore = "a minute and a half of five members; watches.rs has the command"]
async fn watchers_miss_nothing_in_the_full_storm() {
    let command = "cargo test --workspace --features long --test it -- --ignored watches::storm --nocapture";
    let cluster = Cluster::start_with(5, SMALL_HISTORY).await;
    let seed = seed();
    let evidence = RunResults::begin("watches", command, seed);
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut clients = WatchClients::start(&cluster, 250, 4, seed);
    allow_resets(&clients);
    let seconds = env::var("QUORATE_WATCHES_SECONDS").map_or(SECONDS, |value| value.parse().expect("a number"));
    let until = Instant::now() + Duration::from_secs(seconds);
    let (mut faults, mut snapshots) = (0, 0);
    while Instant::now() < until {
        clients.wait_for_writes(WRITES).await;
        match rng.random_range(0..4) {
            0 => kill(&cluster, &clients, &mut rng).await,
            1 | 2 => hang(&cluster, &clients, &mut rng).await,
            _ => {
                fall_behind(&cluster, &clients).await;
                snapshots += 1;
            }
        }
        faults += 1;
    }
    clients.wait_for_writes(WRITES).await;
    clients.stop_writing().await;
    cluster.converge(SETTLED_WITHIN).await;
    clients.wait_until_caught_up(&cluster).await;
    let stats = clients.check();
    report_figure(format_args!("{faults} faults, {snapshots} of them with a snapshot"));
    if let Some(evidence) = evidence {
        let mut figures: Vec<(&str, u64)> = stats.iter().map(|(name, count)| (*name, *count)).collect();
        figures.extend([("faults", faults), ("members given snapshots", snapshots)]);
        figures.extend([("changes lost, repeated or out of order", 0)]);
        evidence.finish(&figures);
    }
}

/// Allows resets that are due to the short history, and to watchers that do not read for a while.
fn allow_resets(clients: &WatchClients) {
    clients.recorder.add_cause(Cause::Compaction);
    clients.recorder.add_cause(Cause::SlowReaders);
}

/// Kills a member, and restarts it.
async fn kill(cluster: &Cluster, clients: &WatchClients, rng: &mut SmallRng) {
    let member = cluster.members().choose(rng).expect("there are members");
    member.kill();
    clients.wait_for_writes(WRITES).await;
    member.start();
    member.wait_ready().await;
}

/// Pauses a member, and resumes it when the others have continued without it.
async fn hang(cluster: &Cluster, clients: &WatchClients, rng: &mut SmallRng) {
    let member = cluster.members().choose(rng).expect("there are members");
    member.pause();
    clients.wait_for_writes(WRITES / 2).await;
    member.resume();
    member.wait_ready().await;
}

/// Pauses a follower with all its watchers until it needs a snapshot.
async fn fall_behind(cluster: &Cluster, clients: &WatchClients) {
    clients.recorder.add_cause(Cause::Snapshot);
    let follower = cluster.followers().await[0];
    let installed = || follower.log().matches("installed a snapshot").count();
    let before = installed();
    for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
        clients.control.set_stay_connected(true);
        follower.pause();
        clients.wait_for_writes(MISSED).await;
        follower.resume();
        follower.wait_ready().await;
        clients.control.set_stay_connected(false);
        if installed() > before {
            return;
        }
    }
    panic!("the member has never installed a snapshot");
}
