//! Operators change the members and the leader while clients write: no acknowledged write is lost, and changes that
//! would cost the quorum are rejected.

use std::{fs, time::Duration};

use quorate_client::{MemberList, Role, TargetRole};
use quorate_model::MemberId;
use quorate_tests::{
    Cluster, Load, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration, report_figure, run, seed,
    service,
};
use tokio::{task::JoinSet, time::Instant};

/// Concurrent writers: enough that some write is always in flight during a change.
const WRITERS: usize = 4;

/// Acknowledged writes between two changes, so that each change happens under load.
const WARM_UP_WRITES: usize = 50;

/// Consecutive leader transfers.
const TRANSFERS: usize = 20;

/// The longest time without an acknowledged write during leader transfers. A transfer takes some milliseconds; the rest
/// is for busy machines.
const HANDOVER_GAP_MAX: Duration = Duration::from_secs(1);

async fn list(cluster: &Cluster) -> MemberList {
    let client = cluster.client();
    let listed = eventually(READY_WITHIN, "the members are listed", async || {
        client.list_members().await
    })
    .await;
    listed.value
}

/// Waits until exactly these members are voters.
async fn wait_for_voters(cluster: &Cluster, voters: &[u64]) {
    eventually(SETTLED_WITHIN, &format!("{voters:?} are the voters"), async || {
        let list = cluster
            .client()
            .list_members()
            .await
            .map_err(|error| error.to_string())?;
        let voting = list.value.members.iter().filter(|member| member.voter);
        let found: Vec<u64> = voting.map(|member| member.id.get()).collect();
        ensure(found == voters && !list.value.changing, format!("{list:?}"))
    })
    .await;
}

fn number(id: MemberId) -> String {
    id.get().to_string()
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn added_member_id_is_reserved_for_its_node() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    let addresses = cluster.addresses(4);
    let (peer, client) = (addresses.peer.to_string(), addresses.client.to_string());
    let add = ["member", "add", "--peer-address", &peer, "--client-address", &client];
    let added = cluster.run_ok(&add).await;
    assert!(added.contains("reserved member id 4"), "{added}");
    let again = cluster.run_ok(&add).await;
    assert!(
        again.contains("member id 4;"),
        "adding the same address again returns the same member: {again}"
    );
    assert_eq!(list(&cluster).await.members.len(), 4);
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // The node does not know that it was added.
    let joined = cluster.join(&[2]).wait_ready().await;
    assert_eq!(joined.header.member_id.get(), 4);
    let waited = [add.as_slice(), &["--wait"]].concat();
    let refused = cluster.run(&waited).await.exited_with(1);
    refused.assert_stderr_line(&["belongs to member 4"]);

    // Without its data, the node is no longer member 4.
    let fourth = cluster.member(4);
    fourth.kill();
    fs::remove_dir_all(fourth.data()).unwrap();
    fourth.start();
    assert_eq!(fourth.wait_for_exit().await, Some(1), "{}", fourth.log());
    assert!(fourth.log().contains("belongs to member 4"), "{}", fourth.log());
    cluster.forget(4);
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn adding_a_member_with_wait_returns_once_it_votes() {
    let mut cluster = Cluster::start(1).await;
    let addresses = cluster.addresses(2);
    let (peer, client) = (addresses.peer.to_string(), addresses.client.to_string());
    let flags = [format!("--join={}", cluster.member(1).addresses().peer)];
    cluster.add(&flags);
    let endpoints = format!("--endpoints={}", cluster.member(1).addresses().client);
    // The node may join before or after it is added.
    let add = ["member", "add", "--peer-address", &peer, "--client-address", &client];
    let finished = run(add.iter().copied().chain(["--wait", "-o", "json", &endpoints])).await;
    if finished.code() == Some(0) {
        assert!(finished.stdout.contains("\"memberId\": 2"), "{finished:#?}");
        finished.assert_stderr_line(&["member 2", "has joined and caught up"]);
    } else {
        finished.exited_with(1).assert_stderr_line(&["belongs to member 2"]);
    }
    wait_for_voters(&cluster, &[1, 2]).await;
}

#[tokio::test]
async fn adding_a_member_with_wait_times_out_if_its_node_does_not_join() {
    let cluster = Cluster::start(1).await;
    let addresses = cluster.addresses(2);
    let (peer, client) = (addresses.peer.to_string(), addresses.client.to_string());
    let add = ["member", "add", "--peer-address", &peer, "--client-address", &client];
    let wait = ["--learner", "--wait", "--wait-timeout", "1s"];
    let finished = cluster.run(&[&add[..], &wait[..]].concat()).await.exited_with(4);
    finished.assert_stderr_line(&["member 2", "not joined", "--wait-timeout"]);
    assert!(finished.stdout.contains("reserved member id 2"), "{finished:#?}");
    // A member that never joined can be removed, and its id is not used again.
    cluster.run_ok(&["member", "remove", "2"]).await;
    cluster.run(&["member", "remove", "2"]).await.exited_with(3);
    let added = cluster.run_ok(&add).await;
    assert!(added.contains("reserved member id 3"), "{added}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn leader_is_removed_under_load_and_its_process_exits() {
    let mut cluster = Cluster::start(4).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let leader = cluster.leader().await.number();
    let removed = cluster.run_ok(&["member", "remove", &leader.to_string()]).await;
    assert!(removed.starts_with("removed"), "{removed}");
    assert_eq!(cluster.member(leader).wait_for_exit().await, Some(0));
    let log = cluster.member(leader).log();
    assert!(
        log.contains(&format!(
            "member {} was removed from cluster",
            quorate_tests::label(leader)
        )),
        "{log}"
    );
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // Its data directory cannot be used any more.
    cluster.member(leader).start();
    assert_eq!(cluster.member(leader).wait_for_exit().await, Some(1));
    let log = cluster.member(leader).log();
    assert!(log.lines().last().unwrap_or_default().contains("wipe"), "{log}");
    cluster.forget(leader);
    let others: Vec<u64> = (1..=4).filter(|number| *number != leader).collect();
    wait_for_voters(&cluster, &others).await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
    cluster
        .run(&["member", "remove", &leader.to_string()])
        .await
        .exited_with(3);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn demoted_member_stays_a_learner_until_it_is_promoted() {
    let cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    for victim in [cluster.followers().await[0], cluster.leader().await] {
        let others: Vec<u64> = (1..=3).filter(|number| *number != victim.number()).collect();
        cluster.run_ok(&["member", "demote", &number(victim.id())]).await;
        wait_for_voters(&cluster, &others).await;
        load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
        let members = list(&cluster).await.members;
        let demoted = members.iter().find(|member| member.id == victim.id()).unwrap();
        assert_eq!((demoted.voter, demoted.calling), (false, TargetRole::Learner));
        victim
            .wait_until("follows as a learner", READY_WITHIN, |response| {
                response.value.ready && response.value.role == Role::Learner
            })
            .await;
        cluster
            .run_ok(&["member", "promote", "--wait", &number(victim.id())])
            .await;
        wait_for_voters(&cluster, &[1, 2, 3]).await;
    }
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn leadership_is_transferred_20_times_under_load() {
    let cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let client = cluster.client();
    let started = Instant::now();
    for turn in 0..TRANSFERS {
        let from = cluster.leader().await.id();
        let to = (1..=3).map(|id| MemberId::try_from(id).unwrap()).find(|id| *id != from);
        // Every other transfer lets the leader choose its successor.
        let to = to.filter(|_| turn % 2 == 0);
        let response = client.transfer_leader(to).await.unwrap();
        assert_ne!(response.value.leader_id, from);
        assert!(to.is_none_or(|to| to == response.value.leader_id), "{response:?}");
        load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    }
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
    let pause = history.longest_gap(started);
    let (_, not_done, unknown) = history.counts();
    report_figure(format_args!(
        "longest pause between acknowledged writes {pause:?} in {TRANSFERS} transfers; {not_done} not done, {unknown} unknown"
    ));
    assert!(pause < HANDOVER_GAP_MAX, "{pause:?}");
    assert_eq!(unknown, 0, "a transfer leaves no write with an unknown outcome");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn change_that_would_cost_the_quorum_is_rejected_with_reason_and_solution() {
    let mut cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let followers = cluster.followers().await;
    let (dead, alive) = (followers[0].number(), followers[1].number());
    cluster.member(dead).kill();
    eventually(READY_WITHIN, "the leader reports the silence", async || {
        let members = list(&cluster).await.members;
        let silent = members.iter().find(|member| member.id.get() == dead);
        let silence = silent.and_then(|member| member.last_heard_ms);
        ensure(silence.is_none_or(|ms| ms > 2_500), format!("{members:?}"))
    })
    .await;

    let (dead_id, alive_id) = (dead.to_string(), alive.to_string());
    let is_silent = format!("member {} has been silent", quorate_tests::label(dead));
    for verb in ["remove", "demote"] {
        let refused = cluster.run(&["member", verb, &alive_id]).await.exited_with(1);
        refused.assert_stderr_line(&["2 of 2 voters are needed", &is_silent, "remove it first"]);
    }
    let refused = cluster.run(&["transfer-leader", "--to", &dead_id]).await.exited_with(1);
    refused.assert_stderr_line(&[&is_silent]);
    cluster.run(&["transfer-leader", "--to", "99"]).await.exited_with(3);
    cluster.run(&["member", "promote", "99"]).await.exited_with(3);

    // Follow the advice.
    cluster.run_ok(&["member", "remove", &dead_id]).await;
    cluster.forget(dead);
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    cluster.run_ok(&["member", "remove", &alive_id]).await;
    assert_eq!(cluster.member(alive).wait_for_exit().await, Some(0));
    cluster.forget(alive);
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let last = cluster.leader().await.number().to_string();
    let refused = cluster.run(&["member", "remove", &last]).await.exited_with(1);
    refused.assert_stderr_line(&["the last voter"]);
    cluster
        .run(&["transfer-leader"])
        .await
        .exited_with(1)
        .assert_stderr_line(&["no other voter"]);
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn membership_does_not_change_without_a_quorum() {
    let cluster = Cluster::start(2).await;
    let follower = cluster.followers().await[0];
    follower.kill();
    let leader = cluster.leader().await.number();
    let endpoints = format!("--endpoints={}", cluster.member(leader).addresses().client);
    let remove = [
        "member",
        "remove",
        &number(follower.id()),
        "--timeout",
        "4s",
        &endpoints,
    ];
    let finished = run(remove).await;
    // The command may wait for as long as its request.
    assert!(matches!(finished.code(), Some(4 | 5)), "{finished:#?}");
    follower.start();
    wait_for_voters(&cluster, &[1, 2]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn change_that_its_leader_could_not_finish_is_finished_by_the_next() {
    let mut cluster = Cluster::start(3).await;
    let through = cluster.member(1).addresses().peer;
    cluster.add(&[format!("--join={through}"), "--learner".to_owned()]);
    let learner = cluster.member(4);
    learner
        .wait_until("follows", READY_WITHIN, |response| response.value.ready)
        .await;
    write(&cluster, "before").await;

    // The old voters store the first entry of a replacement, which cannot commit while two of the new ones are paused.
    let leader = cluster.leader().await;
    let mut followers = cluster.members()[..3].iter().filter(|it| it.id() != leader.id());
    let old = followers.next().unwrap();
    let staying = followers.next().unwrap();
    staying.pause_and_wait().await;
    learner.pause_and_wait().await;
    let client = leader.client().clone();
    let old_id = old.id();
    let new_id = learner.id();
    let mut replacing = JoinSet::new();
    replacing.spawn(async move { client.replace_member(old_id, new_id).await });
    old.wait_until("has the first entry", READY_WITHIN, |response| {
        response.value.members.iter().all(|member| member.voter)
    })
    .await;
    leader.kill();
    replacing.abort_all();
    staying.resume();
    learner.resume();

    let mut voters = vec![1, 2, 3, 4];
    voters.retain(|id| *id != old_id.get());
    wait_for_voters(&cluster, &voters).await;
    old.kill();
    write(&cluster, "after").await;
    leader.start();
    leader.wait_ready().await;
    cluster.forget(old_id.get());
    cluster.converge(SETTLED_WITHIN).await;
}

async fn write(cluster: &Cluster, name: &str) {
    let client = cluster.client();
    eventually(READY_WITHIN, "a write is acknowledged", async || {
        client.register(&service("s"), &id(name), registration(parts(80))).await
    })
    .await;
}
