//! Rolling upgrades from the binary of each [`Release`] under load, and raising the feature level after them.

use futures::{StreamExt as _, stream};
use quorate_model::FeatureLevel;
use quorate_tests::{
    Cluster, Load, Member, Outcome, ProcessEnvironment, READY_WITHIN, Release, SETTLED_WITHIN, label, report_figure,
    seed,
};

/// The number of the learner. The voters have the numbers before it.
const LEARNER: u64 = 4;

/// Acknowledged writes between two restarts.
const WRITES: usize = 20;

/// Clusters that are upgraded at the same time. Each of them mostly waits for restarts and elections.
const CONCURRENT_CLUSTERS: usize = 3;

/// Starts a cluster of a release.
pub(crate) async fn start(release: &Release) -> Cluster {
    let mut cluster = Cluster::empty();
    let founder = cluster.addresses(1);
    let join = format!("--join={}", founder.peer);
    cluster
        .add_with(release.environment(), founder, &["--bootstrap".to_owned()])
        .wait_ready()
        .await;
    for number in 2..LEARNER {
        let addresses = cluster.addresses(number);
        cluster
            .add_with(release.environment(), addresses, std::slice::from_ref(&join))
            .wait_ready()
            .await;
    }
    let addresses = cluster.addresses(LEARNER);
    let learner = cluster.add_with(release.environment(), addresses, &[join, "--learner".to_owned()]);
    wait_until_ready(learner).await;
    cluster
}

/// Waits until a member is ready, whether or not it votes.
async fn wait_until_ready(member: &Member) {
    member
        .wait_until("is ready", READY_WITHIN, |response| response.value.ready)
        .await;
}

pub(crate) async fn restart(member: &Member, environment: ProcessEnvironment) {
    member.terminate().await;
    member.set_environment(environment);
    member.start();
    wait_until_ready(member).await;
}

/// All orders of `numbers`.
fn permutations(numbers: &[u64]) -> Vec<Vec<u64>> {
    if numbers.is_empty() {
        return vec![Vec::new()];
    }
    let with_first = numbers.iter().flat_map(|first| {
        let rest: Vec<u64> = numbers.iter().copied().filter(|number| number != first).collect();
        let rest = permutations(&rest).into_iter();
        rest.map(|rest| [vec![*first], rest].concat()).collect::<Vec<_>>()
    });
    with_first.collect()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn members_are_upgraded_and_downgraded_without_a_lost_write() {
    // With the default seed, the leader comes first. The test of the feature level upgrades it last.
    let orders = permutations(&[1, 2, 3, LEARNER]);
    let chosen = usize::try_from(seed() % orders.len() as u64).expect("there are few orders");
    let Some(release) = Release::last() else { return };
    upgrade_and_downgrade(&release, &orders[chosen]).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn members_are_upgraded_in_any_order_and_downgraded_without_a_lost_write() {
    let Some(release) = Release::last() else { return };
    let mut orders = permutations(&[1, 2, 3, LEARNER]);
    // Members 2 and 3 are both followers, so that it makes no difference which of them comes first.
    orders.retain(|order| order.iter().find(|number| [2, 3].contains(*number)) == Some(&2));
    let upgrades = stream::iter(&orders).map(|order| upgrade_and_downgrade(&release, order));
    upgrades.buffer_unordered(CONCURRENT_CLUSTERS).collect::<()>().await;
}

async fn upgrade_and_downgrade(release: &Release, order: &[u64]) {
    report_figure(format_args!(
        "members of {} are upgraded in the order {order:?}",
        release.version
    ));
    let cluster = start(release).await;
    let load = Load::start(&cluster, 6, 20);
    for number in order {
        load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
        load.let_catch_up(restart(cluster.member(*number), ProcessEnvironment::default()))
            .await;
    }
    // Downgrade one member, and upgrade it again.
    let member = cluster.member(order[0]);
    restart(member, release.environment()).await;
    load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
    restart(member, ProcessEnvironment::default()).await;
    // Downgrade all members at once, after a crash.
    cluster.kill_all();
    for member in cluster.members() {
        member.set_environment(release.environment());
        member.start();
    }
    for member in cluster.members() {
        wait_until_ready(member).await;
    }
    cluster.assert_no_lost_writes(&load.stop().await).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn last_release_is_upgraded_goes_back_and_is_finished_without_a_refused_or_lost_write() {
    let Some(release) = Release::last() else { return };
    let cluster = start(&release).await;
    let load = Load::start(&cluster, 6, seed());
    let new = ProcessEnvironment::default();
    for environment in [new.clone(), release.environment(), new] {
        for number in [2, LEARNER, 1, 3] {
            load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
            load.let_catch_up(restart(cluster.member(number), environment.clone()))
                .await;
        }
        let status = cluster.client().upgrade_status().await.unwrap().value;
        assert_eq!(status.level, release.level);
    }
    let finished = cluster.client().finish_upgrade().await.unwrap().value;
    assert_eq!(finished.level, FeatureLevel::NEWEST);
    load.wait_for_acknowledged(WRITES, READY_WITHIN).await;
    // This member replays entries of both levels.
    load.let_catch_up(restart(cluster.member(2), ProcessEnvironment::default()))
        .await;

    let history = load.stop().await;
    let calls = history.operations();
    // These writes have no request key, so a change of the leader may leave the outcome of one unknown.
    let failed: Vec<_> = calls
        .iter()
        .filter(|it| matches!(it.outcome, Outcome::NotApplied))
        .collect();
    assert!(failed.is_empty(), "of {} calls, these failed: {failed:?}", calls.len());
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn feature_level_is_raised_once_all_members_are_upgraded() {
    let Some(release) = &Release::last() else { return };
    let cluster = start(release).await;
    for number in [2, 3, LEARNER] {
        restart(cluster.member(number), ProcessEnvironment::default()).await;
    }
    let new = cluster.member(2);
    let refused = new.client().finish_upgrade().await.unwrap_err().to_string();
    let expected = format!("member {} supports only feature level {}", label(1), release.level);
    assert!(refused.contains(&expected), "{refused}");
    assert_eq!(new.client().upgrade_status().await.unwrap().value.level, release.level);

    restart(cluster.member(1), ProcessEnvironment::default()).await;
    cluster.member(LEARNER).kill();
    let refused = new.client().finish_upgrade().await.unwrap_err().to_string();
    assert!(
        refused.contains(&format!("member {} ", label(LEARNER))) && refused.contains("not report"),
        "{refused}"
    );
    cluster.member(LEARNER).start();
    wait_until_ready(cluster.member(LEARNER)).await;

    let finished = new.client().finish_upgrade().await.unwrap().value;
    assert!(
        finished.changed && finished.level == FeatureLevel::NEWEST,
        "{finished:?}"
    );
    let again = new.client().finish_upgrade().await.unwrap().value;
    assert!(!again.changed, "{again:?}");

    // The release rejects the data directory because of its format, and changes nothing.
    let member = cluster.member(3);
    member.kill();
    member.set_environment(release.environment());
    member.start();
    assert_eq!(member.wait_for_exit().await, Some(1));
    let (format, known) = (FeatureLevel::NEWEST.get() + 1, release.level.get() + 1);
    let (has, limit, log) = (format!("has format {format}, "), format!("up to {known}"), member.log());
    assert!(
        log.lines().any(|line| line.contains(&has) && line.contains(&limit)),
        "{log}"
    );
    member.set_environment(ProcessEnvironment::default());
    member.start();
    wait_until_ready(member).await;
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn node_of_a_release_cannot_join_at_a_newer_feature_level() {
    let Some(release) = Release::last() else { return };
    let mut cluster = Cluster::start(1).await;
    let join = format!("--join={}", cluster.addresses(1).peer);
    let addresses = cluster.addresses(2);
    let member = cluster.add_with(release.environment(), addresses, &[join]);
    assert_eq!(member.wait_for_exit().await, Some(1));
    assert!(member.log().contains("install a newer version"), "{}", member.log());
}
