//! How nodes join a cluster.

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};

#[tokio::test]
#[ignore = "long: processes"]
async fn members_join_in_order_and_are_promoted() {
    let cluster = Cluster::start(3).await;
    let response = cluster.leader().await.status().await.unwrap();
    let members = &response.value.members;
    assert_eq!(
        members.iter().map(|member| member.id.get()).collect::<Vec<_>>(),
        [1, 2, 3]
    );
    for (member, started) in members.iter().zip(cluster.members()) {
        assert!(member.voter, "{member:?}");
        assert_eq!(member.peer_address.to_string(), started.addresses().peer.to_string());
        assert_eq!(
            member.client_address.to_string(),
            started.addresses().client.to_string()
        );
        assert!(
            member.matched_index.is_some(),
            "the leader reports the replication progress of {}",
            member.id
        );
    }
    for member in cluster.members() {
        let own = member.status().await.unwrap();
        assert_eq!(own.header.member_id, member.id());
        assert_eq!(own.header.cluster_id, response.header.cluster_id);
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn node_that_is_killed_while_it_joins_keeps_its_id() {
    let mut cluster = Cluster::start(1).await;
    cluster.join(&[1]);
    // Restart it at different moments of the join, before and after it has an id.
    for _ in 0..10 {
        let joiner = cluster.member(2);
        joiner.restart();
        let log = joiner.log().len();
        eventually(READY_WITHIN, "the node has started", async || {
            ensure(cluster.member(2).log().len() > log, "nothing in its log")
        })
        .await;
    }
    cluster.member(2).restart();
    cluster.member(2).wait_ready().await;
    let third = cluster.join(&[1, 2]).wait_ready().await;
    let ids: Vec<u64> = third.value.members.iter().map(|member| member.id.get()).collect();
    assert_eq!(ids, [1, 2, 3], "interrupted joins use up no ids");
}
