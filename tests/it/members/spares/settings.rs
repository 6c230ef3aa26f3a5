//! Invalid settings, clusters below feature level 4, and the clients of releases.

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use serde_json::Value;

use super::{join, join_flags, wait_for_json, wait_for_spares};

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
