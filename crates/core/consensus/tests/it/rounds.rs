//! Concurrent writes share rounds, and rounds overlap if the network is slow.

use std::time::Duration;

use futures::future::join_all;
use quorate_consensus::{ProposeError, ProposedCommand, Retention};
use quorate_model::{LogIndex, MemberId};
use tokio::time::{Instant, interval};

use crate::cluster::{Cluster, DEADLINE, allocate};

/// Starts a write each millisecond, and returns the median latency.
async fn write_steadily(cluster: &Cluster, via: u64, count: u32) -> Duration {
    let writes = (0..count).map(async |number| {
        let mut due = interval(Duration::from_millis(1));
        for _ in 0..=number {
            due.tick().await;
        }
        let started = Instant::now();
        cluster.write(via, number.into()).await;
        started.elapsed()
    });
    let mut latencies = join_all(writes).await;
    latencies.sort();
    latencies[latencies.len() / 2]
}

#[tokio::test(start_paused = true)]
async fn writes_that_arrive_during_a_round_share_one_sync_and_one_message() {
    let cluster = Cluster::distant(3, Duration::from_millis(3)).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let counts = || {
        let syncs = cluster.node(leader).measurements().syncs.count;
        (syncs, cluster.network.chunks_sent(leader, follower))
    };
    cluster.converge().await;
    let before = counts();
    write_steadily(&cluster, leader, 120).await;
    let (syncs, messages) = (counts().0 - before.0, counts().1 - before.1);
    assert!(syncs <= 25, "{syncs} syncs for 20 round trips");
    // Also heartbeats, and the commit index after the last round.
    assert!(messages <= syncs + 6, "{messages} messages for {syncs} rounds");
    cluster.converge().await;
}

#[tokio::test(start_paused = true)]
async fn write_does_not_wait_for_the_round_trip_of_the_previous_round() {
    let round_trip = Duration::from_millis(100);
    let cluster = Cluster::distant(3, round_trip / 2).await;
    let leader = cluster.leader().await;
    cluster.converge().await;
    let latency = write_steadily(&cluster, leader, 300).await;
    assert!(latency < round_trip * 13 / 10, "{latency:?}");
}

#[tokio::test]
async fn other_tasks_run_while_a_long_round_is_applied() {
    let cluster = Cluster::of(1, Retention::default()).await;
    let node = cluster.node(1);
    let first = node.view().applied().get() + 1;
    let command = |nonce| ProposedCommand {
        bytes: allocate(nonce),
        trace: None,
    };
    // They share one sync, so that raft applies them in one call.
    let round = node.propose_all(MemberId::FIRST, (0..1_000).map(command).collect(), DEADLINE);
    let seen_first = async {
        node.wait_applied(LogIndex::new(first)).await.unwrap();
        node.view().applied().get()
    };
    let (_, seen_first) = tokio::join!(round, seen_first);
    assert!(
        seen_first < node.view().applied().get(),
        "the round was applied in one turn"
    );
}

#[tokio::test(start_paused = true)]
async fn forwarded_write_takes_one_message_to_the_leader() {
    let cluster = Cluster::of(3, Retention::default()).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    cluster.converge().await;
    cluster.write(follower, 0).await;
    let before = cluster.network.chunks_sent(follower, leader);
    for nonce in 1..=20 {
        cluster.write(follower, nonce).await;
    }
    let messages = cluster.network.chunks_sent(follower, leader) - before;
    assert!(messages < 30, "{messages} messages for 20 writes");
}

#[tokio::test(start_paused = true)]
async fn write_after_the_stream_to_the_leader_has_ended_can_be_retried() {
    let cluster = Cluster::of(3, Retention::default()).await;
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    cluster.converge().await;
    cluster.write(follower, 1).await;
    cluster.network.isolate(leader);
    let (node, old) = (cluster.node(follower), MemberId::try_from(leader).unwrap());
    node.wait_leader_matches(|current| current != Some(old)).await;
    let result = node.propose(old, allocate(2), DEADLINE).await;
    assert!(matches!(result, Err(ProposeError::NotLeader(None))), "{result:?}");
}
