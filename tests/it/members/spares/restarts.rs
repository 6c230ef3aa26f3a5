//! Restarts and upgrades cause no replacement.

use std::time::Duration;

use quorate_tests::{Cluster, Member, ProcessEnvironment, Release, SETTLED_WITHIN};

use super::{DETECTION_TIME, assert_voters_stay, exchanges, join, wait_for_spares};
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
#[ignore = "long: clusters"]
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
