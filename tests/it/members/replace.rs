//! A node replaces a lost member in one membership change, at the same address or another one.

use quorate_tests::{Cluster, Load, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, seed};

/// Concurrent writers: enough that some write is always in flight during a change.
const WRITERS: usize = 4;

/// Acknowledged writes between two changes, so that each change happens under load.
const WARM_UP_WRITES: usize = 50;

pub(crate) async fn wait_for_members(cluster: &Cluster, ids: &[u64]) {
    eventually(SETTLED_WITHIN, &format!("{ids:?} are members and vote"), async || {
        let list = cluster
            .client()
            .list_members()
            .await
            .map_err(|error| error.to_string())?;
        let members = &list.value.members;
        let found: Vec<u64> = members.iter().map(|member| member.id.get()).collect();
        let all_vote = members.iter().all(|member| member.voter);
        ensure(found == ids && all_vote && !list.value.changing, format!("{list:?}"))
    })
    .await;
}

/// Kills a follower, and returns its number.
async fn kill_follower(cluster: &Cluster) -> u64 {
    let follower = cluster.followers().await[0];
    follower.kill();
    follower.number()
}

fn join_flag(cluster: &Cluster, through: u64) -> String {
    format!("--join={}", cluster.member(through).addresses().peer)
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn node_replaces_a_dead_member_at_its_address() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let dead = kill_follower(&cluster).await;
    let leader = cluster.leader().await.number();
    let flags = [join_flag(&cluster, leader), format!("--replace={dead}")];
    let addresses = cluster.addresses(dead);
    let joined = cluster.add_at(addresses, &flags).wait_ready().await;
    assert_eq!(joined.header.member_id.get(), 4);
    cluster.forget(dead);
    let ids: Vec<u64> = (1..=4).filter(|id| *id != dead).collect();
    wait_for_members(&cluster, &ids).await;
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    // The flags are the same, and a node with data ignores them.
    let fourth = cluster.member(4);
    fourth.terminate().await;
    fourth.start();
    fourth.wait_ready().await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn node_replaces_a_dead_member_at_another_address() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let dead = kill_follower(&cluster).await;
    let leader = cluster.leader().await.number();
    let flags = [join_flag(&cluster, leader), format!("--replace={dead}")];
    cluster.add(&flags).wait_ready().await;
    let ids: Vec<u64> = (1..=4).filter(|id| *id != dead).collect();
    wait_for_members(&cluster, &ids).await;
    // The replaced member restarts, and learns that it was removed.
    let late = cluster.member(dead);
    late.start();
    assert_eq!(late.wait_for_exit().await, Some(0), "{}", late.log());
    assert!(late.log().contains("was removed from cluster"), "{}", late.log());
    cluster.forget(dead);
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn responding_member_cannot_be_replaced() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.followers().await[0].number();
    let leader = cluster.leader().await.number();
    let flags = [join_flag(&cluster, leader), format!("--replace={follower}")];
    cluster.add(&flags);
    eventually(READY_WITHIN, "the node logs why it waits", async || {
        let log = cluster.member(4).log();
        let reason = format!("member {} has been silent for", quorate_tests::label(follower));
        ensure(
            log.contains(&reason) && log.contains("too short for a replacement"),
            log,
        )
    })
    .await;
    wait_for_members(&cluster, &[1, 2, 3]).await;
    // The replacement succeeds once the member is dead.
    cluster.member(follower).kill();
    cluster.member(4).wait_ready().await;
    cluster.forget(follower);
    let ids: Vec<u64> = (1..=4).filter(|id| *id != follower).collect();
    wait_for_members(&cluster, &ids).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn operator_replaces_a_dead_member_and_the_leader_by_members_that_have_joined() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    // Replace a dead member by a voter.
    let dead = kill_follower(&cluster).await;
    let leader = cluster.leader().await.number();
    cluster.join(&[leader]).wait_ready().await;
    cluster
        .run_ok(&["member", "replace", "--wait", &dead.to_string(), "4"])
        .await;
    cluster.forget(dead);
    let ids: Vec<u64> = (1..=4).filter(|id| *id != dead).collect();
    wait_for_members(&cluster, &ids).await;
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // Replace the leader by a learner.
    let leader = cluster.leader().await.number();
    let flags = [join_flag(&cluster, leader), "--learner".to_owned()];
    cluster.add(&flags);
    cluster
        .run_ok(&["member", "replace", "--wait", &leader.to_string(), "5"])
        .await;
    assert_eq!(cluster.member(leader).wait_for_exit().await, Some(0));
    cluster.forget(leader);
    let ids: Vec<u64> = ids.into_iter().chain([5]).filter(|id| *id != leader).collect();
    wait_for_members(&cluster, &ids).await;
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
async fn member_that_has_not_joined_cannot_replace_another() {
    let cluster = Cluster::start(3).await;
    let addresses = cluster.addresses(4);
    let (peer, client) = (addresses.peer.to_string(), addresses.client.to_string());
    let add = ["member", "add", "--peer-address", &peer, "--client-address", &client];
    cluster.run_ok(&add).await;
    let refused = cluster.run(&["member", "replace", "3", "4"]).await.exited_with(1);
    refused.assert_stderr_line(&["member 4 has never responded"]);
    cluster.run(&["member", "replace", "3", "99"]).await.exited_with(3);
    cluster.run(&["member", "replace", "3", "3"]).await.exited_with(1);
}
