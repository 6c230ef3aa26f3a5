//! Members are killed, hang and stop while clients write: no acknowledged write is lost, and writes resume in time.

use std::time::Duration;

use quorate_client::Client;
use quorate_model::{Consistency, Metadata, MetadataKey};
use quorate_tests::{
    Cluster, Load, Member, READY_WITHIN, SETTLED_WITHIN, id, parts, registration, report_figure, seed, service,
};
use tokio::{task::JoinSet, time::Instant};

/// Concurrent writers: enough that some write is always in flight during a fault.
const WRITERS: usize = 8;

/// Acknowledged writes before a fault, so that it happens under load.
const WARM_UP_WRITES: usize = 100;

/// Kills in each test, one after the other.
const KILLS: usize = 2;

/// Writes have to resume within this time after the leader is killed.
const FAILOVER_MAX: Duration = Duration::from_secs(3);

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn writes_resume_within_three_seconds_after_the_leader_is_killed() {
    let cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    let mut kills = Vec::new();
    for _ in 0..KILLS {
        load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
        let leader = cluster.leader().await;
        kills.push(Instant::now());
        leader.kill();
        load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;

        let restarted = Instant::now();
        leader.start();
        leader.wait_ready().await;
        report_figure(format_args!(
            "a restarted member serves again after {:?}",
            restarted.elapsed()
        ));
    }
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
    for kill in kills {
        let gap = history.gap_after(kill);
        report_figure(format_args!(
            "first acknowledged write {gap:?} after kill -9 of the leader"
        ));
        assert!(gap < FAILOVER_MAX, "no write was acknowledged for {gap:?}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn no_acknowledged_write_is_lost_when_all_members_are_killed_at_once() {
    let cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    let mut kills = Vec::new();
    for _ in 0..KILLS {
        load.wait_for_acknowledged(WARM_UP_WRITES, SETTLED_WITHIN).await;
        cluster.kill_all();
        kills.push(Instant::now());
        cluster.members().iter().for_each(Member::start);
    }
    load.wait_for_acknowledged(WARM_UP_WRITES, SETTLED_WITHIN).await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
    for kill in kills {
        let gap = history.gap_after(kill);
        report_figure(format_args!(
            "first acknowledged write {gap:?} after kill -9 of all members"
        ));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn stopped_leader_hands_over() {
    let cluster = Cluster::start(3).await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    let leader = cluster.leader().await;
    let stopped = Instant::now();
    leader.terminate().await;
    report_figure(format_args!("the leader has stopped after {:?}", stopped.elapsed()));
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    leader.start();
    leader.wait_ready().await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
    let pause = history.longest_gap(stopped);
    report_figure(format_args!(
        "longest pause between acknowledged writes {pause:?} around a graceful stop"
    ));
    assert!(
        pause < FAILOVER_MAX,
        "a graceful stop must not be slower than a crash: {pause:?}"
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn follower_that_was_down_catches_up() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.followers().await[0];
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    follower.kill();
    load.wait_for_acknowledged(5 * WARM_UP_WRITES, SETTLED_WITHIN).await;
    follower.start();
    follower.wait_ready().await;
    let history = load.stop().await;
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
async fn linearizable_reads_of_a_leader_that_hung_are_never_stale() {
    let cluster = Cluster::start(3).await;
    let mut read_values = 0;
    for round in 1..=3 {
        let leader = cluster.leader().await;
        write(leader.client(), round * 10).await;
        leader.pause();
        let others: Vec<_> = cluster
            .members()
            .iter()
            .filter(|it| it.number() != leader.number())
            .collect();
        let written = round * 10 + 1;
        write(&client_starting_at(&cluster, others[0].number()), written).await;

        // Read after the write was acknowledged, through clients that do not know that the member hangs.
        let mut reads = JoinSet::new();
        for _ in 0..20 {
            let client = leader.client().clone();
            reads.spawn(async move { read(&client).await });
        }
        // Once another write has succeeded, these reads wait in the member's sockets: it processes them first when it
        // resumes.
        write(&client_starting_at(&cluster, others[0].number()), written + 1).await;
        leader.resume();
        for value in reads.join_all().await.into_iter().flatten() {
            assert!(value >= written, "read {value} after {written} was acknowledged");
            read_values += 1;
        }
        leader.wait_ready().await;
        let value = read(leader.client())
            .await
            .expect("a member that is ready serves reads");
        assert_eq!(value, written + 1);
    }
    report_figure(format_args!(
        "{read_values} of 60 reads served by leaders that had hung"
    ));
    cluster.converge(SETTLED_WITHIN).await;
}

fn client_starting_at(cluster: &Cluster, number: u64) -> Client {
    let skipped = usize::try_from(number - 1).expect("a small number");
    cluster
        .client_builder(skipped)
        .deadline(READY_WITHIN)
        .build()
        .expect("a cluster with members")
}

/// Writes until it is acknowledged. Unknown outcomes are harmless here, because the value is the same each time.
async fn write(client: &Client, value: u64) {
    let mut parts = parts(80);
    parts.metadata = Metadata::parse([("value", value.to_string())]).expect("short metadata");
    quorate_tests::eventually(READY_WITHIN, "a write is acknowledged", async || {
        client
            .register(&service("s"), &id("i"), registration(parts.clone()))
            .await
    })
    .await;
}

async fn read(client: &Client) -> Option<u64> {
    let response = client
        .with_consistency(Consistency::Linearizable)
        .get_instance(&service("s"), &id("i"))
        .await
        .ok()?;
    let key = MetadataKey::try_from("value").expect("a valid key");
    response.value.spec().metadata().get(&key)?.as_str().parse().ok()
}
