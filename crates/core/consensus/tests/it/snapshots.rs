//! Snapshots that are triggered by bytes, built concurrently, or interrupted.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus::Retention;
use quorate_storage::MemoryDisk;

use crate::{
    cluster::{Cluster, allocate, eventually},
    replication::long_register,
};

/// Some hundred small commands exceed this limit.
const EVERY_BYTES: u64 = 256 << 10;

const BY_BYTES: Retention = Retention {
    snapshot_every_entries: 1_000_000,
    snapshot_every_bytes: EVERY_BYTES,
    keep_entries: 1_000_000,
};

/// Total length of the log records on a disk.
fn log_bytes(disk: &MemoryDisk) -> u64 {
    let records = disk.durable_records();
    records.iter().map(|(_, record)| record.len() as u64).sum()
}

fn first_index(disk: &MemoryDisk) -> u64 {
    disk.durable_records().first().map_or(0, |(index, _)| *index)
}

/// Commits registrations of `instances` instances, `bytes` in total, 16 at a time.
async fn write_bytes(cluster: &Cluster, leader: u64, bytes: usize, instances: usize) {
    let commands: Vec<Bytes> = (0..instances)
        .map(|number| long_register(&format!("web-{number}")).encode().unwrap())
        .collect();
    let mut commands = commands.iter().cycle();
    for _ in 0..bytes.div_ceil(16 * 8_000) {
        let writes = commands.by_ref().take(16);
        let writes = writes.map(|command| cluster.commit(leader, command.clone()));
        futures::future::join_all(writes).await;
    }
}

#[tokio::test]
async fn log_length_stays_limited_by_bytes() {
    let cluster = Cluster::of(3, BY_BYTES).await;
    let leader = cluster.leader().await;
    write_bytes(&cluster, leader, 16 * usize::try_from(EVERY_BYTES).unwrap(), 1).await;
    cluster.converge().await;
    for node in cluster.nodes.values() {
        // The log after the older snapshot, the entries kept before it, and the latest writes: some of each.
        eventually("log within its limit", || {
            (log_bytes(&node.disk) <= 8 * EVERY_BYTES && first_index(&node.disk) > 0).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn small_log_triggers_no_snapshot() {
    let cluster = Cluster::of(1, BY_BYTES).await;
    // Allocated member ids need few bytes in the log and in the state: they trigger no snapshot.
    for nonce in 1..=50 {
        cluster.write(1, nonce).await;
    }
    assert_eq!(first_index(&cluster.nodes[&1].disk), 0);
    cluster.node(1).compaction().snapshot_now().await.unwrap();
    cluster.node(1).compaction().snapshot_now().await.unwrap();
    cluster.write(1, 51).await;
}

#[tokio::test]
async fn concurrent_snapshots_leave_a_log_that_opens() {
    let mut cluster = Cluster::of(3, Retention::default()).await;
    let leader = cluster.leader().await;
    for round in 0..10_u128 {
        cluster.write(leader, round + 1).await;
        let node = cluster.node(leader);
        let compaction = node.compaction();
        let (first, second) = tokio::join!(compaction.snapshot_now(), compaction.snapshot_now());
        first.and(second).unwrap();
    }
    cluster.converge().await;
    let disk = cluster.crash(leader).await;
    cluster.restart(leader, disk).await;
    let via = cluster.leader().await;
    cluster.write(via, 100).await;
    cluster.converge().await;
}

#[tokio::test]
async fn crash_during_a_snapshot_loses_no_write() {
    for crash_after in [0, 1, 2, 5, 20, 100] {
        let mut cluster = Cluster::of(3, Retention::default()).await;
        let leader = cluster.leader().await;
        for nonce in 1..=20 {
            cluster.write(leader, nonce).await;
        }
        // A state of many chunks, so that a crash can interrupt the snapshot.
        write_bytes(&cluster, leader, 2 << 20, 256).await;
        let node = cluster.node(leader).clone();
        let mut writing = Box::pin(async { node.compaction().snapshot_now().await });
        for _ in 0..crash_after {
            if futures::poll!(&mut writing).is_ready() {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(writing);
        // A copy, because the task that writes the snapshot outlives the crash.
        let disk = cluster.crash(leader).await.copy();
        cluster.restart(leader, disk).await;
        let via = cluster.leader().await;
        for nonce in 1..=20 {
            let expected = u64::try_from(nonce + 1).unwrap().try_into().unwrap();
            let outcome = cluster.write(via, nonce).await.outcome;
            assert_eq!(outcome, quorate_state::Outcome::MemberAllocated(expected));
        }
        cluster.converge().await;
    }
}

#[tokio::test]
async fn interrupted_snapshot_installation_is_repeated_after_a_restart() {
    let mut cluster = Cluster::of(3, BY_BYTES).await;
    let leader = cluster.leader().await;
    let lagging = (1..=3).find(|id| *id != leader).unwrap();
    let mut disk = cluster.crash(lagging).await;
    cluster.network.heal();
    write_bytes(&cluster, leader, 16 * usize::try_from(EVERY_BYTES).unwrap(), 1).await;
    for milliseconds in [0, 2, 5, 10, 20, 50, 100] {
        cluster.restart(lagging, disk).await;
        // The crash may come before the snapshot, while it is received, between it and the log, or after both.
        tokio::time::sleep(Duration::from_millis(milliseconds)).await;
        disk = cluster.crash(lagging).await;
    }
    cluster.restart(lagging, disk).await;
    cluster.commit(leader, allocate(1)).await;
    cluster.converge().await;
}
