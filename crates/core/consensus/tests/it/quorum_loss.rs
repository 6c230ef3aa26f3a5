//! A leader that loses its quorum but still reaches some of its followers.

use std::time::Duration;

use quorate_consensus::{Retention, Role};

use crate::cluster::{Cluster, eventually};

/// The leases of the leader and of the follower that it reaches, and two elections.
const REPLACED_WITHIN: Duration = Duration::from_secs(5);

#[tokio::test(start_paused = true)]
async fn majority_elects_a_leader_although_the_old_one_still_reaches_one_of_its_members() {
    let cluster = Cluster::of(5, Retention::default()).await;
    let leader = cluster.leader().await;
    cluster.write(leader, 1).await;
    let others: Vec<u64> = (1..=5).filter(|id| *id != leader).collect();
    // The first of the others stays connected to all but the last one, which is isolated.
    cluster.network.isolate(others[3]);
    for unreached in &others[1..3] {
        cluster.network.refuse(leader, *unreached);
        cluster.network.refuse(*unreached, leader);
    }
    let cut_at = tokio::time::Instant::now();
    let replaced = eventually("leader of the majority", || {
        let leads = |id: &u64| cluster.node(*id).status().role == Role::Leader;
        others[..3].iter().copied().find(leads)
    })
    .await;
    cluster.write(replaced, 2).await;
    let outage = cut_at.elapsed();
    assert!(outage <= REPLACED_WITHIN, "no write for {outage:?}");
}
