//! The progress of a member that is catching up.

use std::time::Duration;

use quorate_model::NamespaceName;
use quorate_tests::{Cluster, Direction, Load, Proxy, SETTLED_WITHIN, TrafficMode, ensure, eventually, seed};
use serde_json::json;
use tokio::time::timeout;

use super::{join, join_flags, wait_for_json};
use crate::{consul, consul::put_ok, http::client::HttpApi};

#[tokio::test]
#[ignore = "long: clusters"]
async fn slow_member_catches_up_from_one_snapshot_whose_progress_the_member_list_shows() {
    let mut cluster = Cluster::start_with(1, "snapshot_every_entries = 100\nlog_keep_entries = 10\n").await;
    // The snapshot has to exceed the buffers of the connection.
    let (keys, value) = (cluster.client().keys(NamespaceName::default()), "x".repeat(500_000));
    for number in 0..32 {
        let name = format!("large/{number}").parse().unwrap();
        keys.put(name, value.parse().unwrap()).await.unwrap();
    }
    let load = Load::start(&cluster, 1, seed());
    eventually(SETTLED_WITHIN, "the beginning of the log is purged", async || {
        let snapshots = cluster.member(1).log().matches("wrote a snapshot").count();
        ensure(snapshots >= 4, format!("{snapshots} snapshots"))
    })
    .await;
    let history = load.stop().await;

    let proxy = Proxy::start(cluster.addresses(2).peer);
    proxy.set(Direction::ToServer, TrafficMode::Throttled { bytes_per_s: 1 << 20 });
    let flags = join_flags(&cluster, &[&format!("--advertise-peer={}", proxy.address())]);
    cluster.add(&flags);
    let list = wait_for_json(&cluster, &["member", "list"], "a part is sent", |list| {
        matches!(list["members"][1]["catchUp"]["snapshotPercent"].as_u64(), Some(1..100))
    })
    .await;
    let member = &list["members"][1];
    assert_eq!(member["voter"], false, "{list}");
    assert!(member["catchUp"]["entriesBehind"].as_u64() >= Some(300), "{list}");
    let table = cluster.run_ok(&["member", "list"]).await;
    assert!(table.contains("CATCHING UP"), "{table}");

    proxy.set(Direction::ToServer, TrafficMode::Throttled { bytes_per_s: 256 << 10 });
    for number in 0..400 {
        keys.put("small".parse().unwrap(), number.to_string().parse().unwrap())
            .await
            .unwrap();
    }
    proxy.heal();
    wait_for_json(&cluster, &["member", "list"], "the member has caught up", |list| {
        list["members"][1]["voter"] == true && list["members"][1]["catchUp"].is_null()
    })
    .await;
    assert_eq!(cluster.member(2).log().matches("installed a snapshot").count(), 1);
    cluster.assert_no_lost_writes(&history).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn learner_that_cannot_keep_up_gets_a_snapshot_instead_of_delaying_the_purge() {
    let mut cluster = Cluster::start_with(1, "snapshot_every_entries = 100\nlog_keep_entries = 10\n").await;
    let proxy = Proxy::start(cluster.addresses(2).peer);
    join(
        &mut cluster,
        &["--learner", &format!("--advertise-peer={}", proxy.address())],
    )
    .await;
    proxy.set(Direction::ToServer, TrafficMode::Throttled { bytes_per_s: 32 << 10 });
    let keys = cluster.client().keys(NamespaceName::default());
    for number in 0..500 {
        let value = format!("{number}{}", "x".repeat(6_000));
        keys.put("hot".parse().unwrap(), value.parse().unwrap()).await.unwrap();
    }
    proxy.heal();
    eventually(SETTLED_WITHIN, "the learner installs a snapshot", async || {
        ensure(
            cluster.member(2).log().contains("installed a snapshot"),
            "it has received all entries",
        )
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn reports_at_a_learner_that_is_behind_keep_a_ttl_check_passing() {
    let mut cluster = Cluster::start_with(1, "").await;
    let proxy = Proxy::start(cluster.addresses(2).peer);
    let advertise = format!("--advertise-peer={}", proxy.address());
    let listen = format!("--listen-consul={}", consul::address(&cluster, 2));
    join(&mut cluster, &["--learner", &advertise, &listen]).await;
    let (learner, leader) = (consul::api(&cluster, 2), HttpApi::of(cluster.member(1)));
    let service = json!({"Name": "web", "Port": 80, "Check": {"TTL": "10s", "Status": "passing"}});
    put_ok(&learner, "/v1/agent/service/register", service).await;

    proxy.set(Direction::ToServer, TrafficMode::Throttled { bytes_per_s: 256 << 10 });
    for number in 0..30 {
        leader
            .send("PUT", &format!("/v1/keys/{number}?raw"), "x".repeat(400_000))
            .await
            .ok();
    }
    for _ in 0..10 {
        let report = learner.send("PUT", "/v1/agent/check/pass/service:web", "");
        timeout(Duration::from_secs(2), report)
            .await
            .expect_err("the learner is behind");
        let resolved = leader.get("/v1/services/web/instances").await.ok();
        assert_eq!(resolved["instances"].as_array().map(Vec::len), Some(1), "{resolved}");
    }
}
