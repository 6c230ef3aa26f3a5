//! No lease lapses because members are paused or wall clocks are changed.

use std::time::Duration;

use quorate_client::LeaseOptions;
use quorate_tests::{Cluster, LeaseHolders, READY_WITHIN, WallClock, ensure, eventually, missing, report_figure, skip};
use tokio::time::{Instant, timeout};

/// Longer than the shortest TTL, so that a slow machine does not delay renewals beyond it.
const TTL: Duration = Duration::from_secs(3);

/// Waits until all holders have renewed their leases.
async fn wait_for_renewals(holders: &LeaseHolders) {
    let before = holders.renewal_counts().answered;
    let wanted = before + 2 * holders.held().len() as u64;
    eventually(READY_WITHIN, "all holders renew their leases", async || {
        let seen = holders.renewal_counts();
        ensure(seen.answered >= wanted, format!("{seen:?}, expected {wanted}"))
    })
    .await;
}

/// Waits until all holders have renewed, and for another TTL, in which a delayed lapse would show.
async fn assert_nothing_lapses(holders: &LeaseHolders, cause: &str) {
    wait_for_renewals(holders).await;
    let until = Instant::now() + TTL;
    while Instant::now() < until {
        wait_for_renewals(holders).await;
    }
    let seen = holders.renewal_counts();
    assert_eq!((seen.revived, seen.unknown), (0, 0), "{cause}: {seen:?}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn leases_do_not_lapse_while_members_are_paused() {
    let cluster = Cluster::start(3).await;
    let holders = LeaseHolders::start(&cluster, "web", 60, TTL).await;
    wait_for_renewals(&holders).await;

    let leader = cluster.leader().await;
    leader.pause_and_wait().await;
    let resumes = Instant::now() + 2 * TTL;
    tokio::time::sleep_until(resumes).await;
    leader.resume();
    assert_nothing_lapses(&holders, "the leader was paused").await;

    for member in cluster.members() {
        member.pause_and_wait().await;
    }
    let resumes = Instant::now() + 2 * TTL;
    tokio::time::sleep_until(resumes).await;
    cluster.members().iter().for_each(quorate_tests::Member::resume);
    assert_nothing_lapses(&holders, "all members were paused").await;

    let followers = cluster.followers().await;
    for member in &followers {
        member.pause_and_wait().await;
    }
    let resumes = Instant::now() + 2 * TTL;
    tokio::time::sleep_until(resumes).await;
    for member in &followers {
        member.resume();
    }
    assert_nothing_lapses(&holders, "a majority was paused").await;
    report_figure(format!(
        "renewals answered over three outages of {:?}: {}",
        2 * TTL,
        holders.renewal_counts().answered
    ));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn leases_do_not_lapse_when_all_members_are_killed_and_restarted() {
    let cluster = Cluster::start(3).await;
    let holders = LeaseHolders::start(&cluster, "web", 60, TTL).await;
    wait_for_renewals(&holders).await;
    cluster.kill_all();
    let starts = Instant::now() + 2 * TTL;
    tokio::time::sleep_until(starts).await;
    cluster.members().iter().for_each(quorate_tests::Member::start);
    assert_nothing_lapses(&holders, "all members were restarted").await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn wall_clocks_do_not_affect_leases() {
    if let Some(reason) = missing(&["faketime"]) {
        skip(&reason);
        return;
    }
    let cluster = Cluster::start(3).await;
    let clocks: Vec<WallClock> = cluster
        .members()
        .iter()
        .map(|member| {
            WallClock::new(cluster.files(), &format!("member-{}", member.number())).expect("faketime is installed")
        })
        .collect();
    for (member, clock) in cluster.members().iter().zip(&clocks) {
        member.set_environment(clock.environment());
        member.restart();
        member.wait_ready().await;
    }
    let holders = LeaseHolders::start(&cluster, "web", 60, TTL).await;
    for offset in ["+1y", "-1y", "+0"] {
        for clock in &clocks {
            clock.set(offset);
        }
        assert_nothing_lapses(&holders, &format!("the wall clocks were off by {offset}")).await;
    }
}

#[tokio::test]
async fn renewal_is_not_acknowledged_while_no_majority_has_it() {
    let cluster = Cluster::start(2).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let client = leader.client();
    let lease = client.grant_lease(LeaseOptions::default()).await.unwrap().value.lease;
    client.renew(vec![lease]).await.unwrap();

    followers[0].pause_and_wait().await;
    let renewed = timeout(TTL, client.renew(vec![lease])).await;
    assert!(!matches!(renewed, Ok(Ok(_))), "{renewed:?}");
}
