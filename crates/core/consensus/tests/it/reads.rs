//! Confirmation of linearizable reads.

use std::time::Duration;

use quorate_consensus::{ReadIndexError, Retention};
use quorate_model::MemberId;
use tokio::time::timeout;

use crate::cluster::{Cluster, allocate, eventually};

/// Shorter than the timeout of a request without a response.
const READ_TIME: Duration = Duration::from_secs(2);

/// How long to wait for a read that must not be confirmed.
pub(crate) const UNCONFIRMED_READ_TIMEOUT: Duration = Duration::from_millis(300);

/// Returns a cluster with a leader that cannot connect to the other members, while they can connect to it; also the ids
/// of the leader and of a follower.
pub(crate) async fn leader_without_connections(size: u64) -> (Cluster, u64, u64) {
    let cluster = Cluster::without_elections(size).await;
    let leader = cluster.leader().await;
    cluster.write(leader, 1).await;
    for other in (1..=size).filter(|id| *id != leader) {
        cluster.network.refuse(leader, other);
    }
    let follower = (1..=size).find(|id| *id != leader).unwrap();
    (cluster, leader, follower)
}

#[tokio::test]
async fn requesting_follower_confirms_the_leader_if_the_two_are_a_quorum() {
    for (size, is_quorum) in [(2, true), (3, true), (4, false), (5, false)] {
        let (cluster, leader, follower) = leader_without_connections(size).await;
        let leader_id = leader.try_into().unwrap();
        let read = cluster.node(follower).read_index(leader_id, READ_TIME).await;
        assert_eq!(
            read.is_ok(),
            is_quorum,
            "read at a leader and one follower of {size} members: {read:?}"
        );
        if let Ok(index) = read {
            assert_eq!(index, cluster.node(leader).view().applied());
        }
        let read = cluster
            .node(leader)
            .read_index(leader_id, UNCONFIRMED_READ_TIMEOUT)
            .await;
        assert!(
            read.is_err(),
            "the leader of {size} members confirmed a read without a quorum: {read:?}"
        );
    }
}

#[tokio::test]
async fn old_responses_confirm_no_read_of_a_deposed_leader() {
    let cluster = Cluster::of(3, Retention::default()).await;
    let old = cluster.leader().await;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    cluster.write(old, 1).await;
    let (node, old_id) = (cluster.node(old), MemberId::try_from(old).unwrap());

    // Both followers store an entry, but their responses do not arrive at the leader.
    for follower in &followers {
        cluster.network.hold(old, *follower, *follower);
    }
    let before = node.status().last_log;
    let write = node.propose(old_id, allocate(2), READ_TIME * 3);
    let failover = async {
        eventually("entry on all members", || {
            let has_it = |id: &u64| cluster.node(*id).status().last_log > before;
            (1..=3).all(|id| has_it(&id)).then_some(())
        })
        .await;

        // All other messages between them are held as well: the followers elect another leader.
        for follower in &followers {
            cluster.network.hold(old, *follower, old);
            cluster.network.hold(*follower, old, *follower);
        }
        let new = eventually("new leader", || {
            let leader = cluster.node(followers[0]).leader().map(MemberId::get);
            leader.filter(|leader| *leader != old)
        })
        .await;
        let missed = cluster.write(new, 3).await.revision;

        // The old leader starts to confirm a read, and only then receives the old responses, one after the other.
        let read = node.read_index(old_id, READ_TIME);
        let late_responses = async {
            tokio::task::yield_now().await;
            for follower in &followers {
                cluster.network.release(old, *follower, *follower);
                eventually("commit of the entry", || {
                    let applied = node.view().applied();
                    (applied > before).then_some(())
                })
                .await;
            }
        };
        let (read, ()) = tokio::join!(read, late_responses);
        match read {
            Ok(index) => panic!("confirmed up to {index}, although revision {missed} was acknowledged"),
            Err(ReadIndexError::Unconfirmed(_) | ReadIndexError::NotLeader(_)) => {}
        }
    };
    let (written, ()) = tokio::join!(write, failover);
    written.expect("the entry was on all members");
}

#[tokio::test]
async fn heartbeats_confirm_writes_on_all_members_and_only_with_a_quorum() {
    let cluster = Cluster::without_elections(5).await;
    let leader = cluster.leader().await;
    cluster.write(leader, 1).await;
    let now = |id: u64| cluster.node(id).clock().now();
    let written = cluster.node(leader).view().applied();
    let confirmed_after = async |id: u64, time: Duration| loop {
        let confirmation = cluster.node(id).next_confirmation().await.unwrap();
        if confirmation.as_of > time {
            break confirmation.index;
        }
    };
    for id in 1..=5 {
        assert_eq!(timeout(READ_TIME, confirmed_after(id, now(id))).await, Ok(written));
    }

    let followers: Vec<u64> = (1..=5).filter(|id| *id != leader).collect();
    for follower in &followers[1..] {
        cluster.network.refuse(leader, *follower);
    }
    for id in [leader, followers[0]] {
        let confirmed = timeout(UNCONFIRMED_READ_TIMEOUT, confirmed_after(id, now(id))).await;
        assert!(confirmed.is_err(), "member {id} has a confirmation of two voters");
    }
}
