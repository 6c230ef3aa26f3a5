//! A full disk: the cluster becomes read-only if its quorum needs that disk, loses nothing, and recovers when there is
//! space again.

use std::{fs, os::unix::fs::symlink, time::Duration};

use quorate_client::{Client, Error};
use quorate_model::{
    Availability, Consistency, InstanceKey, Metadata, NamespaceName,
    keys::{KeyName, Transaction},
};
use quorate_tests::{
    Cluster, Member, READY_WITHIN, SETTLED_WITHIN, Volume, ensure, eventually, key, parts, registration, report_figure,
    service, skip,
};
use tokio::task::JoinSet;

use crate::members::spares::restart_without_space;

const MIB: u64 = 1 << 20;

/// The size of the file system that fills up.
const VOLUME_MIB: u64 = 256;

const BALLAST_MIB: u64 = 32;

/// The cluster is read-only while less than this is free.
const FLOOR_MIB: u64 = 48;

/// A node releases its ballast when less than this is free.
const CRITICAL_MIB: u64 = 24;

/// Writers that fill the disk.
const WRITERS: usize = 8;

/// The member on the disk that fills up.
const VICTIM: u64 = 2;

/// The service of all instances that fill the disk.
const SERVICE: &str = "growing";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: faults"]
async fn full_disk_makes_the_cluster_read_only_and_loses_nothing() {
    let volume = match Volume::mount(VOLUME_MIB) {
        Ok(volume) => volume,
        Err(problem) => return skip(&format!("no file system can be mounted: {problem}")),
    };
    let cluster = start(&volume).await;
    // Otherwise, the other two would be a majority with space.
    let other = cluster.member(3);
    restart_without_space(other);
    other.wait_ready().await;
    let victim = cluster.member(VICTIM);
    let ballast = victim.data().join("ballast");
    wait_for_ballast(victim).await;

    // Another program takes most of the disk, and registrations take the rest.
    volume.fill("most", (FLOOR_MIB + 24) * MIB);
    let mut registered = fill_with_registrations(&cluster).await;
    wait_until_read_only(&cluster).await;
    let free = volume.free_bytes();
    report_figure(format_args!(
        "read-only after {} registrations with {free} bytes free",
        registered.len()
    ));
    assert!(free > 0, "writes must stop before the disk is full");
    assert_only_growth_is_rejected(&cluster, &mut registered).await;

    // The other program takes more: the ballast is released, so that necessary writes have space.
    volume.fill("last", CRITICAL_MIB * MIB);
    eventually(READY_WITHIN, "the ballast is released", async || {
        ensure(!ballast.exists(), format!("{} bytes are free", volume.free_bytes()))
    })
    .await;
    assert_only_growth_is_rejected(&cluster, &mut registered).await;
    victim.kill();
    victim.start();
    victim.wait_ready().await;
    assert_only_growth_is_rejected(&cluster, &mut registered).await;
    assert_instances(&cluster, &registered).await;

    // The last byte is taken: the member exits, and the others continue.
    volume.fill("rest", 0);
    let ended = async {
        while victim.is_running() {
            write_large_deletion(other.client()).await;
        }
    };
    tokio::time::timeout(SETTLED_WITHIN, ended)
        .await
        .expect("the member exits because its log has no space");
    assert_eq!(victim.wait_for_exit().await, Some(1));
    let log = victim.log();
    assert!(log.contains("No space left on device"), "{log}");
    volume.free("rest");
    victim.start();
    victim.wait_ready().await;
    assert_only_growth_is_rejected(&cluster, &mut registered).await;

    // Space is freed: the cluster accepts all writes again.
    volume.free("last");
    volume.free("most");
    assert_growth_is_accepted(&cluster, &mut registered).await;
    eventually(READY_WITHIN, "the ballast is allocated again", async || {
        ensure(ballast.exists(), format!("{} bytes are free", volume.free_bytes()))
    })
    .await;

    // The disk fills up while the node is down: it starts nevertheless.
    victim.kill();
    volume.fill("everything", 0);
    assert_eq!(volume.free_bytes(), 0);
    victim.start();
    victim.wait_ready().await;
    let log = victim.log();
    assert!(log.contains("deleting the ballast file before"), "{log}");
    volume.free("everything");
    assert_growth_is_accepted(&cluster, &mut registered).await;
    assert_instances(&cluster, &registered).await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn leader_with_a_full_disk_hands_over_stops_no_write_and_alone_can_stop() {
    let volume = match Volume::mount(VOLUME_MIB) {
        Ok(volume) => volume,
        Err(problem) => return skip(&format!("no file system can be mounted: {problem}")),
    };
    let cluster = start(&volume).await;
    wait_for_ballast(cluster.member(VICTIM)).await;
    let victim = cluster.member(VICTIM);
    let id = victim.id().to_string();
    cluster.run_ok(&["transfer-leader", "--to", &id]).await;
    volume.fill("most", (FLOOR_MIB - 8) * MIB);
    victim
        .wait_until("follows", SETTLED_WITHIN, |it| {
            it.header.leader.as_ref().is_some_and(|it| it.id != victim.id())
        })
        .await;
    let mut registered = Vec::new();
    assert_growth_is_accepted(&cluster, &mut registered).await;
    cluster.run_ok(&["member", "can-stop", &id, "--wait"]).await;
    let refused = cluster.run(&["member", "can-stop", "1"]).await.exited_with(1);
    refused.assert_stderr_line(&["is short of disk space"]);
    assert_instances(&cluster, &registered).await;
}

async fn wait_for_ballast(member: &Member) {
    eventually(READY_WITHIN, "the ballast is allocated", async || {
        let len = fs::metadata(member.data().join("ballast")).map_or(0, |file| file.len());
        ensure(len == BALLAST_MIB * MIB, format!("the file has {len} bytes"))
    })
    .await;
}

/// Starts three members, one of them with its data on `volume`.
async fn start(volume: &Volume) -> Cluster {
    let cluster = Cluster::empty_with(&format!(
        "min_free_disk_bytes = {}\ndisk_ballast_bytes = {}\n",
        FLOOR_MIB * MIB,
        BALLAST_MIB * MIB
    ));
    let data = volume.path().join("data");
    fs::create_dir(&data).unwrap();
    symlink(data, cluster.files().join(format!("member-{VICTIM}"))).unwrap();
    cluster.with_members(3).await
}

/// Registers large instances until the cluster is read-only, and returns the acknowledged ones.
async fn fill_with_registrations(cluster: &Cluster) -> Vec<InstanceKey> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = cluster.client_builder(writer).build().unwrap();
        writers.spawn(async move {
            let mut acknowledged = Vec::new();
            for number in 0.. {
                let key = key(SERVICE, &format!("{writer}-{number}"));
                match register(&client, &key).await {
                    Ok(()) => acknowledged.push(key),
                    Err(Error::Unavailable { .. }) => break,
                    Err(error) => panic!("{error}"),
                }
            }
            acknowledged
        });
    }
    writers.join_all().await.concat()
}

async fn register(client: &Client, key: &InstanceKey) -> Result<(), Error> {
    let mut parts = parts(80);
    let filling = (0..8).map(|number| (format!("filling-{number}"), "x".repeat(900)));
    parts.metadata = Metadata::parse(filling).unwrap();
    client
        .register(&key.service, &key.id, registration(parts))
        .await
        .map(|_| ())
}

/// The log first reuses the free space in its file, which small entries would take minutes to fill.
async fn write_large_deletion(client: &Client) {
    let keys = client.keys(NamespaceName::default());
    let names = (0..100).map(|number| format!("{number:01000}").parse::<KeyName>().unwrap());
    let deletion = names.fold(keys.transaction(), Transaction::delete);
    keys.transact(deletion).await.unwrap();
}

async fn wait_until_read_only(cluster: &Cluster) {
    for member in cluster.members() {
        let response = member
            .wait_until("reports a read-only cluster", READY_WITHIN, |response| {
                response.value.read_only.is_some()
            })
            .await;
        let reason = response.value.read_only.unwrap();
        assert!(reason.contains("disk"), "{reason}");
        assert!(response.value.ready, "a read-only cluster serves reads and removals");
        assert!(response.value.free_disk_bytes.is_some());
    }
    let status = cluster.run_ok(&["status"]).await;
    assert!(status.starts_with("degraded: "), "{status}");
    assert_eq!(status.matches("\nread-only: ").count(), 1, "{status}");
}

/// Asserts that every member rejects writes that grow the catalog, and accepts all other requests.
async fn assert_only_growth_is_rejected(cluster: &Cluster, registered: &mut Vec<InstanceKey>) {
    for number in 0..cluster.members().len() {
        let client = cluster
            .client_builder(number)
            .deadline(Duration::from_secs(2))
            .build()
            .unwrap();
        let error = register(&client, &key(SERVICE, "one-too-many")).await.unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
        assert!(
            error.to_string().contains("disk"),
            "the error does not name the disk: {error}"
        );

        let client = cluster.client_builder(number).build().unwrap();
        let removed = registered.swap_remove(0);
        let response = client.deregister(&removed.service, &removed.id, None).await.unwrap();
        assert!(response.value.existed, "{removed} was acknowledged");
        let drained = &registered[0];
        client
            .set_availability(&drained.service, &drained.id, None, Availability::Draining)
            .await
            .unwrap();
        let read = client.with_consistency(Consistency::Linearizable);
        read.get_instance(&drained.service, &drained.id).await.unwrap();
    }
}

async fn assert_growth_is_accepted(cluster: &Cluster, registered: &mut Vec<InstanceKey>) {
    for member in cluster.members() {
        member
            .wait_until("accepts all writes again", READY_WITHIN, |response| {
                response.value.read_only.is_none()
            })
            .await;
        let key = key(SERVICE, &format!("after-{}", registered.len()));
        // The member forwards the request to a leader that may learn of the free space a moment later.
        eventually(READY_WITHIN, "a registration is accepted", async || {
            register(member.client(), &key).await
        })
        .await;
        registered.push(key);
    }
}

/// Asserts that every member has all acknowledged instances, and no others.
async fn assert_instances(cluster: &Cluster, registered: &[InstanceKey]) {
    cluster.converge(SETTLED_WITHIN).await;
    let mut expected: Vec<_> = registered.iter().map(|key| key.id.clone()).collect();
    expected.sort();
    for member in cluster.members() {
        let found = ids(member).await;
        assert_eq!(found, expected, "member {}", member.number());
    }
}

async fn ids(member: &Member) -> Vec<quorate_model::InstanceId> {
    let client = member.client().with_consistency(Consistency::Stale);
    let listed = client.list_instances(&service(SERVICE)).await.unwrap();
    let mut ids: Vec<_> = listed.value.instances.iter().map(|it| it.key().id.clone()).collect();
    ids.sort();
    ids
}
