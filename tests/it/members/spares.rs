//! Spares replace silent voters without an operator.

mod progress;
mod restarts;
mod settings;
mod zones;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::keys::LockOptions;
use quorate_model::{NamespaceName, Renewal};
use quorate_tests::{
    Cluster, KeyClients, LeaseHolders, Load, Member, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, seed,
};
use serde_json::Value;
use tokio::time::Instant;

/// `replace_after` of the tests that wait for replacements.
const SHORT_DELAY: Duration = Duration::from_secs(3);

/// Time until the leader counts a member as silent, with a margin.
const DETECTION_TIME: Duration = Duration::from_secs(3);

const TTL: Duration = Duration::from_secs(10);

fn configuration(replace_after: Duration) -> String {
    let seconds = replace_after.as_secs();
    format!("replace_after = \"{seconds}s\"\nsnapshot_every_entries = 200\nlog_keep_entries = 100\n")
}

fn join_flags(cluster: &Cluster, flags: &[&str]) -> Vec<String> {
    let join = format!("--join={}", cluster.addresses(1).peer);
    flags.iter().copied().map(str::to_owned).chain([join]).collect()
}

/// Adds a member, and waits until it is ready.
async fn join(cluster: &mut Cluster, flags: &[&str]) {
    let flags = join_flags(cluster, flags);
    let member = cluster.add(&flags);
    member.wait_until("is ready", READY_WITHIN, |it| it.value.ready).await;
}

/// Starts the voters 1 to 3, and the spares 4 and 5.
async fn start(replace_after: Duration) -> Cluster {
    let mut cluster = Cluster::start_with(3, &configuration(replace_after)).await;
    join(&mut cluster, &["--spare"]).await;
    join(&mut cluster, &["--spare"]).await;
    cluster
}

/// Repeats a command until its JSON satisfies `condition`.
async fn wait_for_json(cluster: &Cluster, command: &[&str], what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let arguments = [command, &["--output=json"]].concat();
    eventually(SETTLED_WITHIN, what, async || {
        let finished = cluster.run(&arguments).await;
        let printed: Value = serde_json::from_str(&finished.stdout).map_err(|_| format!("{finished:?}"))?;
        ensure(condition(&printed), printed.to_string()).map(|()| printed)
    })
    .await
}

/// Waits until no change is in progress and the voters satisfy `condition`, and returns them.
async fn wait_for_voters(cluster: &Cluster, what: &str, condition: impl Fn(&[u64]) -> bool) -> Vec<u64> {
    let client = cluster.client();
    eventually(SETTLED_WITHIN, what, async || {
        let list = client.list_members().await.map_err(|error| error.to_string())?.value;
        let voters = list.members.iter().filter(|member| member.voter);
        let voters: Vec<u64> = voters.map(|member| member.id.get()).collect();
        ensure(!list.changing && condition(&voters), format!("{list:?}")).map(|()| voters)
    })
    .await
}

/// Asserts that the voters stay the same for `time`.
async fn assert_voters_stay(cluster: &Cluster, expected: &[u64], time: Duration) {
    let until = Instant::now() + time;
    wait_for_voters(cluster, "the observation ends", |voters| {
        assert_eq!(voters, expected, "the voters have changed");
        Instant::now() >= until
    })
    .await;
}

async fn wait_for_spares(cluster: &Cluster, expected: &[u64]) {
    let what = format!("the spares are {expected:?}");
    wait_for_json(cluster, &["member", "list"], &what, |list| {
        let members = list["members"].as_array().into_iter().flatten();
        let spares = members.filter(|member| member["spare"] == true && member["voter"] == false);
        spares.filter_map(|it| it["id"].as_u64()).eq(expected.iter().copied())
    })
    .await;
}

/// Number of exchanges that all leaders have logged. Their counters would not survive restarts.
fn exchanges(cluster: &Cluster) -> usize {
    let logs: String = cluster.members().iter().map(Member::log).collect();
    logs.matches("replaced a silent voter by a spare").count() + logs.matches("exchanged a voter for a spare").count()
}

/// Kills the leader, a follower and the leader, so that only the two spares remain.
async fn kill_first_voters(cluster: &mut Cluster, load: &Load) {
    let mut voters = Vec::new();
    for (victim, leader) in [(1_u64, "1"), (2, "3"), (3, "3")] {
        if cluster.leader().await.number().to_string() != leader {
            cluster.run_ok(&["transfer-leader", "--to", leader]).await;
        }
        load.wait_for_acknowledged(50, SETTLED_WITHIN).await;
        cluster.member(victim).kill();
        cluster.forget(victim);
        load.wait_for_acknowledged(20, SETTLED_WITHIN).await;
        if victim < 3 {
            voters = wait_for_voters(cluster, "a spare takes the vote", |it| !it.contains(&victim)).await;
            assert_eq!(voters.len(), 3, "{voters:?}");
        }
    }
    assert_eq!(voters, [3, 4, 5]);
    // The remaining spares are dead. A lease whose renewals were lost would lapse in this time.
    assert_voters_stay(cluster, &voters, TTL + DETECTION_TIME).await;
    load.wait_for_acknowledged(50, SETTLED_WITHIN).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: clusters"]
async fn writes_leases_and_locks_survive_the_death_of_all_three_voters_in_turn() {
    let mut cluster = start(SHORT_DELAY).await;
    let holders = LeaseHolders::start(&cluster, "held", 10, TTL).await;
    let keys = cluster.client().keys(NamespaceName::default());
    let options = LockOptions::default().ttl(TTL.try_into().unwrap());
    let lock = keys.lock("kept".parse().unwrap(), options).await.unwrap();
    let load = Load::start(&cluster, 1, seed());
    let (contenders, stop) = (KeyClients::default(), Arc::new(AtomicBool::new(false)));
    let clients = vec![cluster.client(), cluster.client()];
    let contending = Box::pin(contenders.clone().run(clients, Arc::clone(&stop)));
    let killing = Box::pin(async {
        kill_first_voters(&mut cluster, &load).await;
        stop.store(true, Ordering::Relaxed);
    });
    futures::future::join(contending, killing).await;
    let history = load.stop().await;

    assert_eq!(contenders.results().0, Vec::<String>::new());
    assert!(lock.is_held(), "the lock was lost");
    lock.release().await.unwrap();
    let leases: Vec<_> = holders.held().iter().map(|held| held.lease).collect();
    for renewed in cluster.client().renew(leases).await.unwrap().value {
        let has_lapsed = [Renewal::Revived, Renewal::Unknown].contains(&renewed.renewal);
        assert!(!has_lapsed, "{renewed:?}");
    }
    let renewals = holders.renewal_counts();
    assert_eq!((renewals.revived, renewals.unknown), (0, 0), "{renewals:?}");
    wait_for_spares(&cluster, &[1, 2]).await;
    assert_eq!(exchanges(&cluster), 2);
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn dead_voter_keeps_its_vote_beside_a_learner_until_a_spare_joins() {
    let mut cluster = Cluster::start_with(3, &configuration(SHORT_DELAY)).await;
    join(&mut cluster, &["--learner"]).await;
    cluster.member(3).kill();
    assert_voters_stay(&cluster, &[1, 2, 3], SHORT_DELAY + DETECTION_TIME).await;
    join(&mut cluster, &["--spare"]).await;
    wait_for_voters(&cluster, "the spare takes the vote", |it| it == [1, 2, 5]).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn status_names_the_full_disk_of_a_spare_and_the_blocked_replacement() {
    let mut cluster = Cluster::start_with(3, &configuration(SHORT_DELAY)).await;
    join(&mut cluster, &["--spare"]).await;
    let spare = cluster.member(4);
    let original = spare.environment();
    restart_without_space(spare);
    wait_for_disk_problem(&cluster, "low-disk").await;
    cluster.member(3).kill();
    wait_for_disk_problem(&cluster, "exchange-blocked").await;
    spare.set_environment(original);
    spare.restart();
    wait_for_voters(&cluster, "the spare takes the vote", |it| it == [1, 2, 4]).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn voter_without_disk_space_loses_its_vote_and_gets_none_until_it_has_space() {
    let mut cluster = Cluster::start_with(3, &configuration(SHORT_DELAY)).await;
    join(&mut cluster, &["--spare"]).await;
    let voter = cluster.member(3);
    let original = voter.environment();
    restart_without_space(voter);
    wait_for_voters(&cluster, "the spare takes the vote", |it| it == [1, 2, 4]).await;
    let refused = cluster.run(&["member", "promote", "3"]).await.exited_with(1);
    refused.assert_stderr_line(&["is short of disk space"]);
    voter.set_environment(original);
    voter.restart();
    voter.wait_until("is ready", SETTLED_WITHIN, |it| it.value.ready).await;
    cluster.run_ok(&["member", "promote", "3"]).await;
}

pub(crate) fn restart_without_space(member: &Member) {
    let mut full = member.environment();
    full.variables
        .push(("QUORATE_MIN_FREE_DISK_BYTES".to_owned(), "1000000GB".into()));
    member.set_environment(full);
    member.restart();
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn status_announces_the_replacement_of_a_silent_voter() {
    let cluster = start(100 * SHORT_DELAY).await;
    cluster.member(3).kill();
    wait_for_json(&cluster, &["status"], "the advice names the spare", |status| {
        status["problems"].to_string().contains("a ready spare takes its vote")
    })
    .await;
}

async fn wait_for_disk_problem(cluster: &Cluster, kind: &str) {
    wait_for_json(cluster, &["status"], kind, |status| {
        let mut problems = status["problems"].as_array().into_iter().flatten();
        problems.any(|it| it["kind"] == kind && it["message"].to_string().contains("is short of disk space"))
    })
    .await;
}
