//! A removed member learns that it was removed, and no other member assumes this of itself.

use quorate_tests::{
    Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration, report_figure, service,
};
use tokio::task::JoinSet;

/// What a member logs when a query about its own removal had no result.
const NO_RESULT: &str = "could not find out whether this member was removed";

/// The number of queries without a result after which a test continues.
const QUERIES: usize = 6;

const VERBOSE: &str = "log_level = \"info,quorate_registry=debug\"\n";

async fn wait_for_queries(cluster: &Cluster, number: u64) {
    eventually(SETTLED_WITHIN, "the member has sent several queries", async || {
        let queries = cluster.member(number).log().matches(NO_RESULT).count();
        ensure(queries >= QUERIES, queries)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn member_that_is_removed_while_it_is_down_learns_it_when_it_starts() {
    let cluster = Cluster::start(3).await;
    let removed = cluster.followers().await[0].number();
    cluster.member(removed).kill();
    cluster.run_ok(&["member", "remove", &removed.to_string()]).await;
    let late = cluster.member(removed);
    late.start();
    assert_eq!(late.wait_for_exit().await, Some(0), "{}", late.log());
    late.start();
    assert_eq!(late.wait_for_exit().await, Some(1), "{}", late.log());
    let log = late.log();
    assert!(
        log.contains(&format!(
            "member {} was removed from cluster",
            quorate_tests::label(removed)
        )),
        "{log}"
    );

    // Without its data, the node joins as a new member at the same address.
    std::fs::remove_dir_all(late.data()).unwrap();
    late.start();
    let joined = late.wait_ready().await;
    assert_eq!(joined.header.member_id.get(), 4);
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn removed_learner_exits() {
    let mut cluster = Cluster::start(1).await;
    let flags = [
        format!("--join={}", cluster.member(1).addresses().peer),
        "--learner".to_owned(),
    ];
    cluster
        .add(&flags)
        .wait_until("follows", READY_WITHIN, |response| response.value.ready)
        .await;
    cluster.run_ok(&["member", "remove", "2"]).await;
    assert_eq!(cluster.member(2).wait_for_exit().await, Some(0));
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn isolated_member_does_not_assume_that_it_was_removed() {
    let cluster = Cluster::start_with(3, VERBOSE).await;
    let isolated = cluster.followers().await[0];
    let others = || cluster.members().iter().filter(|it| it.number() != isolated.number());
    for member in others() {
        member.pause();
    }
    wait_for_queries(&cluster, isolated.number()).await;
    isolated
        .wait_until("is no longer ready", READY_WITHIN, |response| !response.value.ready)
        .await;
    for member in others() {
        member.resume();
    }
    isolated.wait_ready().await;
    let voters = cluster.client().list_members().await.unwrap().value.members;
    assert_eq!(voters.iter().filter(|member| member.voter).count(), 3);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn uncommitted_removal_does_not_stop_the_member() {
    let mut cluster = Cluster::start_with(3, VERBOSE).await;
    let leader = cluster.leader().await.number();
    let flags = [
        format!("--join={}", cluster.member(leader).addresses().peer),
        "--learner".to_owned(),
    ];
    cluster
        .add(&flags)
        .wait_until("follows", READY_WITHIN, |response| response.value.ready)
        .await;
    // The leader and the learner are isolated from the two members that form a quorum, and the leader begins a removal
    // that it cannot commit.
    let quorum = || {
        (1..=3)
            .filter(|number| *number != leader)
            .map(|number| cluster.member(number))
    };
    let before = cluster.member(leader).status().await.unwrap().value.last_log_index;
    for member in quorum() {
        member.pause_and_wait().await;
    }
    let client = cluster.member(leader).client().clone();
    let mut removing = JoinSet::new();
    removing.spawn(async move { client.remove_member(4.try_into().unwrap()).await });
    eventually(READY_WITHIN, "the removal is in the leader's log", async || {
        let now = cluster.member(leader).status().await.unwrap().value.last_log_index;
        ensure(now > before, now)
    })
    .await;
    let learner = cluster.member(4);
    wait_for_queries(&cluster, 4).await;
    learner
        .wait_until("is no longer ready", READY_WITHIN, |response| !response.value.ready)
        .await;
    assert!(!learner.log().contains("was removed from cluster"), "{}", learner.log());

    // Once the quorum is back, all members agree on the result.
    for member in quorum() {
        member.resume();
    }
    let _unknown = removing.join_next().await;
    let write = cluster.client();
    eventually(READY_WITHIN, "a write is acknowledged", async || {
        write.register(&service("s"), &id("i"), registration(parts(80))).await
    })
    .await;
    let listed = cluster.client().list_members().await.unwrap().value.members;
    let is_member = listed.iter().any(|member| member.id.get() == 4);
    report_figure(format_args!(
        "the interrupted removal was committed in the end: {}",
        !is_member
    ));
    if is_member {
        learner
            .wait_until("follows again", SETTLED_WITHIN, |response| response.value.ready)
            .await;
    } else {
        assert_eq!(learner.wait_for_exit().await, Some(0));
    }
}
