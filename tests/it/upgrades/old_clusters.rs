//! Three killed members of each release, at different positions of their logs. See `tests/releases`.

use quorate_model::FeatureLevel;
use quorate_tests::{
    Cluster, ProcessEnvironment, READY_WITHIN, Release, SETTLED_WITHIN, ensure, eventually, run_program, service,
};

/// The instances whose registrations were acknowledged. Only the first member has the entry of another one.
const ACKNOWLEDGED: usize = 20;

/// A cluster with the data directories of a release, and no process yet.
async fn unpack(version: &str) -> Cluster {
    let cluster = Cluster::empty();
    let archive = format!("{}/releases/{version}-cluster.tar.xz", env!("CARGO_MANIFEST_DIR"));
    let arguments = ["-xJf", &archive, "-C", cluster.files().to_str().unwrap()];
    run_program("tar", &arguments).await.exited_with(0);
    cluster
}

/// Starts the next member. The members find each other at their new addresses.
fn start_next(cluster: &mut Cluster, environment: ProcessEnvironment) {
    let peers = [1, 2, 3].map(|number| cluster.addresses(number).peer.to_string());
    let addresses = cluster.addresses(cluster.members().len() as u64 + 1);
    cluster.add_with(environment, addresses, &[format!("--peers={}", peers.join(","))]);
}

async fn assert_complete(cluster: &Cluster) {
    for member in cluster.members() {
        member.wait_ready().await;
    }
    cluster.converge(SETTLED_WITHIN).await;
    let level = cluster.client().upgrade_status().await.unwrap().value.level;
    assert_eq!(level, FeatureLevel::SERVED);
    let listed = cluster.client().list_instances(&service("web")).await.unwrap();
    let ids: Vec<_> = listed
        .value
        .instances
        .iter()
        .map(|it| it.key().id.to_string())
        .collect();
    let missing: Vec<_> = (0..ACKNOWLEDGED)
        .filter(|number| !ids.contains(&format!("web-{number}")))
        .collect();
    assert_eq!(missing, [0; 0]);
}

/// Starts two members, and waits until they refuse reads because of the third one.
async fn start_without_third_member(version: &str) -> Cluster {
    let mut cluster = unpack(version).await;
    start_next(&mut cluster, ProcessEnvironment::default());
    start_next(&mut cluster, ProcessEnvironment::default());
    eventually(READY_WITHIN, "the refusal names the missing member", async || {
        let output = cluster.run(&["instances", "web", "--timeout=1s"]).await.stderr;
        let names_member = output.contains("feature level 4, but member 3") && output.contains("does not report");
        ensure(names_member && output.contains("NOT_READY"), output)
    })
    .await;
    cluster
}

#[tokio::test]
async fn members_of_each_release_reach_one_state_with_every_acknowledged_write() {
    let open = async |version| {
        let mut cluster = unpack(version).await;
        for _ in 0..3 {
            start_next(&mut cluster, ProcessEnvironment::default());
        }
        assert_complete(&cluster).await;
    };
    futures::future::join_all(["0.1.0", "0.2.0", "0.3.0", "0.4.0"].map(open)).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn old_cluster_serves_when_its_missing_member_returns() {
    let mut cluster = start_without_third_member("0.1.0").await;
    start_next(&mut cluster, ProcessEnvironment::default());
    assert_complete(&cluster).await;
}

#[tokio::test]
async fn old_cluster_serves_when_its_missing_member_is_removed() {
    let cluster = start_without_third_member("0.3.0").await;
    cluster.run_ok(&["upgrade", "status"]).await;
    cluster.run_ok(&["member", "remove", "3"]).await;
    assert_complete(&cluster).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn node_exits_beside_older_members_below_level_4() {
    let Some(release) = Release::last() else { return };
    let mut cluster = unpack("0.3.0").await;
    for _ in 0..3 {
        start_next(&mut cluster, release.environment());
    }
    let peer = cluster.addresses(1).peer.to_string();
    let member = cluster.member(3);
    member.wait_ready().await;
    member
        .wait_until("has the new addresses", READY_WITHIN, |status| {
            status.value.members[0].peer_address.to_string() == peer
        })
        .await;
    member.terminate().await;
    member.set_environment(ProcessEnvironment::default());
    member.start();
    assert_eq!(member.wait_for_exit().await, Some(2));
    assert!(member.log().contains("stop all members"), "{}", member.log());
    let joining = cluster.join(&[1]);
    assert_eq!(joining.wait_for_exit().await, Some(1));
    assert!(joining.log().contains("stop all members"), "{}", joining.log());
}
