//! Barriers after an outage of the members or the network, while xDS clients may be backing off.

use std::time::Duration;

use quorate_tests::{Proxy, TrafficMode, run};
use tokio::time::sleep;
use tonic::transport::Channel;

use super::*;

const LISTENERS: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";

/// Long enough for a backoff of more than twice the 15 s for which any restarted member is listed.
const OUTAGE: Duration = Duration::from_secs(11);

fn has_roster(member: &Member) -> bool {
    let bytes = std::fs::read(member.data().join("snapshots/xds-rosters")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).contains("edge-1")
}

#[tokio::test]
#[ignore = "long: xds"]
async fn barrier_after_an_outage_names_only_the_member_that_had_xds_clients() {
    let cluster = Cluster::start(3).await;
    register(&HttpApi::of(cluster.member(2)), "web", 80, json!({})).await;
    register(&HttpApi::of(cluster.member(2)), "db", 80, json!({})).await;
    let mut ads = open(cluster.member(2), false, node("edge-1", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    ads.accept().await;
    cluster.converge(SETTLED_WITHIN).await;
    let record = cluster.member(2).data().join("snapshots/xds-clients");
    eventually(SETTLED_WITHIN, "the client is recorded", async || {
        ensure(
            std::fs::read_to_string(&record).is_ok_and(|text| text.contains("default/web"))
                && cluster.members().iter().all(has_roster),
            "it is not",
        )
    })
    .await;
    cluster.kill_all();
    drop(ads);
    sleep(OUTAGE).await;
    cluster.members().iter().for_each(Member::start);
    for member in cluster.members() {
        member.wait_ready().await;
    }

    eventually(
        SETTLED_WITHIN,
        "the client is missing at both other members",
        async || {
            for member in [1, 3] {
                let listed = HttpApi::of(cluster.member(member)).get("/v1/xds/clients").await.ok();
                ensure(listed["clients"][0]["nodeId"] == "edge-1", listed.to_string())?;
            }
            Ok::<_, String>(())
        },
    )
    .await;
    cluster.run_ok(&["xds", "dismiss", "--all"]).await;
    let drain = |timeout| ["drain", "web", "--id=80", "--wait", "--wait-timeout", timeout];
    let output = cluster.run(&drain("18s")).await.exited_with(4).stdout;
    let member = format!("\nmember {}", cluster.member(2).id());
    for expected in ["1 laggard,", &member, "xDS clients back off"] {
        assert!(output.contains(expected), "{output}");
    }
    cluster
        .run_ok(&["drain", "db", "--id=80", "--wait", "--wait-timeout=5s"])
        .await;
    cluster.run_ok(&drain("60s")).await;
}

#[tokio::test]
#[ignore = "long: xds"]
async fn barrier_names_each_client_that_is_cut_off_until_it_returns_to_any_member() {
    let cluster = Cluster::start(2).await;
    register(&HttpApi::of(cluster.member(1)), "web", 80, json!({})).await;
    let (network, mut clients) = (Proxy::start(cluster.member(1).addresses().client), Vec::new());
    for is_delta in [false, true] {
        let channel = Channel::from_shared(format!("http://{}", network.address())).unwrap();
        let mut ads = Ads::new(channel.connect().await.unwrap(), is_delta, node("edge", &[]), None);
        ads.subscribe(ENDPOINTS, &["web"]);
        clients.push((is_delta, ads.accept().await.version, ads));
    }
    network.set_both(TrafficMode::BlackHole);
    // Longer than the keepalive of the member, and the time for which any disconnected client is named.
    sleep(Duration::from_secs(40)).await;

    let (drain, mut returned) = (["drain", "web", "--id=80", "--wait", "--wait-timeout=3s"], Vec::new());
    for (member, (is_delta, version, _)) in (1..).zip(&clients) {
        let output = cluster.run(&drain).await.exited_with(4).stdout;
        assert!(output.contains(&format!("{} laggard", 3 - member)), "{output}");
        let mut ads = open(cluster.member(member), *is_delta, node("edge", &[])).await;
        ads.resume(ENDPOINTS, &["web"], &["web"], version);
        ads.accept().await;
        returned.push(ads);
    }
    cluster.run_ok(&drain).await;
}

#[tokio::test]
#[ignore = "long: xds"]
async fn barrier_names_the_clients_of_a_removed_member_until_they_arrive_at_another_member() {
    for is_orderly in [false, true] {
        let cluster = Cluster::start(3).await;
        let (leader, followers) = (cluster.leader().await, cluster.followers().await);
        let (removed, remaining) = (followers[0], [leader, followers[1]]);
        for service in ["web", "db"] {
            register(&HttpApi::of(removed), service, 80, json!({})).await;
        }
        let mut ads = open(removed, false, node("edge-1", &[])).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        let version = ads.accept().await.version;
        eventually(SETTLED_WITHIN, "the client is stored", async || {
            ensure(remaining.into_iter().all(has_roster), "no file")
        })
        .await;
        if is_orderly {
            removed.terminate().await;
        } else {
            removed.pause();
        }
        leader.client().remove_member(removed.id()).await.unwrap();
        for member in remaining.iter().filter(|_| !is_orderly) {
            member.restart();
            member.wait_ready().await;
        }

        let endpoint = leader.addresses().client.to_string();
        let drain = |service, timeout| run(["drain", service, "--id=80", "--wait", timeout, "--endpoints", &endpoint]);
        if !is_orderly {
            // The frozen member may have accepted any number of further clients.
            let address = removed.addresses().client.to_string();
            let output = drain("db", "--wait-timeout=25s").await.exited_with(4).stdout;
            assert!(output.contains("1 laggard,") && output.contains(&address), "{output}");
            let dismissal = run(["xds", "dismiss", "--address", &address, "--endpoints", &endpoint]);
            dismissal.await.exited_with(0);
        }
        drain("db", "--wait-timeout=60s").await.exited_with(0);
        let output = drain("web", "--wait-timeout=3s").await.exited_with(4).stdout;
        for expected in ["1 laggard,", "client edge-1", &format!("at member {}", removed.id())] {
            assert!(output.contains(expected), "{output}");
        }
        let mut moved = open(remaining[1], false, node("edge-1", &[])).await;
        moved.resume(ENDPOINTS, &["web"], &["web"], &version);
        moved.accept().await;
        drain("web", "--wait-timeout=10s").await.exited_with(0);
    }
}

#[tokio::test]
async fn removal_of_a_silent_member_warns_and_barriers_name_its_client_until_the_dismissal() {
    let cluster = Cluster::start(3).await;
    let (leader, removed) = (cluster.leader().await, cluster.followers().await[0]);
    register(&HttpApi::of(removed), "web", 80, json!({})).await;
    let mut ads = open(removed, false, node("edge-1", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    ads.accept().await;
    eventually(SETTLED_WITHIN, "the client is stored", async || {
        ensure(has_roster(leader), "no file")
    })
    .await;
    removed.kill();
    // The silence after which the command warns.
    sleep(Duration::from_secs(2)).await;
    let endpoint = format!("--endpoints={}", leader.addresses().client);
    let removal = run(["member", "remove", &removed.id().to_string(), &endpoint]).await;
    removal.exited_with(0).assert_stderr_line(&["stop its process"]);
    eventually(SETTLED_WITHIN, "the client is named", async || {
        let drain = run(["drain", "web", "--id=80", "--wait", "--wait-timeout=1s", &endpoint]).await;
        let output = drain.exited_with(4).stdout;
        ensure(output.contains("client edge-1"), output)
    })
    .await;
    run(["xds", "dismiss", "web", "--all", &endpoint]).await.exited_with(0);
    let drain = run(["drain", "web", "--id=80", "--wait", "--wait-timeout=1s", &endpoint]).await;
    assert!(!drain.stdout.contains("xds dismiss"), "{}", drain.stdout);
}

#[tokio::test]
async fn barrier_names_a_go_client_that_has_a_listener_without_its_endpoints() {
    let cluster = Cluster::start(1).await;
    register(&HttpApi::of(cluster.member(1)), "web", 80, json!({})).await;
    let mut go = node("go-1", &[]);
    go.user_agent_name = "gRPC Go".to_owned();
    let mut ads = open(cluster.member(1), false, go).await;
    ads.subscribe(LISTENERS, &["web"]);
    ads.accept().await;
    let drain = |timeout| ["drain", "web", "--id=80", "--wait", "--wait-timeout", timeout];
    let output = cluster.run(&drain("1s")).await.exited_with(4).stdout;
    assert!(output.contains("client go-1"), "{output}");
    ads.unsubscribe(LISTENERS, "web");
    cluster.run_ok(&drain("30s")).await;
}

#[tokio::test]
#[ignore = "long: xds"]
async fn orderly_restart_leaves_each_client_missing_that_has_not_exited_before() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let (network, mut clients) = (Proxy::start(member.addresses().client), Vec::new());
    for (name, address) in [
        ("cut", network.address()),
        ("reached", member.addresses().client),
        ("exited", member.addresses().client),
    ] {
        let channel = Channel::from_shared(format!("http://{address}")).unwrap();
        let mut ads = Ads::new(channel.connect().await.unwrap(), false, node(name, &[]), None);
        ads.subscribe(ENDPOINTS, &["web"]);
        ads.accept().await;
        clients.push(ads);
    }
    network.set_both(TrafficMode::BlackHole);
    // Longer than the time in which data counts as a sign of life.
    sleep(Duration::from_secs(2)).await;
    let wait_for_list = async || {
        eventually(SETTLED_WITHIN, "two clients are listed", async || {
            let listed = cluster.run_ok(&["xds", "clients"]).await;
            let found = ["\ncut ", "\nreached ", "\nexited "].map(|name| listed.contains(name));
            ensure(found == [true, true, false], listed)
        })
        .await;
    };
    drop(clients.pop());
    wait_for_list().await;
    member.terminate().await;
    member.start();
    member.wait_ready().await;
    wait_for_list().await;
}

#[tokio::test]
#[ignore = "long: xds"]
async fn orderly_removal_of_a_node_that_keeps_its_port_needs_no_dismissal() {
    let mut cluster = Cluster::empty_with("rejoin = true\n");
    let peers = [1, 2, 3].map(|number| cluster.addresses(number).peer.to_string());
    for _ in &peers {
        cluster.add(&[format!("--peers={}", peers.join(","))]);
    }
    for member in cluster.members() {
        member.wait_ready().await;
    }
    let (leader, removed) = (cluster.leader().await, cluster.followers().await[0]);
    register(&HttpApi::of(leader), "db", 80, json!({})).await;
    let mut ads = open(leader, false, node("edge-1", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    ads.accept().await;
    eventually(SETTLED_WITHIN, "the client is stored", async || {
        ensure(cluster.members().iter().all(has_roster), "no file")
    })
    .await;
    let id = removed.wait_ready().await.header.member_id;
    leader.client().remove_member(id).await.unwrap();
    let endpoint = format!("--endpoints={}", leader.addresses().client);
    let drain = run(["drain", "db", "--id=80", "--wait", "--wait-timeout=60s", &endpoint]);
    drain.await.exited_with(0);
}

#[tokio::test]
#[ignore = "long: xds"]
async fn barrier_after_a_restore_names_the_former_member_until_the_dismissal() {
    let (cluster, mut restored) = (Cluster::start(1).await, Cluster::empty());
    register(&HttpApi::of(cluster.member(1)), "web", 80, json!({})).await;
    let revision = cluster.member(1).wait_ready().await.header.revision;
    let mut ads = open(cluster.member(1), false, node("edge-1", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    ads.accept().await;
    let recorded = cluster
        .member(1)
        .wait_until("has recorded the use", SETTLED_WITHIN, |it| {
            it.header.revision > revision
        });
    recorded.await;
    let file = cluster.files().join("snapshot");
    cluster.run_ok(&["snapshot", "save", file.to_str().unwrap()]).await;
    crate::deployment::backup::restore(&restored, &file).await;
    restored.add(&["--bootstrap".to_owned()]);
    restored.member(1).wait_ready().await;

    let address = cluster.addresses(1).client.to_string();
    let drain = |timeout| ["drain", "web", "--id=80", "--wait", "--wait-timeout", timeout];
    let output = restored.run(&drain("2s")).await.exited_with(4).stdout;
    assert!(output.contains(&address), "{output}");
    restored.run_ok(&["xds", "dismiss", "--address", &address]).await;
    restored.run_ok(&drain("60s")).await;
}

#[tokio::test]
#[ignore = "long: xds"]
async fn only_the_first_client_of_a_cluster_needs_a_quorum() {
    let cluster = Cluster::start(3).await;
    register(&HttpApi::of(cluster.member(1)), "web", 80, json!({})).await;
    cluster.converge(SETTLED_WITHIN).await;
    let connect = async || {
        let mut ads = open(cluster.member(1), false, node("edge", &[])).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        ads.try_next().await.map(|update| update.ports())
    };
    let others = [cluster.member(2), cluster.member(3)];
    for member in others {
        member.pause_and_wait().await;
    }
    let refusal = connect().await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    assert!(refusal.message().contains("the first xDS client"), "{refusal}");

    for member in others {
        member.resume();
    }
    let ports = eventually(SETTLED_WITHIN, "the member has a quorum again", async || {
        connect().await.map_err(|refusal| refusal.to_string())
    })
    .await;
    for member in others {
        member.pause_and_wait().await;
    }
    assert_eq!(connect().await.unwrap(), ports);
}

#[tokio::test]
async fn service_is_recorded_before_a_client_gets_its_endpoints() {
    let cluster = Cluster::start(1).await;
    let (member, services) = (cluster.member(1), ["web", "db", "cache"]);
    for service in services {
        register(&HttpApi::of(member), service, 80, json!({})).await;
    }
    for service in services {
        let mut ads = open(member, false, node(service, &[])).await;
        ads.subscribe(ENDPOINTS, &[service]);
        ads.accept().await;
        let text = std::fs::read_to_string(member.data().join("snapshots/xds-clients")).unwrap_or_default();
        assert!(text.contains(&format!("default/{service}")), "no {service} in {text:?}");
    }
}

#[tokio::test]
#[ignore = "long: xds"]
async fn member_that_cannot_record_a_service_sends_its_client_to_another_member() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    register(&HttpApi::of(member), "web", 80, json!({})).await;
    let connect = async || {
        let mut ads = open(member, false, node("edge", &[])).await;
        ads.subscribe(ENDPOINTS, &["web"]);
        ads.try_next().await.map(|update| update.ports())
    };
    let record = member.data().join("snapshots/xds-clients");
    std::fs::create_dir(&record).unwrap();
    let refusal = connect().await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    assert!(
        refusal.message().contains("cannot write to its data directory"),
        "{refusal}"
    );
    std::fs::remove_dir(&record).unwrap();
    connect().await.unwrap();
}
