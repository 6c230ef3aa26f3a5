//! Membership changes, leader transfers and restarts while sessions write and read through all members: no session may
//! notice.

use std::time::Duration;

use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, SessionWorkers, WorkerReport, report_figure, seed};
use tokio::time::Instant;

/// Concurrent workers: enough that some write is always in flight during a change.
const WORKERS: usize = 6;

/// Acknowledged writes between two changes, so that each change happens under load.
const WARM_UP_WRITES: usize = 30;

/// The longest time without an acknowledged write when a leader shuts down.
const GRACEFUL_GAP_MAX: Duration = Duration::from_secs(1);

/// Consecutive leader transfers. `members_change` has a test with more of them.
const TRANSFERS: usize = 5;

#[tokio::test]
#[ignore = "long: faults"]
async fn sessions_survive_joins_replacements_demotions_and_removals() {
    let mut cluster = Cluster::start(3).await;
    let workers = SessionWorkers::start(&cluster, WORKERS, seed()).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // Add a member.
    cluster.join(&[1]).wait_ready().await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // Replace a member that died for good.
    let dead = cluster.followers().await[0].number();
    cluster.member(dead).kill();
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let through = cluster.leader().await.addresses().peer;
    let replacing = [format!("--join={through}"), format!("--replace={dead}")];
    cluster.add(&replacing).wait_ready().await;
    cluster.forget(dead);
    wait_for_members(&cluster, 4).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // Demote a member, and promote it again.
    let demoted = cluster.followers().await[0].number();
    change(&cluster, &["member", "demote", &demoted.to_string()]).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    change(&cluster, &["member", "promote", &demoted.to_string()]).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    // Remove the leader.
    let leader = cluster.leader().await.number();
    change(&cluster, &["member", "remove", &leader.to_string()]).await;
    let code = cluster.member(leader).wait_for_exit().await;
    assert_eq!(
        code,
        Some(0),
        "a removed member exits with 0: {}",
        cluster.member(leader).log()
    );
    cluster.forget(leader);
    wait_for_members(&cluster, 3).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    assert_no_problems(&workers.stop().await);
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn sessions_survive_leader_transfers_and_rolling_restarts() {
    let cluster = Cluster::start(3).await;
    let workers = SessionWorkers::start(&cluster, WORKERS, seed()).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

    for _ in 0..TRANSFERS {
        change(&cluster, &["transfer-leader"]).await;
        workers.wait_for_acknowledged(WARM_UP_WRITES / 4, READY_WITHIN).await;
    }
    let mut stops = Vec::new();
    for member in cluster.members() {
        let stopped = Instant::now();
        member.terminate().await;
        workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
        stops.push((stopped, Instant::now()));
        member.start();
        member.wait_ready().await;
    }
    let report = workers.stop().await;
    for (stopped, back) in stops {
        let gap = report.longest_gap_between(stopped, back);
        report_figure(format_args!(
            "longest pause between writes around a graceful stop: {gap:?}"
        ));
        assert!(gap < GRACEFUL_GAP_MAX, "no write was acknowledged for {gap:?}");
    }
    assert_no_problems(&report);
    cluster.converge(SETTLED_WITHIN).await;
}

fn assert_no_problems(report: &WorkerReport) {
    report_figure(format_args!(
        "{} writes and {} reads, {} problems",
        report.writes,
        report.reads,
        report.problems.len()
    ));
    assert!(report.problems.is_empty(), "{}", report.problems.join("\n"));
}

async fn change(cluster: &Cluster, arguments: &[&str]) {
    let waits = [arguments, &["--timeout=30s"]].concat();
    cluster.run(&waits).await.exited_with(0);
}

/// Waits until all running members list `count` members, all of them voters.
async fn wait_for_members(cluster: &Cluster, count: usize) {
    for member in cluster.members().iter().filter(|member| member.is_started()) {
        let condition = format!("lists {count} members, all of them voters");
        member
            .wait_until(&condition, READY_WITHIN, |response| {
                let members = &response.value.members;
                members.len() == count && members.iter().all(|member| member.voter)
            })
            .await;
    }
}
