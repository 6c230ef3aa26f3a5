//! Nodes form one cluster, however they are started, and each of its members runs only once.

use std::{fs, process::Command};

use quorate_client::{ClusterResponse, Error, Reason, Status};
use quorate_model::Consistency;
use quorate_tests::{
    Cluster, Member, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration, service,
};

use crate::http::client::HttpApi;

#[cfg(feature = "long")]
mod one_name;

/// The flag `--peers` with the first `count` nodes, which is the same for each of them.
pub(crate) fn peers(cluster: &Cluster, count: u64) -> String {
    let peers: Vec<String> = (1..=count)
        .map(|number| cluster.addresses(number).peer.to_string())
        .collect();
    format!("--peers={}", peers.join(","))
}

pub(crate) async fn wait_for_log(member: &Member, words: &str) {
    eventually(
        READY_WITHIN,
        &format!("member {} logs {words:?}", member.number()),
        async || ensure(member.log().contains(words), member.log()),
    )
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn nodes_with_the_same_configuration_form_one_cluster() {
    for bootstrap in [false, true] {
        let mut cluster = Cluster::empty();
        let mut flags = vec![peers(&cluster, 3)];
        flags.extend(bootstrap.then(|| "--bootstrap".to_owned()));
        for _ in 0..3 {
            cluster.add(&flags);
        }
        for member in cluster.members() {
            let response = member.wait_ready().await;
            let first = cluster.member(1).status().await.unwrap();
            assert_eq!(response.header.cluster_id, first.header.cluster_id);
        }
        cluster
            .member(1)
            .wait_until("has three voters", READY_WITHIN, |response| {
                response.value.members.iter().filter(|member| member.voter).count() == 3
            })
            .await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn nodes_wait_for_a_silent_peer_before_they_bootstrap_a_cluster() {
    let mut cluster = Cluster::empty();
    let flags = [peers(&cluster, 3)];
    cluster.add(&flags);
    cluster.add(&flags);
    let silent = cluster.addresses(3).peer.to_string();
    wait_for_log(cluster.member(1), &silent).await;
    assert!(
        cluster
            .members()
            .iter()
            .all(|member| !member.log().contains("bootstrapping a cluster"))
    );
    let http = HttpApi::of(cluster.member(1));
    let [live, ready, list] = [
        http.get("/livez").await,
        http.get("/readyz").await,
        http.get("/v1/services").await,
    ];
    assert_eq!([live.status, ready.status, list.status], [200, 503, 503]);
    let status = cluster.run(&["status", "--timeout=3s"]).await.exited_with(4);
    status.assert_stderr_line(&["waits for a cluster", &silent]);
    cluster.add(&flags);
    for member in cluster.members() {
        member.wait_ready().await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn listed_node_that_lost_its_data_creates_no_cluster_beside_an_unlisted_member() {
    let start = async |learner: bool| {
        let mut cluster = Cluster::empty();
        cluster.add(&[peers(&cluster, 1)]).wait_ready().await;
        let mut flags = vec![format!("--join={}", cluster.addresses(1).peer)];
        flags.extend(learner.then(|| "--learner".to_owned()));
        let has_role = |response: &ClusterResponse<Status>| {
            response.value.ready && response.value.members.last().is_some_and(|last| last.voter != learner)
        };
        cluster
            .add(&flags)
            .wait_until("has its role", READY_WITHIN, has_role)
            .await;
        let lost = cluster.member(1);
        lost.kill();
        fs::remove_dir_all(lost.data()).unwrap();
        lost.start();
        wait_for_log(lost, "still waiting for a cluster").await;
        if !learner {
            wait_for_log(lost, "restore a backup").await;
        }
        assert_eq!(
            lost.log().matches("bootstrapping a cluster").count(),
            1,
            "only at the first start"
        );
        assert_eq!(lost.status().await.unwrap_err().reason(), Some(Reason::NotReady));
    };
    tokio::join!(start(false), start(true));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn bootstrapping_node_that_lost_its_data_creates_no_second_cluster() {
    let mut cluster = Cluster::empty();
    let flags = [peers(&cluster, 3), "--bootstrap".to_owned()];
    for _ in 0..3 {
        cluster.add(&flags);
    }
    for member in cluster.members() {
        member.wait_ready().await;
        // With only two voters, the loss of one would end the quorum.
        let promoted = member.wait_until("knows three voters", READY_WITHIN, |status| {
            status.value.members.iter().filter(|member| member.voter).count() == 3
        });
        promoted.await;
    }
    let client = cluster.client();
    client
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await
        .unwrap();
    // Any of the nodes may have bootstrapped the cluster.
    let bootstrapper = cluster
        .members()
        .iter()
        .find(|member| member.log().contains("bootstrapping a cluster"));
    let lost = bootstrapper
        .expect("one of the nodes bootstrapped the cluster")
        .number();
    cluster.kill_all();
    fs::remove_dir_all(cluster.member(lost).data()).unwrap();
    for member in cluster.members() {
        member.start();
    }
    assert_eq!(cluster.member(lost).wait_for_exit().await, Some(1));
    let log = cluster.member(lost).log();
    assert!(log.contains("--replace"), "the error names a solution: {log}");
    cluster.forget(lost);
    for member in cluster.present() {
        member.wait_ready().await;
    }
    let client = cluster.client().with_consistency(Consistency::Linearizable);
    let found = client.list_instances(&service("s")).await.unwrap();
    assert_eq!(found.value.instances.len(), 1);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn only_member_of_a_cluster_stops_when_a_peer_belongs_to_another() {
    let mut cluster = Cluster::empty();
    let named = cluster.addresses(2).peer;
    // Its peers are silent, so it bootstraps a cluster of its own.
    let flags = ["--bootstrap".to_owned(), format!("--peers={named}")];
    cluster.add(&flags).wait_ready().await;
    cluster.add(&["--bootstrap".to_owned()]).wait_ready().await;
    let join = format!("--join={named}");
    cluster.add(&[join]).wait_ready().await;

    let lone_member = cluster.member(1);
    for _ in 0..2 {
        assert_eq!(lone_member.wait_for_exit().await, Some(1));
        assert!(
            lone_member.log().contains(&format!("remove {named} from `peers`")),
            "{}",
            lone_member.log()
        );
        // After a restart, it stops again.
        lone_member.start();
    }
    lone_member.kill();
    for member in [cluster.member(2), cluster.member(3)] {
        assert!(
            member.status().await.unwrap().value.ready,
            "the other cluster continues"
        );
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn healthy_cluster_continues_when_a_peer_bootstraps_another() {
    let mut cluster = Cluster::empty();
    let flags = [peers(&cluster, 2)];
    cluster.add(&flags);
    cluster.add(&flags);
    for member in cluster.members() {
        member.wait_ready().await;
    }
    // A new node without peers takes over the address of the second member.
    cluster.member(2).kill();
    // A call of the first member would keep the node from bootstrapping.
    cluster.member(1).pause_and_wait().await;
    let addresses = cluster.addresses(2);
    let stranger = cluster.add_at(addresses, &["--bootstrap".to_owned()]);
    stranger.wait_ready().await;
    let first = cluster.member(1);
    first.resume();
    let refused = first
        .client()
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await;
    let reason = refused.map(drop).map_err(|error: Error| error.reason());
    assert_ne!(reason, Err(Some(Reason::Internal)));
    assert!(first.is_running(), "a member without a quorum keeps running");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn copied_data_directory_is_rejected_whichever_process_starts_first() {
    let cluster = Cluster::start(3).await;
    let (original, other) = (cluster.member(2), cluster.member(3));
    let copy_data = || {
        fs::remove_dir_all(other.data()).unwrap();
        let directories = [original.data(), other.data()];
        assert!(
            Command::new("cp")
                .arg("-a")
                .args(directories)
                .status()
                .unwrap()
                .success()
        );
    };
    // The write needs the acknowledgement of the running process, so the data of the stopped process lacks an entry.
    let assert_rejected = async |stopped: &Member, running: &Member| {
        let client = cluster.member(1).client();
        eventually(SETTLED_WITHIN, "a write succeeds", async || {
            let (service, id) = (service("s"), id(&stopped.number().to_string()));
            let written = client.register(&service, &id, registration(parts(80))).await;
            written.map_err(|error| error.to_string())
        })
        .await;
        stopped.start();
        assert_eq!(stopped.wait_for_exit().await, Some(1));
        let log = stopped.log();
        let [running, own] = [running, stopped].map(|member| member.addresses().peer);
        let phrases = [format!("another process at {running}"), format!("this one at {own}")];
        assert!(phrases.iter().all(|phrase| log.contains(phrase)), "{log}");
    };
    other.terminate().await;
    // A running member renames files, which makes `cp` fail.
    original.pause_and_wait().await;
    copy_data();
    original.resume();
    assert_rejected(other, original).await;

    // Now the copy starts while the original is down, and contacts the other members.
    original.terminate().await;
    copy_data();
    other.start();
    eventually(SETTLED_WITHIN, "the copy is ready", async || {
        let response = other.status().await.map_err(|error| error.to_string())?;
        ensure(response.value.ready, format!("{response:?}"))
    })
    .await;
    assert_rejected(original, other).await;
}
