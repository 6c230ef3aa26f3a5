//! Invalid settings, clusters below feature level 4, and the clients of releases.

use quorate_tests::{Cluster, ProcessEnvironment, READY_WITHIN, Release, ensure, eventually, run_program};
use serde_json::Value;

use super::{join, join_flags, wait_for_json, wait_for_spares};
use crate::upgrades::rolling;

/// Starts a node that has to exit with `code`, and to log a line with all `parts`.
async fn assert_refused(cluster: &mut Cluster, flags: &[&str], code: i32, parts: &[&str]) {
    let flags = join_flags(cluster, flags);
    let node = cluster.add(&flags);
    assert_eq!(node.wait_for_exit().await, Some(code), "{flags:?}");
    let log = node.log();
    let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(is_logged, "{flags:?}: no line with {parts:?} in {log}");
}

#[tokio::test]
#[ignore = "long: spares"]
async fn invalid_settings_are_refused_with_the_flag_and_the_reason() {
    let mut cluster = Cluster::empty();
    let cases: [(&[&str], &[&str]); 5] = [
        (&["--spare", "--learner"], &["--spare", "a learner never votes"]),
        (
            &["--learner", "--replace=2"],
            &["--learner", "role of the replaced member"],
        ),
        (&["--replace-after=1s"], &["--replace-after", "too short", "2000 ms"]),
        (&["--replace-after=300"], &["--replace-after", "with a unit"]),
        (&["--zone=a b"], &["--zone"]),
    ];
    // The nodes join through this member.
    cluster.bootstrap();
    for (flags, parts) in cases {
        assert_refused(&mut cluster, flags, 2, parts).await;
    }
}

#[tokio::test]
#[ignore = "long: spares"]
async fn spare_and_zone_are_refused_below_level_4_by_old_and_new_leaders() {
    let Some(release) = Release::two() else { return };
    let mut cluster = Cluster::empty();
    let addresses = cluster.addresses(1);
    cluster.add_with(release.environment(), addresses, &["--bootstrap".to_owned()]);
    cluster.member(1).wait_ready().await;
    for is_upgraded in [false, true] {
        if is_upgraded {
            rolling::restart(cluster.member(1), ProcessEnvironment::default()).await;
        }
        for (flag, reason) in [
            ("--spare", "a spare needs feature level 4"),
            ("--zone=a", "a zone needs feature level 4"),
        ] {
            assert_refused(&mut cluster, &[flag], 1, &[reason, "quorate upgrade finish"]).await;
        }
        let endpoints = format!("--endpoints={}", cluster.addresses(1).client);
        let refused = quorate_tests::run(["member", "demote", "1", "--spare", endpoints.as_str()]).await;
        refused.exited_with(1).assert_stderr_line(&["feature level 4"]);
    }
    // The refusals have used no id.
    cluster.member(1).client().finish_upgrade().await.unwrap();
    join(&mut cluster, &["--spare", "--zone=a"]).await;
    wait_for_spares(&cluster, &[2]).await;
}

#[tokio::test]
#[ignore = "long: spares"]
async fn clients_before_level_4_show_a_spare_as_a_learner() {
    let mut cluster = Cluster::start(1).await;
    join(&mut cluster, &["--spare", "--zone=a"]).await;
    wait_for_spares(&cluster, &[2]).await;
    let endpoints = format!("--endpoints={}", cluster.addresses(2).client);
    for release in [Release::zero(), Release::one(), Release::two()].into_iter().flatten() {
        let binary = release.binary.to_str().unwrap();
        let listed = run_program(binary, &["member", "list", "--output=json", &endpoints]).await;
        let list: Value = serde_json::from_str(&listed.exited_with(0).stdout).unwrap();
        assert_eq!(list["members"][1]["voter"], false, "{}: {list}", release.version);
        assert_eq!(list["members"][1]["calling"], "learner", "{}: {list}", release.version);
        let status = run_program(binary, &["status", &endpoints]).await.exited_with(0);
        assert!(status.stdout.contains("learner"), "{}: {status:?}", release.version);
    }
}

#[tokio::test]
#[ignore = "long: spares"]
async fn voter_becomes_a_spare_and_is_replaced_by_a_node_with_the_setting_spare() {
    let mut cluster = Cluster::start(3).await;
    let demoted = cluster.run(&["member", "demote", "3", "--spare"]).await.exited_with(0);
    demoted.assert_stderr_line(&["warning", "only 2 voters remain"]);
    wait_for_spares(&cluster, &[3]).await;
    let kept = format!("{},{}", cluster.addresses(1).peer, cluster.addresses(3).peer);
    let keep = ["member", "keep", &kept, "--among", &kept, "--if-fewer-than=2"];
    cluster.run_ok(&keep).await;
    let refused = cluster.run(&keep[..5]).await.exited_with(1);
    refused.assert_stderr_line(&["member 3", "is a spare"]);
    cluster.member(3).kill();
    eventually(READY_WITHIN, "the status shows that only a spare is down", async || {
        let text = cluster.run(&["status"]).await.stdout;
        let is_shown = text.contains("no response (spare)") && text.contains("only of spares; 2 voters");
        ensure(is_shown, text)
    })
    .await;
    join(&mut cluster, &["--spare", "--replace=3"]).await;
    wait_for_spares(&cluster, &[4]).await;
}

#[tokio::test]
#[ignore = "long: spares"]
async fn status_directly_after_a_crash_promises_no_survival_that_needs_the_voter() {
    let mut cluster = Cluster::empty();
    let flags = ["--bootstrap", "--zone=a"].map(str::to_owned);
    cluster.add(&flags).wait_ready().await;
    join(&mut cluster, &["--zone=b"]).await;
    join(&mut cluster, &["--zone=c"]).await;
    let survives = |status: &Value, zone: usize| status["zones"][zone]["survives"] == true;
    wait_for_json(&cluster, &["status"], "zone a can fail", |it| survives(it, 0)).await;
    cluster.member(3).kill();
    let status = wait_for_json(&cluster, &["status"], "a member responds", |_| true).await;
    assert!(!survives(&status, 0), "{status}");
    wait_for_json(&cluster, &["status"], "zone c can fail", |it| survives(it, 2)).await;
    join(&mut cluster, &["--spare"]).await;
    eventually(READY_WITHIN, "the status announces the replacement", async || {
        let text = cluster.run(&["status"]).await.stdout;
        ensure(text.contains("a healthy spare takes its vote"), text)
    })
    .await;
}
