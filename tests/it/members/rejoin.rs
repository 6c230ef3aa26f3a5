//! With `rejoin`, a node returns to its cluster without an operator, after the loss of its data or a removal.

use std::fs;

use quorate_tests::{Cluster, Load, Member, READY_WITHIN, ensure, eventually, seed};

use crate::{
    http::client::HttpApi,
    members::{
        bootstrapping::{peers, wait_for_log},
        replace::wait_for_members,
    },
};

/// Concurrent writers: enough that some write is always in flight during a change.
const WRITERS: usize = 2;

/// Starts three nodes with `rejoin`.
async fn start() -> Cluster {
    let mut cluster = Cluster::empty_with("rejoin = true\n");
    let peers = peers(&cluster, 3);
    for _ in 0..3 {
        cluster.add(std::slice::from_ref(&peers));
    }
    wait_for_members(&cluster, &[1, 2, 3]).await;
    cluster
}

async fn id_of(member: &Member) -> u64 {
    member.wait_ready().await.header.member_id.get()
}

fn lose_data(member: &Member) {
    member.kill();
    fs::remove_dir_all(member.data()).expect("the data directory can be removed");
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn leader_that_lost_its_data_replaces_itself() {
    let cluster = start().await;
    let load = Load::start(&cluster, WRITERS, seed());
    load.wait_for_acknowledged(20, READY_WITHIN).await;
    let lost = cluster.leader().await;
    let old = id_of(lost).await;
    lose_data(lost);
    lost.start();
    assert_eq!(id_of(lost).await, 4);
    let ids: Vec<u64> = (1..=4).filter(|id| *id != old).collect();
    wait_for_members(&cluster, &ids).await;
    cluster.assert_no_lost_writes(&load.stop().await).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn removed_member_stays_idle_and_joins_at_its_next_start() {
    let cluster = start().await;
    let removed = cluster.member(2);
    let old = id_of(removed).await;
    cluster.run_ok(&["member", "remove", &old.to_string()]).await;
    wait_for_log(removed, "staying idle").await;
    wait_for_log(removed, "stopped").await;
    let http = HttpApi::of(removed);
    let (live, ready) = (http.get("/livez").await, http.get("/readyz").await);
    assert_eq!([live.status, ready.status], [200, 503]);
    let refusal = removed.status().await.unwrap_err().to_string();
    assert!(refusal.contains("restart the node"), "{refusal}");
    let mut ids: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    wait_for_members(&cluster, &ids).await;

    removed.terminate().await;
    removed.start();
    assert_eq!(id_of(removed).await, 4);
    ids.push(4);
    wait_for_members(&cluster, &ids).await;
    let former = fs::read_dir(removed.data().join("former")).unwrap().next().unwrap();
    let (former, saved) = (former.unwrap().path(), cluster.files().join("former.snapshot"));
    let [former, saved] = [&former, &saved].map(|path| path.to_str().unwrap());
    let saving = quorate_tests::run(["snapshot", "save", "--data-dir", former, saved]);
    saving.await.exited_with(0);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn member_that_was_removed_while_it_was_stopped_joins_at_once() {
    let cluster = start().await;
    let removed = cluster.followers().await[0];
    let old = id_of(removed).await;
    removed.terminate().await;
    cluster.run_ok(&["member", "remove", &old.to_string()]).await;
    removed.start();
    assert_eq!(id_of(removed).await, 4);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn majority_that_lost_its_data_waits_and_names_the_restore() {
    let cluster = start().await;
    let lost = [cluster.member(1), cluster.member(2)];
    lost.into_iter().for_each(lose_data);
    lost.into_iter().for_each(Member::start);
    for member in lost {
        wait_for_log(member, "docs/operate/backups.md#restore").await;
        assert_eq!(HttpApi::of(member).get("/readyz").await.status, 503);
    }
    let logs: String = cluster.members().iter().map(Member::log).collect();
    assert_eq!(
        logs.matches("bootstrapping a cluster").count(),
        1,
        "only at the first start"
    );
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn removed_member_creates_no_cluster_although_it_has_bootstrap() {
    let mut cluster = Cluster::empty_with("rejoin = true\n");
    let peers = peers(&cluster, 2);
    cluster.add(&[peers.clone(), "--bootstrap".to_owned()]);
    cluster.add(&[peers]);
    wait_for_members(&cluster, &[1, 2]).await;
    let removed = cluster.member(1);
    cluster
        .run_ok(&["member", "remove", &id_of(removed).await.to_string()])
        .await;
    wait_for_log(removed, "staying idle").await;
    cluster.member(2).kill();
    removed.terminate().await;
    removed.start();
    wait_for_log(removed, "has accepted the node yet").await;
    cluster.member(2).start();
    assert_eq!(id_of(removed).await, 3);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn nodes_of_removed_members_do_not_agree_to_a_new_cluster() {
    let cluster = start().await;
    let kept = cluster.member(1);
    cluster
        .run_ok(&["member", "keep", &kept.addresses().peer.to_string()])
        .await;
    for removed in [cluster.member(2), cluster.member(3)] {
        wait_for_log(removed, "staying idle").await;
        removed.terminate().await;
    }
    let waits = kept.log().matches("not all nodes agree").count();
    lose_data(kept);
    cluster.members().iter().for_each(Member::start);
    eventually(READY_WITHIN, "the node without data waits", async || {
        ensure(kept.log().matches("not all nodes agree").count() > waits, kept.log())
    })
    .await;
    wait_for_log(cluster.member(2), "docs/operate/backups.md#restore").await;
}
