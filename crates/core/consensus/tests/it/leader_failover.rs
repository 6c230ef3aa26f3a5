//! Failover from leaders that have ended or are silent, and no failover from leaders that one member wrongly presumes
//! dead. Raft's own timeouts are longer than the tests, or the time is simulated.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_consensus::{Role, Timing};
use tokio::time::{Instant, advance};

use crate::cluster::{Cluster, DEADLINE, eventually};

#[tokio::test]
async fn leader_is_replaced_at_once_after_its_process_has_ended() {
    let mut cluster = Cluster::without_elections(3).await;
    let old = cluster.leader().await;
    cluster.start_leader_failover(old).await;
    let written = cluster.write(old, 1).await;
    cluster.kill(old).await;
    let new = cluster.leader().await;
    assert_ne!(new, old);
    // The same nonce gets the same member id: the acknowledged write was not lost.
    assert_eq!(cluster.write(new, 1).await.outcome, written.outcome);
}

#[tokio::test(start_paused = true)]
async fn writes_do_not_wake_a_task_that_waits_for_another_leader() {
    let cluster = Cluster::without_elections(3).await;
    cluster.converge().await;
    let follower = cluster.node(2).clone();
    let polls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&polls);
    tokio::spawn(async move {
        let mut replaced = pin!(follower.wait_replaced(1.try_into().unwrap()));
        poll_fn(|context| {
            counted.fetch_add(1, Ordering::Relaxed);
            replaced.as_mut().poll(context)
        })
        .await;
    });
    for nonce in 1..=20 {
        cluster.write(1, nonce).await;
        advance(Duration::from_millis(10)).await;
    }
    assert!(polls.load(Ordering::Relaxed) <= 2, "{polls:?} polls");
}

#[tokio::test]
async fn leader_that_refuses_connections_but_sends_heartbeats_is_not_replaced() {
    let mut cluster = Cluster::without_elections(3).await;
    let leader = cluster.leader().await;
    cluster.start_leader_failover(leader).await;
    let term = cluster.node(leader).status().term;
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let mut nonces = 1..;
    // First one follower, then also the other one, after the first has found that the leader is alive.
    for follower in followers {
        let refused = cluster.network.refused();
        cluster.network.refuse(follower, leader);
        eventually("refused connection", || {
            (cluster.network.refused() > refused).then_some(())
        })
        .await;
        // Enough writes to cover the pre-votes of the other members.
        for nonce in nonces.by_ref().take(400) {
            cluster.write(leader, nonce).await;
        }
        let status = cluster.node(leader).status();
        assert_eq!(
            (status.role, status.term),
            (Role::Leader, term),
            "the leader was replaced because it refused connections of {follower}"
        );
    }
}

/// Starts a cluster with the default timing, in which each follower has received pings. Returns it with its leader.
pub(crate) async fn pinged_cluster(size: u64, latency: Duration) -> (Cluster, u64) {
    let mut cluster = Cluster::distant(size, latency).await;
    let leader = cluster.leader().await;
    cluster.start_leader_failover(leader).await;
    write_for(&cluster, leader, Duration::from_secs(2)).await;
    (cluster, leader)
}

/// Lets simulated time pass, in which the leader commits writes.
pub(crate) async fn write_for(cluster: &Cluster, leader: u64, time: Duration) {
    let until = Instant::now() + time;
    let mut writes = tokio::time::interval(Duration::from_millis(100));
    while writes.tick().await < until {
        cluster.write(leader, 1).await;
    }
}

/// Silences the leader. Returns the simulated time until another member leads, and the number of terms that this took.
async fn replace_silent_leader(size: u64, latency: Duration) -> (Duration, u64) {
    let (cluster, old) = pinged_cluster(size, latency).await;
    let (term, silent_since) = (cluster.node(old).status().term, Instant::now());
    let others = || (1..=size).filter(|id| *id != old);
    others().for_each(|id| cluster.network.mute(old, id));
    let leads = |id: &u64| cluster.node(*id).status().role == Role::Leader;
    let new = eventually("new leader", || others().find(leads)).await;
    let elapsed = silent_since.elapsed();
    cluster.write(new, 2).await;
    (elapsed, cluster.node(new).status().term.get() - term.get())
}

#[tokio::test(start_paused = true)]
async fn silent_leader_is_replaced_within_the_minimum_election_timeout() {
    for size in [3, 5] {
        let (elapsed, terms) = replace_silent_leader(size, Duration::ZERO).await;
        assert!(elapsed < Timing::default().election_min, "{size} members: {elapsed:?}");
        assert_eq!(terms, 1, "{size} members");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_leader_is_replaced_by_one_election_with_round_trips_of_200_ms() {
    let (elapsed, terms) = replace_silent_leader(3, Duration::from_millis(100)).await;
    // The silence, and round trips for a connection, the pre-vote, its retry and the vote. Raft alone starts later.
    assert!(elapsed < Duration::from_millis(1_500), "{elapsed:?}");
    assert_eq!(terms, 1, "a pre-vote has aborted the election");
}

#[tokio::test(start_paused = true)]
async fn release_by_mistake_does_not_last() {
    let (cluster, leader) = pinged_cluster(3, Duration::ZERO).await;
    let term = cluster.node(leader).status().term;
    // Each follower releases the leader, but not at the same time.
    for follower in (1..=3).filter(|id| *id != leader) {
        cluster.network.mute(leader, follower);
        write_for(&cluster, leader, Duration::from_millis(800)).await;
        cluster.network.release_all();
        write_for(&cluster, leader, Duration::from_millis(400)).await;
    }
    assert_eq!(cluster.node(leader).status().term, term);
}

#[tokio::test(start_paused = true)]
async fn pause_of_all_members_causes_no_election() {
    let (cluster, leader) = pinged_cluster(3, Duration::from_millis(5)).await;
    let term = cluster.node(leader).status().term;
    advance(Duration::from_millis(700)).await;
    write_for(&cluster, leader, Duration::from_secs(1)).await;
    assert_eq!(cluster.node(leader).status().term, term);
}

#[tokio::test(start_paused = true)]
async fn forwarded_reads_do_not_wait_for_a_replaced_leader() {
    let (cluster, old) = pinged_cluster(3, Duration::ZERO).await;
    for id in (1..=3).filter(|id| *id != old) {
        cluster.network.mute(old, id);
    }
    let (follower, old, started) = (cluster.node(old % 3 + 1), old.try_into().unwrap(), Instant::now());
    let read = follower.read_index(old, DEADLINE).await;
    assert!(read.is_err(), "{read:?}");
    assert!(started.elapsed() < Timing::default().election_min, "{read:?}");
}
