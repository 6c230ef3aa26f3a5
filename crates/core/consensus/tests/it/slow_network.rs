//! Clusters with long round trips and default settings.

use std::time::Duration;

use quorate_consensus::Role;

use crate::cluster::{Cluster, DEADLINE, eventually};

/// A round trip of 300 ms.
const LATENCY: Duration = Duration::from_millis(150);

#[tokio::test(start_paused = true)]
async fn cluster_works_with_round_trips_of_300_ms() {
    let cluster = Cluster::distant(3, LATENCY).await;
    let leader = cluster.leader().await;
    let term = cluster.node(leader).status().term;
    for nonce in 1..=30 {
        let via = u64::try_from(nonce % 3 + 1).unwrap();
        cluster.write(via, nonce).await;
        cluster.read_index(via).await;
    }
    assert_eq!(cluster.node(leader).status().term, term, "the leader was replaced");

    cluster.node(leader).succession().step_down(DEADLINE).await;
    let second = cluster.leader().await;
    assert_ne!(second, leader, "leadership was not transferred");

    cluster.network.isolate(second);
    let third = eventually("new leader", || {
        let leads = |id: &u64| *id != second && cluster.node(*id).status().role == Role::Leader;
        (1..=3).find(leads)
    })
    .await;
    cluster.write(third, 100).await;
}
