//! Members with broken links or slow disks, in simulated time.

use std::time::Duration;

use quorate_consensus::{ProblemKind, ProposeError, Role};
use tokio::time::{Instant, timeout};

use crate::{
    cluster::{Cluster, DEADLINE, allocate, eventually},
    leader_failover::{pinged_cluster, write_for},
};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster that member 1 leads.
async fn start(size: u64) -> Cluster {
    let (cluster, leader) = pinged_cluster(size, Duration::from_millis(1)).await;
    assert_eq!(leader, 1);
    cluster
}

/// Waits until another member than `old` has committed an entry as the leader.
async fn successor_of(cluster: &Cluster, old: u64, within: Duration) -> u64 {
    let started = Instant::now();
    let leads = |id: &u64| *id != old && cluster.node(*id).own_leadership().is_some();
    let new = eventually("successor", || cluster.nodes.keys().copied().find(leads)).await;
    assert!(started.elapsed() <= within, "a successor after {:?}", started.elapsed());
    new
}

fn problems(cluster: &Cluster, at: u64) -> Vec<(ProblemKind, Option<u64>)> {
    let problems = cluster.node(at).monitoring().problems().into_iter();
    problems
        .map(|problem| (problem.kind, problem.member.map(quorate_model::MemberId::get)))
        .collect()
}

fn cut(cluster: &Cluster, one: u64, other: u64) {
    cluster.network.mute(one, other);
    cluster.network.mute(other, one);
}

#[tokio::test(start_paused = true)]
async fn leader_behind_a_firewall_hands_over_and_all_members_name_it() {
    let cluster = start(3).await;
    for follower in 2..=3 {
        cluster.network.hold(follower, 1, follower);
    }
    let new = successor_of(&cluster, 1, 4 * SECOND).await;
    write_for(&cluster, new, SECOND).await;
    assert_eq!(cluster.node(1).status().role, Role::Follower);
    for id in 1..=3 {
        assert_eq!(problems(&cluster, id), [(ProblemKind::NoConnections, Some(1))]);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_an_operator_has_chosen_stays_until_it_gets_worse() {
    let cluster = start(3).await;
    cut(&cluster, 1, 2);
    assert_eq!(successor_of(&cluster, 1, 10 * SECOND).await, 3);
    let chosen = 1.try_into().unwrap();
    cluster.node(3).succession().note_chosen_leader(chosen);
    assert_eq!(
        cluster.node(3).succession().transfer_leadership(chosen, DEADLINE).await,
        Some(chosen)
    );
    write_for(&cluster, 1, 12 * SECOND).await;
    assert_eq!(cluster.node(1).status().role, Role::Leader);
    assert!(cluster.node(2).monitoring().is_isolated());
    cluster.network.hold(3, 1, 3);
    successor_of(&cluster, 1, 5 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn slow_disks_delay_writes_but_no_reads_and_cause_no_election() {
    let cluster = start(3).await;
    let term = cluster.node(1).status().term;
    for node in cluster.nodes.values() {
        node.disk.set_sync_time(5 * SECOND);
    }
    for nonce in 2..5 {
        let started = Instant::now();
        let reading = async {
            eventually("running sync", || (started.elapsed() > 2 * SECOND).then_some(())).await;
            timeout(SECOND / 10, cluster.read_index(1))
                .await
                .expect("a read waits for no sync");
        };
        tokio::join!(cluster.write(2, nonce), reading);
        assert!(started.elapsed() >= 4 * SECOND, "a heartbeat has acknowledged an entry");
    }
    assert_eq!(cluster.node(1).status().term, term);
    for node in cluster.nodes.values() {
        node.disk.set_sync_time(Duration::ZERO);
    }
    assert_eq!(
        problems(&cluster, 2),
        [1, 2, 3].map(|id| (ProblemKind::SlowDisk, Some(id)))
    );
    eventually("recovery of idle disks", || {
        problems(&cluster, 2).is_empty().then_some(())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn follower_with_a_hanging_disk_does_not_count_as_responsive() {
    let cluster = start(3).await;
    cluster.nodes[&2].disk.set_sync_time(DEADLINE);
    write_for(&cluster, 1, 2 * SECOND).await;
    let (leader, members) = (cluster.node(1), cluster.node(1).status().members);
    assert!(!leader.succession().is_responsive(&members[1]) && leader.succession().is_responsive(&members[2]));
    assert_eq!(problems(&cluster, 3), [(ProblemKind::SlowDisk, Some(2))]);
}

#[tokio::test(start_paused = true)]
async fn transfer_during_slow_syncs_takes_one_election() {
    let cluster = start(3).await;
    let ([own, target], term) = ([1, 2].map(|id| id.try_into().unwrap()), cluster.node(1).status().term);
    for node in cluster.nodes.values() {
        node.disk.set_sync_time(2 * SECOND);
    }
    cluster.node(1).propose(own, allocate(7), SECOND / 2).await.unwrap_err();
    assert_eq!(
        cluster.node(1).succession().transfer_leadership(target, DEADLINE).await,
        Some(target)
    );
    cluster.write(2, 8).await;
    assert_eq!(cluster.node(2).status().term.get(), term.get() + 1);
}

#[tokio::test(start_paused = true)]
async fn voters_with_slow_disks_elect_a_leader_within_ten_syncs() {
    for (size, slow, sync) in [(3, 2..=2, 1), (3, 3..=3, 1), (3, 2..=3, 3), (5, 2..=5, 2)] {
        let mut cluster = start(size).await;
        for id in slow {
            cluster.nodes[&id].disk.set_sync_time(sync * SECOND);
        }
        cluster.kill(1).await;
        successor_of(&cluster, 1, 10 * sync * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_accepts_no_new_connections_hands_over_unless_no_member_does() {
    let cluster = start(3).await;
    let term = cluster.node(1).status().term;
    cluster.network.block_new_connections(&[1, 2, 3]);
    write_for(&cluster, 1, 15 * SECOND).await;
    assert_eq!(cluster.node(1).status().term, term);
    assert!(!cluster.node(2).monitoring().is_isolated() && !problems(&cluster, 2).is_empty());
    cluster.network.block_new_connections(&[1]);
    successor_of(&cluster, 1, 10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn replaced_leader_refuses_writes_while_its_disk_hangs() {
    let cluster = start(3).await;
    cluster.nodes[&1].disk.set_sync_time(DEADLINE);
    write_for(&cluster, 1, SECOND).await;
    cluster.node(1).succession().step_down(SECOND).await;
    let new = successor_of(&cluster, 1, SECOND).await;
    write_for(&cluster, new, SECOND).await;
    let old = cluster.node(1);
    let refused = old.propose(1.try_into().unwrap(), allocate(7), SECOND).await;
    assert!(matches!(refused, Err(ProposeError::NotLeader(None))), "{refused:?}");
    assert_eq!(
        (old.status().role, old.monitoring().is_isolated()),
        (Role::Follower, true)
    );
}

#[tokio::test(start_paused = true)]
async fn follower_knows_whether_the_leader_responds_without_calls_of_raft() {
    let cluster = start(3).await;
    let responds = || cluster.node(2).membership().leader_responds();
    assert!(responds());

    cluster.network.refuse(2, 1);
    eventually("silence of the leader", || (!responds()).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn leader_whose_transfer_has_failed_can_be_elected_again() {
    let cluster = start(3).await;
    let [own, target] = [1, 3].map(|id| id.try_into().unwrap());
    // Neither of the other members can request votes.
    cluster.network.isolate(3);
    cluster.network.refuse(2, 1);
    let term = cluster.node(1).status().term;
    assert_eq!(
        cluster.node(1).succession().transfer_leadership(target, DEADLINE).await,
        Some(own)
    );
    assert!(cluster.node(1).status().term > term);
    eventually("later leadership", || cluster.node(1).own_leadership()).await;
    cluster.node(1).propose(own, allocate(7), DEADLINE).await.unwrap();
}
