//! Restarts, upgrades and repeated failures cause no series of replacements.

use std::time::Duration;

use quorate_tests::{Cluster, Member, ProcessEnvironment, READY_WITHIN, Release, SETTLED_WITHIN};

use super::{
    DETECTION_TIME, SHORT_DELAY, assert_voters_stay, exchanges, join, start, wait_for_spares, wait_for_voters,
};
use crate::upgrades::rolling;

/// A `replace_after` that is longer than a restart on a busy machine.
const LONG_DELAY: Duration = Duration::from_secs(8);

/// Restarts members as the manual describes: only `can-stop` waits for the previous one.
async fn roll(cluster: &Cluster, numbers: &[u64], environment: &ProcessEnvironment) {
    for number in numbers {
        let (member, id) = (cluster.member(*number), number.to_string());
        cluster.run_ok(&["member", "can-stop", &id, "--wait"]).await;
        member.terminate().await;
        member.set_environment(environment.clone());
        member.start();
    }
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
#[ignore = "long: spares"]
async fn upgrade_and_rolling_restart_cause_no_replacement() {
    let Some(release) = Release::last() else { return };
    let mut cluster = rolling::start(&release).await;
    let delay = format!("{}s", LONG_DELAY.as_secs());
    let environment = ProcessEnvironment {
        variables: vec![("QUORATE_REPLACE_AFTER".to_owned(), delay.into())],
        ..ProcessEnvironment::default()
    };
    roll(&cluster, &[4, 3, 2, 1], &environment).await;
    cluster.client().finish_upgrade().await.unwrap();
    join(&mut cluster, &["--spare"]).await;
    // After this time, the spare is eligible.
    assert_voters_stay(&cluster, &[1, 2, 3], LONG_DELAY + DETECTION_TIME).await;
    let followers = cluster.followers().await;
    let order = [followers[0], followers[1], cluster.leader().await, cluster.member(5)];
    roll(&cluster, &order.map(Member::number), &environment).await;
    assert_voters_stay(&cluster, &[1, 2, 3], LONG_DELAY + DETECTION_TIME).await;
    wait_for_spares(&cluster, &[5]).await;
    assert_eq!(exchanges(&cluster), 0);
}

/// Like a member that fails every minute, with a `replace_after` of five minutes.
#[tokio::test]
#[ignore = "long: spares"]
async fn short_failures_of_a_voter_do_not_add_up_to_a_replacement() {
    let cluster = start(LONG_DELAY).await;
    let member = cluster.followers().await[0];
    for _ in 0..4 {
        member.kill();
        assert_voters_stay(&cluster, &[1, 2, 3], DETECTION_TIME + LONG_DELAY / 4).await;
        member.start();
        member.wait_ready().await;
    }
    assert_eq!(exchanges(&cluster), 0);
}

#[tokio::test]
#[ignore = "long: spares"]
async fn voter_with_repeated_long_failures_is_replaced_once_and_stays_a_spare() {
    let cluster = start(SHORT_DELAY).await;
    let member = cluster.member(3);
    member.kill();
    let voters = wait_for_voters(&cluster, "a spare takes the vote", |it| !it.contains(&3)).await;
    for _ in 0..2 {
        member.start();
        member.wait_until("is ready", READY_WITHIN, |it| it.value.ready).await;
        assert_voters_stay(&cluster, &voters, SHORT_DELAY + DETECTION_TIME).await;
        member.kill();
        assert_voters_stay(&cluster, &voters, SHORT_DELAY + DETECTION_TIME).await;
    }
    let spares: Vec<u64> = (3..=5).filter(|id| !voters.contains(id)).collect();
    wait_for_spares(&cluster, &spares).await;
    assert_eq!(exchanges(&cluster), 1);
}
