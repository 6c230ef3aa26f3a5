//! Snapshot files of running and stopped members, and clusters that are restored from them.

use std::{
    fs,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use quorate_consensus::{
    Capture, MemberInfo, NewCluster, ProposeError, Retention, SavedError, SavedState, SnapshotSummary, TargetRole,
};
use quorate_model::{Clock, ClusterId, Epoch, Identity, LogIndex, MemberId};
use quorate_state::State;
use quorate_storage::{MemoryDisk, OnFatal, RaftLog, Storage};

use crate::cluster::{CLUSTER, Cluster, RealClock, allocate};

async fn save(cluster: &Cluster, path: &Path) {
    let capture = cluster.node(1).compaction().capture().await.unwrap();
    let pieces: Vec<_> = capture.into_pieces().collect();
    assert!(pieces.len() >= 3, "the file lacks a header, a chunk or a trailer");
    fs::write(path, pieces.concat()).unwrap();
}

/// Returns a disk with a new cluster that is restored from the file at `path`.
async fn restore(path: &Path, cluster_id: ClusterId) -> (MemoryDisk, SnapshotSummary) {
    let disk = MemoryDisk::new();
    let new = NewCluster {
        cluster_id,
        epoch: Epoch::new(8),
        wall_ms: 0,
        member: MemberInfo {
            name: None,
            zone: None,
            peer_address: "10.0.0.1:7400".parse().unwrap(),
            client_address: "10.0.0.1:7300".parse().unwrap(),
            target_role: TargetRole::Voter,
        },
    };
    let on_fatal: OnFatal = Arc::new(|_| {});
    let clock: Arc<dyn Clock> = Arc::new(RealClock(Instant::now()));
    let storage = disk.open(new.identity(), &clock, &on_fatal);
    let Storage { log, writer, snapshots } = storage.unwrap();
    let writing = tokio::spawn(writer.run_in_task());
    let saved = SavedState::read(path).unwrap();
    let summary = saved.restore(&new, &log, &snapshots).await.unwrap();
    writing.await.unwrap();
    (disk, summary)
}

#[tokio::test]
async fn captured_state_can_be_read_and_restored_as_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("saved");
    let mut cluster = Cluster::of(1, Retention::default()).await;
    let written = cluster.write(1, 42).await;
    save(&cluster, &path).await;

    let summary = SavedState::read(&path).unwrap().summary();
    let view = cluster.node(1).view();
    assert_eq!(summary.cluster_id, Some(CLUSTER));
    assert_eq!((summary.epoch, summary.revision), (Epoch::new(7), written.revision));
    assert_eq!((summary.applied, summary.state_hash), (view.applied(), view.hash()));
    assert_eq!(summary.file_len, fs::metadata(&path).unwrap().len());
    assert_eq!(summary.members.len(), 1);
    assert!(summary.members[0].voter);

    // The harness starts members of one cluster id only.
    let (disk, restored) = restore(&path, CLUSTER).await;
    assert_eq!((restored.epoch, restored.applied), (Epoch::new(8), LogIndex::ZERO));
    assert!(restored.revision.get() >= written.revision.get() + (1 << 32));
    drop(cluster.crash(1).await);
    cluster.restart(1, disk).await;
    let node = cluster.node(1);
    node.wait_leader().await;
    assert_eq!(node.leader(), Some(MemberId::FIRST));
    let next = cluster.write(1, 43).await;
    assert!(next.revision > restored.revision, "{next:?}");
    assert_eq!(cluster.node(1).view().cluster().unwrap().epoch, Epoch::new(8));
}

/// Returns the last committed state on the disk of a stopped member.
async fn save_stopped(disk: &MemoryDisk, id: u64) -> State {
    let identity = Identity {
        cluster_id: CLUSTER,
        member_id: id.try_into().unwrap(),
    };
    let on_fatal: OnFatal = Arc::new(|_| {});
    let clock: Arc<dyn Clock> = Arc::new(RealClock(Instant::now()));
    let Storage { log, writer, snapshots } = disk.open(identity, &clock, &on_fatal).unwrap();
    let writing = tokio::spawn(writer.run_in_task());
    let captured = Capture::from_stopped_member(identity, RaftLog::new(log), snapshots, clock).await;
    writing.await.unwrap();
    captured.unwrap().state().clone()
}

#[tokio::test]
async fn state_of_a_stopped_single_member_has_every_acknowledged_write() {
    let retention = Retention {
        snapshot_every_entries: 10,
        ..Retention::default()
    };
    let mut cluster = Cluster::of(1, retention).await;
    for nonce in 0..25 {
        cluster.write(1, nonce).await;
    }
    let expected = cluster.node(1).view();
    let disk = cluster.crash(1).await;
    let saved = save_stopped(&disk, 1).await;
    assert_eq!((saved.applied(), saved.hash()), (expected.applied(), expected.hash()));
}

#[tokio::test]
async fn state_of_a_stopped_member_has_no_entry_that_may_not_be_committed() {
    let mut cluster = Cluster::of(3, Retention::default()).await;
    cluster.write(1, 42).await;
    let id = cluster.leader().await;
    let leader = cluster.node(id);
    let committed = leader.view().applied();
    cluster.network.isolate(id);
    let own_id = leader.identity().member_id;
    let appended = leader.propose(own_id, allocate(43), Duration::from_millis(100)).await;
    assert!(matches!(appended, Err(ProposeError::OutcomeUnknown(_))), "{appended:?}");
    assert!(leader.status().last_log > committed);
    let disk = cluster.crash(id).await;
    let saved = save_stopped(&disk, id).await;
    assert!(saved.applied() <= committed, "{}", saved.applied());
}

#[tokio::test]
async fn damaged_snapshot_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("saved");
    let cluster = Cluster::of(1, Retention::default()).await;
    cluster.write(1, 42).await;
    save(&cluster, &path).await;
    let intact = fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x04;
        fs::write(&path, flipped).unwrap();
        SavedState::read(&path).expect_err("the flipped bit was not detected");
        fs::write(&path, &intact[..at]).unwrap();
        SavedState::read(&path).expect_err("the truncated file was not detected");
    }
    fs::write(&path, "not a snapshot").unwrap();
    let error = SavedState::read(&path).unwrap_err();
    assert!(matches!(error, SavedError::Foreign { .. }), "{error}");
}
