//! Members that restart at other addresses.

use std::fs;

use quorate_model::Consistency;
use quorate_tests::{Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration, service};

/// Starts a process at address `at` with the data of the stopped member `from`. Returns the number of the new process.
fn move_data(cluster: &mut Cluster, from: u64, at: u64, flags: &[String]) -> u64 {
    let number = cluster.members().len() as u64 + 1;
    let data = cluster.member(from).data();
    let moved = fs::rename(&data, data.with_file_name(format!("member-{number}")));
    moved.expect("the data directory can be renamed");
    cluster.forget(from);
    cluster.add_at(cluster.addresses(at), flags).number()
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn cluster_recovers_after_all_members_change_addresses() {
    let mut cluster = Cluster::start(3).await;
    let (service, instance) = (service("s"), id("i"));
    let client = cluster.client();
    client
        .register(&service, &instance, registration(parts(80)))
        .await
        .unwrap();
    cluster.kill_all();
    // Members 1 and 2 swap addresses, as containers do when addresses are assigned in start order.
    let moves = [(1, 2), (2, 1), (3, 6)];
    let peers = moves.map(|(_, at)| cluster.addresses(at).peer.to_string());
    let flags = [format!("--join={}", peers.join(","))];
    for (from, at) in moves {
        move_data(&mut cluster, from, at, &flags);
    }
    for member in cluster.present() {
        member.wait_ready().await;
    }
    let client = cluster.client().with_consistency(Consistency::Linearizable);
    let found = client.list_instances(&service).await.unwrap();
    assert_eq!(found.value.instances.len(), 1);

    eventually(SETTLED_WITHIN, "the membership has the new addresses", async || {
        let listed = client.list_members().await.map_err(|error| error.to_string())?;
        let members = &listed.value.members;
        let is_recorded = members.iter().zip(moves).all(|(member, (_, at))| {
            let addresses = cluster.addresses(at);
            let recorded = [&member.peer_address, &member.client_address].map(ToString::to_string);
            recorded == [addresses.peer, addresses.client].map(|address| address.to_string())
        });
        ensure(is_recorded, format!("{members:#?}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn member_is_not_ready_until_the_leader_reaches_it() {
    let mut cluster = Cluster::start(3).await;
    cluster.member(3).kill();
    let (actual, wrong) = (cluster.addresses(4), cluster.addresses(9));
    let moved = move_data(&mut cluster, 3, 4, &[format!("--advertise-peer={}", wrong.peer)]);
    let member = cluster.member(moved);
    eventually(READY_WITHIN, "the member finds itself unreachable", async || {
        let log = member.log();
        ensure(log.contains("check `advertise_peer`"), log)
    })
    .await;
    assert!(!member.status().await.unwrap().value.ready);

    let (peer, client) = (actual.peer.to_string(), actual.client.to_string());
    let update = [
        "member",
        "update",
        "3",
        "--peer-address",
        &peer,
        "--client-address",
        &client,
    ];
    cluster.run_ok(&update).await;
    member.wait_ready().await;
}
