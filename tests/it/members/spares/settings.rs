//! The role of a spare, and what the status reports about spares and zones.

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use serde_json::Value;

use super::{join, wait_for_json, wait_for_spares};

#[tokio::test]
#[ignore = "long: clusters"]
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
#[ignore = "long: clusters"]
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
