//! The examples of the SDK work, and no call fails while members are killed and replaced.

use quorate_client::{Builder, Client};
use quorate_model::MemberAddress;
use quorate_tests::{
    Cluster, Member, READY_WITHIN, SETTLED_WITHIN, SessionWorkers, eventually, report_figure, run_example, seed,
};

/// Concurrent workers: enough that some call is always in flight during a fault.
const WORKERS: usize = 6;

/// Acknowledged writes before and after each fault.
const WARM_UP_WRITES: usize = 30;

/// Leaders that are killed, one after the other.
const KILLS: usize = 2;

#[tokio::test]
#[ignore = "long: processes"]
async fn examples_print_the_expected_lines() {
    let cluster = Cluster::start(3).await;
    let endpoints: Vec<String> = cluster
        .members()
        .iter()
        .map(|member| address(member).to_string())
        .collect();
    // With one endpoint, clients discover the other members. The reader in `read_your_writes` uses only the last
    // endpoint.
    let (one, all) = (endpoints[0].as_str(), endpoints.join(","));
    let cases: [(&str, &str, &[&str]); 5] = [
        (
            "register_and_resolve",
            one,
            &[
                "registered web-1: created",
                "registered web-2: created",
                "resolved web-1 at 10.0.0.1:8080",
                "picked one of 2: example-web",
                "deregistered web-1: true",
                "deregistered web-2: true",
            ],
        ),
        (
            "exactly_once",
            one,
            &[
                "registered worker-1: created",
                "updated worker-1: true",
                "batch: 3 of 3 succeeded",
                "the session is closed",
            ],
        ),
        (
            "read_your_writes",
            &all,
            &[
                "the writer sees 1 instance",
                "the reader sees 1 instance",
                "the reader still sees 1 instance",
                "within the bound: true",
            ],
        ),
        (
            "watch",
            one,
            &[
                "0 instances",
                "registered: watched-1",
                "picked watched-1",
                "deregistered: watched-1",
                "the watch is closed",
            ],
        ),
        (
            "channel",
            &all,
            &[
                "3 instances have responded",
                "2 instances respond while called-1 drains",
            ],
        ),
    ];
    for (name, endpoints, expected) in cases {
        let finished = run_example(name, endpoints).await.exited_with(0);
        assert_eq!(
            finished.stdout.lines().collect::<Vec<_>>(),
            expected,
            "{name}: {finished:#?}"
        );
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_call_fails_while_leaders_are_killed() {
    let cluster = Cluster::start(3).await;
    let workers = start_workers(&cluster).await;
    for _ in 0..KILLS {
        workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
        let leader = cluster.leader().await;
        leader.kill();
        workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
        leader.start();
        leader.wait_ready().await;
    }
    finish(workers, &format!("{KILLS} killed leaders")).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn clients_with_one_endpoint_follow_the_cluster_to_entirely_new_members() {
    let mut cluster = Cluster::start(3).await;
    let workers = start_workers(&cluster).await;
    workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    for old in 1..=3 {
        cluster.join(&[1, 2, 3]).wait_ready().await;
        workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
        let member = cluster.member(old);
        let others = builder(cluster.member(old + 3))
            .build()
            .expect("a client with an endpoint");
        eventually(SETTLED_WITHIN, "the member is removed", async || {
            others.remove_member(member.id()).await
        })
        .await;
        assert_eq!(member.wait_for_exit().await, Some(0), "a removed member exits with 0");
        workers.wait_for_acknowledged(WARM_UP_WRITES, READY_WITHIN).await;
    }
    finish(workers, "all members replaced").await;
}

/// Workers with the first member as their only endpoint.
async fn start_workers(cluster: &Cluster) -> SessionWorkers {
    SessionWorkers::start_with(WORKERS, seed(), |_| builder(cluster.member(1))).await
}

async fn finish(workers: SessionWorkers, faults: &str) {
    let report = workers.stop().await;
    report_figure(format_args!(
        "{} writes, {} reads around {faults}",
        report.writes, report.reads
    ));
    assert!(report.problems.is_empty(), "{:#?}", report.problems);
}

/// A client that starts with this member, and discovers the others.
fn builder(member: &Member) -> Builder {
    Client::builder().endpoints([address(member)])
}

fn address(member: &Member) -> MemberAddress {
    member.addresses().client.try_into().expect("a port that is not 0")
}
