//! Replacements keep the voters spread over the zones.

use quorate_tests::{Cluster, READY_WITHIN};

use super::{
    DETECTION_TIME, SHORT_DELAY, assert_voters_stay, configuration, exchanges, join, wait_for_json, wait_for_voters,
};

/// Starts the voters 1 to 3 in the zones a, b and c, and the spare 4 in zone a.
async fn start() -> Cluster {
    let mut cluster = Cluster::empty_with(&configuration(SHORT_DELAY));
    let flags = ["--bootstrap", "--zone=a"].map(str::to_owned);
    cluster.add(&flags).wait_ready().await;
    join(&mut cluster, &["--zone=b"]).await;
    join(&mut cluster, &["--zone=c"]).await;
    join(&mut cluster, &["--zone=a", "--spare"]).await;
    wait_for_voters(&cluster, "all voters have joined", |it| it == [1, 2, 3]).await;
    cluster
}

async fn wait_for_zone_a(cluster: &Cluster, survives: bool) {
    let what = format!("the survival of the loss of zone a is {survives}");
    wait_for_json(cluster, &["status"], &what, |status| {
        status["zones"][0]["zone"] == "a" && status["zones"][0]["survives"] == survives
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn zone_that_keeps_failing_gets_its_vote_back_only_once() {
    let cluster = start().await;
    let member = cluster.member(3);
    member.kill();
    wait_for_voters(&cluster, "the spare takes the vote", |it| it == [1, 2, 4]).await;
    wait_for_zone_a(&cluster, false).await;
    let refused = cluster.run(&["member", "can-stop", "--zone=a"]).await.exited_with(1);
    refused.assert_stderr_line(&["a quorum needs 2"]);

    member.start();
    wait_for_voters(&cluster, "the spread is restored", |it| it.contains(&3)).await;
    wait_for_zone_a(&cluster, true).await;
    cluster.run_ok(&["member", "can-stop", "--zone=a", "--wait"]).await;

    member.kill();
    wait_for_voters(&cluster, "the spare takes the vote again", |it| it == [1, 2, 4]).await;
    member.start();
    member.wait_until("is ready", READY_WITHIN, |it| it.value.ready).await;
    assert_voters_stay(&cluster, &[1, 2, 4], 3 * SHORT_DELAY + DETECTION_TIME).await;
    assert_eq!(exchanges(&cluster), 3);
}
