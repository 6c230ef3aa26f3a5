//! Snapshots replace the beginning of the log, while members are killed and restarted.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_tests::{Cluster, Load, Member, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, seed};

/// A snapshot every hundred entries, and hardly any log before it, so that members that fall behind need snapshots.
const FREQUENT_SNAPSHOTS: &str = "snapshot_every_entries = 100\nlog_keep_entries = 10\n";

const WRITERS: usize = 8;

/// The first value of a second load on the same instances: above all values of the first one.
const SECOND_LOAD_VALUES: u64 = 1 << 32;

/// Acknowledged writes before each kill of all members, so that snapshots are written meanwhile.
const WRITES_PER_KILL: usize = 300;

/// How often a member may fall behind without needing a snapshot: raft delays purging the log while it tries to send
/// from it.
const SNAPSHOT_ATTEMPTS_MAX: usize = 5;

#[tokio::test]
#[ignore = "long: processes"]
async fn follower_that_missed_purged_entries_installs_a_snapshot() {
    let cluster = Cluster::start_with(3, FREQUENT_SNAPSHOTS).await;
    let follower = cluster.followers().await[0];
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(50, READY_WITHIN).await;
    for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
        follower.kill();
        load.wait_for_acknowledged(500, SETTLED_WITHIN).await;
        follower.start();
        follower.wait_ready().await;
        if follower.log().contains("installed a snapshot") {
            break;
        }
    }
    let log = follower.log();
    assert!(log.contains("installed a snapshot"), "{log}");
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_acknowledged_write_is_lost_when_members_are_killed_during_snapshots() {
    let cluster = Cluster::start_with(3, FREQUENT_SNAPSHOTS).await;
    let load = Load::start(&cluster, WRITERS, seed());
    for _ in 0..2 {
        load.wait_for_acknowledged(WRITES_PER_KILL, SETTLED_WITHIN).await;
        cluster.kill_all();
        cluster.members().iter().for_each(Member::start);
    }
    load.wait_for_acknowledged(WRITES_PER_KILL, SETTLED_WITHIN).await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
    for member in cluster.members() {
        assert!(
            !snapshots(member).is_empty(),
            "member {} has no snapshot",
            member.number()
        );
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn member_skips_a_damaged_snapshot_and_does_not_start_without_a_valid_one() {
    let cluster = Cluster::start_with(3, FREQUENT_SNAPSHOTS).await;
    let load = Load::start(&cluster, WRITERS, seed());
    let victim = stopped_with_a_purged_log(&cluster).await;

    // The newest snapshot is damaged: the member uses the previous one.
    damage(snapshots(victim).last().unwrap());
    victim.start();
    victim.wait_ready().await;
    let log = victim.log();
    assert!(log.contains("skipping a damaged snapshot"), "{log}");
    let mut history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;

    // All snapshots are damaged: the member does not start, and the others continue.
    victim.terminate().await;
    for snapshot in snapshots(victim) {
        damage(&snapshot);
    }
    victim.start();
    assert_eq!(victim.wait_for_exit().await, Some(1));
    let log = victim.log();
    let is_logged = log
        .lines()
        .any(|line| line.contains("damaged") && line.contains("join again"));
    assert!(is_logged, "{log}");
    let load = Load::start_from(&cluster, WRITERS, seed(), SECOND_LOAD_VALUES);
    load.wait_for_acknowledged(100, READY_WITHIN).await;
    history.append(load.stop().await);
    let reader = cluster.leader().await.client();
    let found = history
        .read_back(reader, quorate_model::Consistency::Linearizable)
        .await;
    assert_eq!(history.check(&found), Vec::<String>::new());

    // There are no snapshots: the member does not start, and logs the solutions.
    fs::remove_dir_all(victim.data().join("snapshots")).expect("the snapshots can be removed");
    victim.start();
    assert_eq!(victim.wait_for_exit().await, Some(1));
    let log = victim.log();
    let last = log.lines().next_back().unwrap_or_default();
    let missing = format!("no snapshot in {}", victim.data().join("snapshots").display());
    for part in [missing.as_str(), "--replace", "quorate snapshot restore"] {
        assert!(last.contains(part), "{part:?} is not in: {last}");
    }
}

/// Stops a follower that has purged the beginning of its log, so that it needs a snapshot to start.
async fn stopped_with_a_purged_log(cluster: &Cluster) -> &Member {
    let victim = cluster.followers().await[0];
    eventually(SETTLED_WITHIN, "the member has purged its log", async || {
        let oldest = snapshots(victim).first().and_then(|path| index(path));
        ensure(oldest >= Some(300), format!("its oldest snapshot is at {oldest:?}"))
    })
    .await;
    victim.terminate().await;
    victim
}

/// Changes a byte in the middle of a file. Damaging it again does not repair it.
fn damage(path: &Path) {
    let mut bytes = fs::read(path).expect("a finished snapshot can be read");
    let middle = bytes.len() / 2;
    bytes[middle] = bytes[middle].wrapping_add(1);
    fs::write(path, &bytes).expect("a finished snapshot can be overwritten");
}

/// The log index of a snapshot, from the beginning of its file name.
fn index(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    name.split('-').next()?.parse().ok()
}

/// The finished snapshots of a member, the oldest first.
fn snapshots(member: &Member) -> Vec<PathBuf> {
    let entries = fs::read_dir(member.data().join("snapshots"))
        .into_iter()
        .flatten()
        .flatten();
    let paths = entries.map(|entry| entry.path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "snap"))
        .collect();
    paths.sort();
    paths
}
