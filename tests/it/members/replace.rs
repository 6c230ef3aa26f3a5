//! A node replaces a lost member in one membership change.

use quorate_tests::{Cluster, Load, ProcessEnvironment, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, seed};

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

#[cfg(feature = "long")]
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

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn node_gives_up_replacing_a_running_member_also_after_its_restart() {
    replace_running_member(&ProcessEnvironment::default()).await;
}

async fn replace_running_member(environment: &ProcessEnvironment) {
    let mut cluster = Cluster::empty();
    let join = format!("--join={}", cluster.addresses(1).peer);
    for (number, flag) in [(1, "--bootstrap"), (2, join.as_str()), (3, join.as_str())] {
        let addresses = cluster.addresses(number);
        cluster
            .add_with(environment.clone(), addresses, &[flag.to_owned()])
            .wait_ready()
            .await;
    }
    let follower = cluster.followers().await[0].number();
    let leader = cluster.leader().await.number();
    let flags = [join_flag(&cluster, leader), format!("--replace={follower}")];
    cluster.add(&flags);
    let node = cluster.member(4);
    eventually(READY_WITHIN, "the node gives up", async || {
        ensure(node.log().contains("gave up"), node.log())
    })
    .await;
    assert_eq!(node.wait_for_exit().await, Some(2), "{}", node.log());
    // A supervisor restarts the node while the member is down.
    cluster.member(follower).kill();
    node.start();
    assert_eq!(node.wait_for_exit().await, Some(2), "{}", node.log());
    wait_for_members(&cluster, &[1, 2, 3]).await;
    // The operator confirms that the member is lost.
    std::fs::remove_file(node.data().join("REFUSED")).expect("the node has recorded the refusal");
    node.start();
    cluster.member(4).wait_ready().await;
    cluster.forget(follower);
    let ids: Vec<u64> = (1..=4).filter(|id| *id != follower).collect();
    wait_for_members(&cluster, &ids).await;
}

#[cfg(feature = "long")]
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
