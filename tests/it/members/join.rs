//! How nodes join a cluster, and when they are rejected.

use std::fs;

use quorate_client::Role;
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, id, parts, registration, service};

#[tokio::test]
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
async fn node_joins_through_a_follower() {
    let mut cluster = Cluster::start(2).await;
    let follower = cluster.followers().await[0].number();
    let joined = cluster.join(&[follower]).wait_ready().await;
    assert_eq!(joined.header.member_id.get(), 3);
}

#[tokio::test]
async fn node_waits_for_the_cluster_that_it_is_to_join() {
    let mut cluster = Cluster::empty();
    // The cluster does not exist yet: the node that bootstraps it will have the next number.
    let first = cluster.addresses(2);
    cluster.add(&[format!("--join={}", first.peer)]);
    eventually(READY_WITHIN, "the node logs that it waits", async || {
        let log = cluster.member(1).log();
        ensure(log.contains(&first.peer.to_string()), log)
    })
    .await;
    cluster.bootstrap().wait_ready().await;
    let joined = cluster.member(1).wait_ready().await;
    assert_eq!(joined.header.member_id.get(), 2);
}

#[tokio::test]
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

#[tokio::test]
async fn restarted_member_keeps_its_identity_and_ignores_the_flags_for_joining() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    client
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await
        .unwrap();
    let before = client.status().await.unwrap().header.cluster_id;
    for member in cluster.members() {
        // With the same flags: --bootstrap for the first, --join for the others.
        member.terminate().await;
        member.start();
        let response = member.wait_ready().await;
        assert_eq!(
            (response.header.member_id, response.header.cluster_id),
            (member.id(), before)
        );
        assert_eq!(response.value.members.len(), 3);
        assert!(
            member.log().contains("ignore"),
            "the log reports that the flags are ignored: {}",
            member.log()
        );
    }
    cluster.converge(READY_WITHIN).await;
    let services = client
        .with_consistency(quorate_model::Consistency::Linearizable)
        .list_services()
        .await
        .unwrap();
    assert_eq!(services.value.len(), 1);
}

#[tokio::test]
async fn learner_follows_without_a_vote() {
    let mut cluster = Cluster::start(1).await;
    let flags = [
        format!("--join={}", cluster.member(1).addresses().peer),
        "--learner".to_owned(),
    ];
    let learner = cluster.add(&flags);
    let response = learner
        .wait_until("follows as a learner", READY_WITHIN, |response| {
            response.value.ready && response.value.role == Role::Learner
        })
        .await;
    assert!(
        response
            .value
            .members
            .iter()
            .all(|member| member.voter == (member.id.get() == 1))
    );
    // A learner forwards writes.
    learner
        .client()
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await
        .unwrap();
    cluster.converge(READY_WITHIN).await;
}

#[tokio::test]
async fn wiped_node_is_rejected_at_the_address_of_a_voter() {
    let mut cluster = Cluster::start(3).await;
    let wiped = cluster.member(3);
    wiped.kill();
    fs::remove_dir_all(wiped.data()).unwrap();
    wiped.start();
    eventually(READY_WITHIN, "the wiped node is rejected", async || {
        let log = wiped.log();
        let peer = wiped.addresses().peer.to_string();
        let refused = log
            .lines()
            .any(|line| line.contains(&peer) && line.contains("member 3"));
        ensure(refused, log)
    })
    .await;
    let members = cluster.leader().await.status().await.unwrap().value.members;
    assert_eq!(members.len(), 3, "{members:?}");
    // The other two members continue, and let new nodes join.
    cluster
        .client()
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await
        .unwrap();
    let fourth = cluster.join(&[1]).wait_ready().await;
    assert!(fourth.header.member_id.get() > 3, "ids are not reused");
}

#[tokio::test]
async fn bootstrapping_node_joins_the_cluster_of_a_named_peer() {
    let mut cluster = Cluster::start(2).await;
    let peers = format!("--peers={}", cluster.addresses(2).peer);
    let joined = cluster.add(&["--bootstrap".to_owned(), peers]).wait_ready().await;
    let first = cluster.member(1).status().await.unwrap();
    assert_eq!(joined.header.cluster_id, first.header.cluster_id);
}
