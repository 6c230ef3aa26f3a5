//! `member can-stop`, and the survival of zones.

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};

async fn wait_for_yes(cluster: &Cluster, selection: &str) {
    let printed = cluster.run_ok(&["member", "can-stop", selection, "--wait"]).await;
    assert!(printed.contains("can stop now"), "{printed}");
}

async fn assert_no(cluster: &Cluster, selection: &str, code: i32, reason: &[&str]) {
    let finished = cluster.run(&["member", "can-stop", selection]).await;
    finished.exited_with(code).assert_stderr_line(reason);
}

async fn wait_for_status(cluster: &Cluster, text: &str) {
    eventually(READY_WITHIN, "the status has the text", async || {
        let printed = cluster.run(&["status"]).await.stdout;
        ensure(printed.contains(text), format!("no {text:?} in {printed}"))
    })
    .await;
}

#[tokio::test]
async fn only_voter_and_unknown_members_cannot_stop() {
    let cluster = Cluster::start(1).await;
    assert_no(&cluster, "1", 1, &["a quorum needs 1"]).await;
    assert_no(&cluster, "9", 3, &["member 9 not found"]).await;
    assert_no(&cluster, "absent", 3, &["absent"]).await;
    assert_no(&cluster, "--zone=a", 3, &["no member has the zone a"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn no_member_can_stop_directly_after_the_failure_of_another_one() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await.id().to_string();
    let followers = cluster.followers().await;
    let failed = followers[1].id().to_string();
    wait_for_yes(&cluster, &leader).await;
    followers[1].kill();
    assert_no(&cluster, &leader, 1, &[&format!("member {failed}"), "does not respond"]).await;
    wait_for_yes(&cluster, &failed).await;
    followers[1].start();
    wait_for_yes(&cluster, &leader).await;

    // The isolated leader still lists both followers as current.
    for follower in followers {
        follower.kill();
    }
    let isolated = cluster.run(&["member", "can-stop", &failed]).await;
    assert!(matches!(isolated.code(), Some(1 | 4)), "{}", isolated.stderr);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn status_and_changes_report_whether_the_loss_of_a_zone_is_survived() {
    let mut cluster = Cluster::empty();
    let join = format!("--join={}", cluster.addresses(1).peer);
    for flags in [
        ["--bootstrap", "--zone=a"],
        [join.as_str(), "--zone=b"],
        [join.as_str(), "--zone=c"],
    ] {
        cluster.add(&flags.map(str::to_owned)).wait_ready().await;
    }
    wait_for_status(&cluster, "survives 1 failure or the loss of any zone").await;
    wait_for_yes(&cluster, "--zone=a").await;

    let demoted = cluster.run(&["member", "demote", "3"]).await.exited_with(0);
    demoted.assert_stderr_line(&["warning", "no longer survives the loss of zone a"]);
    wait_for_status(&cluster, "does not survive the loss of zone a or b").await;
    let promoted = cluster.run(&["member", "promote", "3"]).await.exited_with(0);
    assert_eq!(promoted.stderr, "");
    wait_for_yes(&cluster, "--zone=a").await;

    cluster.add(&[join]).wait_ready().await;
    wait_for_status(&cluster, "4 voters, survives 1 failure; some voters have no zone").await;
    wait_for_yes(&cluster, "1").await;
    assert_no(&cluster, "--zone=a", 1, &["member 4", "has no zone"]).await;
    eventually(READY_WITHIN, "the leader warns of the join", async || {
        let log = cluster.leader().await.log();
        ensure(log.contains("may no longer survive the loss of zone c"), log)
    })
    .await;
}
