//! Members that lost acknowledged log entries do not take part in elections, reads and replication.

use std::time::Duration;

use quorate_consensus::{Retention, Role, StartError};
use quorate_model::MemberId;
use quorate_state::Outcome;
use quorate_storage::MemoryDisk;
use tokio::time::timeout;

use crate::{
    cluster::{Cluster, DEADLINE, eventually},
    reads::UNCONFIRMED_READ_TIMEOUT,
};

/// The two remaining members would elect a leader within this time if they could.
const ELECTION_TIME: Duration = Duration::from_secs(4);

/// Number of writes before the copy of the disk.
const BEFORE: u128 = 10;
/// Number of all writes.
const AFTER: u128 = 30;

/// A cluster with a crashed follower: its disk at the crash, and a copy from before the last writes.
struct RolledBack {
    cluster: Cluster,
    leader: u64,
    follower: u64,
    disk: MemoryDisk,
    older: MemoryDisk,
}

async fn rolled_back(size: u64) -> RolledBack {
    let mut cluster = Cluster::of(size, Retention::default()).await;
    let leader = cluster.leader().await;
    let follower = (1..=size).find(|id| *id != leader).unwrap();
    for nonce in 1..=BEFORE {
        cluster.write(leader, nonce).await;
    }
    cluster.converge().await;
    let older = cluster.nodes[&follower].disk.copy();
    for nonce in BEFORE + 1..=AFTER {
        cluster.write(leader, nonce).await;
    }
    cluster.converge().await;
    let disk = cluster.crash(follower).await;
    cluster.network.heal();
    RolledBack {
        cluster,
        leader,
        follower,
        disk,
        older,
    }
}

fn others(size: u64, but: u64) -> impl Iterator<Item = u64> {
    (1..=size).filter(move |id| *id != but)
}

/// Nonce n was allocated id n + 1. If a write were lost, the same nonce would get a new id.
async fn check_writes_exist(cluster: &Cluster, via: u64) {
    let mut ids = Vec::new();
    for nonce in 1..=AFTER {
        let Outcome::MemberAllocated(id) = cluster.write(via, nonce).await.outcome else {
            panic!("nonce {nonce} has no member id")
        };
        ids.push(id.get());
    }
    let expected: Vec<u64> = (2..).take(ids.len()).collect();
    assert_eq!(ids, expected);
}

#[tokio::test]
async fn member_with_lost_entries_does_not_start() {
    let mut setup = rolled_back(3).await;
    let refused = setup.cluster.try_restart(setup.follower, setup.older).await;
    let Err(StartError::EntriesLost {
        member,
        acknowledged_to,
        ..
    }) = &refused
    else {
        panic!("{refused:?}")
    };
    assert_eq!((member.get(), acknowledged_to.id()), (setup.follower, setup.leader));
    let advice = refused.unwrap_err().to_string();
    assert!(
        advice.contains(&format!("quorate member remove {}", setup.follower)),
        "{advice}"
    );
    // The other members continue without it.
    check_writes_exist(&setup.cluster, setup.leader).await;
}

#[tokio::test]
async fn member_with_all_acknowledged_entries_starts() {
    let mut setup = rolled_back(3).await;
    setup.cluster.restart(setup.follower, setup.disk).await;
    setup.cluster.converge().await;
    check_writes_exist(&setup.cluster, setup.follower).await;
}

#[tokio::test]
async fn members_start_after_all_of_them_were_down() {
    let mut setup = rolled_back(3).await;
    let mut disks = vec![(setup.follower, setup.disk)];
    for id in others(3, setup.follower) {
        disks.push((id, setup.cluster.crash(id).await));
    }
    for (id, disk) in disks {
        setup.cluster.restart(id, disk).await;
    }
    setup.cluster.converge().await;
    check_writes_exist(&setup.cluster, setup.follower).await;
}

#[tokio::test]
async fn leader_stops_replicating_to_a_member_that_lost_entries() {
    let mut setup = rolled_back(3).await;
    setup.cluster.restart_alone(setup.follower, setup.older).await;
    let once_had = setup.cluster.node(setup.leader).status().last_log;
    for nonce in 1..=100 {
        setup.cluster.write(setup.leader, nonce).await;
    }
    let third = others(3, setup.leader).find(|id| *id != setup.follower).unwrap();
    eventually("third member with all entries", || {
        let applied = |id| setup.cluster.node(id).view().applied();
        (applied(third) == applied(setup.leader)).then_some(())
    })
    .await;
    let has = setup.cluster.node(setup.follower).status().last_log;
    assert!(has < once_had, "the leader sent the lost entries again");
    assert_eq!(setup.cluster.leader().await, setup.leader, "the leader was replaced");
}

#[tokio::test]
async fn member_that_lost_entries_confirms_no_read_before_the_leader_notices() {
    let mut setup = rolled_back(3).await;
    // The leader does not notice the loss, and cannot reach the third member either.
    for other in others(3, setup.leader) {
        setup.cluster.network.refuse(setup.leader, other);
    }
    setup.cluster.restart_alone(setup.follower, setup.older).await;
    let (node, leader) = (setup.cluster.node(setup.follower), setup.leader.try_into().unwrap());
    let read = node.read_index(leader, UNCONFIRMED_READ_TIMEOUT).await;
    assert!(read.is_err(), "{read:?}");
}

#[tokio::test]
async fn vote_of_a_member_that_lost_entries_does_not_count() {
    let mut setup = rolled_back(3).await;
    let third = others(3, setup.leader).find(|id| *id != setup.follower).unwrap();
    let handed_over = setup
        .cluster
        .node(setup.leader)
        .succession()
        .transfer_leadership(third.try_into().unwrap(), DEADLINE);
    assert_eq!(handed_over.await.map(MemberId::get), Some(third));
    let disk = setup.cluster.crash(third).await;
    // Judging by the logs alone, this member would vote for the former leader, and the two would be a quorum.
    setup.cluster.restart_alone(setup.follower, setup.older).await;
    let elected = setup.cluster.node(setup.leader).wait_elected();
    assert!(
        timeout(ELECTION_TIME, elected).await.is_err(),
        "a leader was elected with the vote of a member that lost entries"
    );
    assert_ne!(setup.cluster.node(setup.follower).status().role, Role::Leader);
    // The third member has all committed entries: with it the cluster can elect a leader.
    setup.cluster.restart(third, disk).await;
    let leader = eventually("leader with all entries", || {
        others(3, setup.follower).find(|id| setup.cluster.node(*id).status().role == Role::Leader)
    })
    .await;
    check_writes_exist(&setup.cluster, leader).await;
}
