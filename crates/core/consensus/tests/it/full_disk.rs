//! Snapshots that do not fit the disk.

use std::time::Duration;

use quorate_consensus::Retention;

use crate::cluster::Cluster;

/// Longer than the cooldown after a snapshot that did not fit.
const COOLDOWN: Duration = Duration::from_secs(40);

/// Limits so low that a few writes trigger a snapshot, and that little of the log is kept.
const SHORT: Retention = Retention {
    snapshot_every_entries: 50,
    snapshot_every_bytes: 1 << 20,
    keep_entries: 0,
};

fn first_index(cluster: &Cluster, id: u64) -> u64 {
    let records = cluster.nodes[&id].disk.durable_records();
    records.first().map_or(0, |(index, _)| *index)
}

async fn write(cluster: &Cluster, via: u64, nonces: std::ops::Range<u128>) {
    for nonce in nonces {
        cluster.write(via, nonce).await;
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_postponed_until_the_disk_has_space() {
    let mut cluster = Cluster::of(1, SHORT).await;
    cluster.nodes[&1].disk.set_free_bytes(0);
    write(&cluster, 1, 1..200).await;
    cluster.node(1).compaction().snapshot_now().await.unwrap();
    assert_eq!(first_index(&cluster, 1), 0, "the log was purged");

    // The same after a restart, with a log that is already too long.
    let disk = cluster.crash(1).await;
    cluster.restart(1, disk).await;
    write(&cluster, 1, 200..300).await;
    tokio::time::sleep(COOLDOWN).await;
    write(&cluster, 1, 300..301).await;
    assert_eq!(first_index(&cluster, 1), 0);

    cluster.nodes[&1].disk.set_free_bytes(1 << 30);
    tokio::time::sleep(COOLDOWN).await;
    write(&cluster, 1, 301..400).await;
    tokio::time::sleep(COOLDOWN).await;
    assert!(first_index(&cluster, 1) > 0, "no snapshot was written");
}

#[tokio::test(start_paused = true)]
async fn member_with_a_full_disk_receives_the_snapshot_after_space_is_freed() {
    let mut cluster = Cluster::of(3, SHORT).await;
    let leader = cluster.leader().await;
    let away = (1..=3).find(|id| *id != leader).unwrap();
    let disk = cluster.crash(away).await;
    cluster.network.heal();
    write(&cluster, leader, 1..300).await;
    assert!(
        first_index(&cluster, leader) > 0,
        "the log still contains the missing entries"
    );

    disk.set_free_bytes(0);
    cluster.restart(away, disk).await;
    tokio::time::sleep(2 * COOLDOWN).await;
    write(&cluster, leader, 300..310).await;
    let applied = |id: u64| cluster.node(id).view().applied();
    assert!(applied(away) < applied(leader));

    cluster.nodes[&away].disk.set_free_bytes(1 << 30);
    tokio::time::sleep(COOLDOWN).await;
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn end_of_a_shortage_resumes_snapshots_at_once() {
    const BRIEFLY: Duration = Duration::from_secs(5);
    let mut cluster = Cluster::of(3, SHORT).await;
    let leader = cluster.leader().await;
    let away = (1..=3).find(|id| *id != leader).unwrap();
    let disk = cluster.crash(away).await;
    cluster.network.heal();
    write(&cluster, leader, 1..300).await;
    disk.set_free_bytes(0);
    cluster.restart(away, disk).await;
    tokio::time::sleep(BRIEFLY).await;
    let applied = |id: u64| cluster.node(id).view().applied();
    assert!(applied(away) < applied(leader));

    cluster
        .node(away)
        .monitoring()
        .report_disk(crate::read_only::space(true));
    cluster.nodes[&away].disk.set_free_bytes(1 << 30);
    cluster
        .node(away)
        .monitoring()
        .report_disk(crate::read_only::space(false));
    tokio::time::sleep(BRIEFLY).await;
    assert_eq!(applied(away), applied(leader));
}
