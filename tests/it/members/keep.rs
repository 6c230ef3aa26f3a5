//! `member keep` shrinks a cluster to the listed voters.

use quorate_tests::{Cluster, Load, READY_WITHIN, run, seed};

use crate::members::replace::wait_for_members;

fn addresses(cluster: &Cluster, numbers: &[u64]) -> String {
    let addresses = numbers.iter().map(|number| cluster.addresses(*number).peer.to_string());
    addresses.collect::<Vec<_>>().join(",")
}

#[tokio::test]
async fn keep_removes_nothing_unless_all_listed_members_respond() {
    let cluster = Cluster::start(3).await;
    let (leader, dead) = (cluster.leader().await.number(), cluster.followers().await[0].number());
    let unknown = cluster
        .run(&["member", "keep", "--timeout=1s", &addresses(&cluster, &[leader, 9])])
        .await;
    unknown
        .exited_with(4)
        .assert_stderr_line(&["no member", &addresses(&cluster, &[9])]);
    let planned = ["member", "keep", "--dry-run", &addresses(&cluster, &[leader, dead])];
    let planned = cluster.run_ok(&planned).await;
    assert_eq!(planned.matches("would remove member").count(), 1, "{planned}");
    cluster.member(dead).kill();
    let refused = ["member", "keep", "--timeout=2s", &addresses(&cluster, &[leader, dead])];
    let refused = cluster.run(&refused).await.exited_with(4);
    refused.assert_stderr_line(&[&quorate_tests::label(dead), "does not respond"]);
    wait_for_members(&cluster, &[1, 2, 3]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn keep_contacts_no_member_unless_the_list_is_shorter() {
    let cluster = Cluster::empty();
    let (kept, endpoint) = (addresses(&cluster, &[1, 2, 3]), cluster.addresses(1).client.to_string());
    let keep = |count| {
        run([
            "member",
            "keep",
            &kept,
            "--timeout=200ms",
            "--endpoints",
            &endpoint,
            "--if-fewer-than",
            count,
            "--if-fewer-than=1",
        ])
    };
    keep("3").await.exited_with(0);
    keep("5").await.exited_with(4);
    // Before the first deployment, neither the variable nor the Secret exists.
    let first = [
        "member",
        "keep",
        &kept,
        "--endpoints",
        &endpoint,
        "--if-fewer-than=$(REPLICAS)",
        "--tls-ca-file=/missing",
    ];
    run(first).await.exited_with(0);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn member_that_restarts_during_a_shrink_regains_no_vote() {
    let mut cluster = Cluster::empty_with("rejoin = true\n");
    let (all, kept) = (addresses(&cluster, &[1, 2, 3]), addresses(&cluster, &[1]));
    for _ in 0..3 {
        cluster.add(&[format!("--peers={all}")]);
    }
    wait_for_members(&cluster, &[1, 2, 3]).await;
    let id = cluster.member(1).wait_ready().await.header.member_id.get();
    let demote = ["member", "keep", &kept, "--demote"];
    assert_eq!(cluster.run_ok(&demote).await.matches("demoted member").count(), 2);
    let undo = ["member", "keep", &all, "--among", &all, "--if-fewer-than=3"];
    cluster.run_ok(&undo).await;
    wait_for_members(&cluster, &[1, 2, 3]).await;

    cluster.run_ok(&demote).await;
    cluster.member(2).kill();
    cluster.member(2).start();
    let restarted = cluster
        .member(2)
        .wait_until("is ready", READY_WITHIN, |status| status.value.ready);
    restarted.await;
    let early = ["member", "keep", &kept, "--among", &all, "--timeout=5s"];
    cluster.run(&early).await.exited_with(4);
    cluster.member(2).kill();
    cluster.member(3).kill();
    let finish = ["member", "keep", &kept, "--among", &all, "--timeout=30s"];
    cluster.run_ok(&finish).await;
    wait_for_members(&cluster, &[id]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn keep_removes_dead_voters_first_and_its_only_endpoint_last() {
    let mut cluster = Cluster::start(5).await;
    let learner = [format!("--join={}", addresses(&cluster, &[1])), "--learner".to_owned()];
    let learner = cluster.add(&learner);
    learner
        .wait_until("follows", READY_WITHIN, |response| response.value.ready)
        .await;
    let load = Load::start(&cluster, 2, seed());
    load.wait_for_acknowledged(20, READY_WITHIN).await;
    // Removing member 1 or 2 before the dead members would end the quorum.
    for dead in [4, 5] {
        cluster.member(dead).kill();
    }
    let (kept, endpoint) = (addresses(&cluster, &[3]), cluster.addresses(1).client.to_string());
    let done = run(["member", "keep", &kept, "--endpoints", &endpoint])
        .await
        .exited_with(0);
    assert_eq!(done.stdout.matches("removed member").count(), 4, "{}", done.stdout);
    for running in [1, 2] {
        assert_eq!(cluster.member(running).wait_for_exit().await, Some(0));
    }
    for removed in [1, 2, 4, 5] {
        cluster.forget(removed);
    }
    let members = cluster.client().list_members().await.unwrap().value.members;
    let roles: Vec<_> = members.iter().map(|member| (member.id.get(), member.voter)).collect();
    assert_eq!(roles, [(3, true), (6, false)]);
    let repeated = cluster.run_ok(&["member", "keep", &kept]).await;
    assert!(repeated.contains("no other voter"), "{repeated}");
    cluster.assert_no_lost_writes(&load.stop().await).await;
}
