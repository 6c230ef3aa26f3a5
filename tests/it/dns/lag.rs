//! A member that is behind the majority, with clients that cannot see the staleness of a response.

use std::fs;

use quorate_tests::{Direction, ProcessEnvironment, Proxy, TrafficMode};

use super::*;
use crate::eureka::{self, Eureka};

const WEB: &str = "WeB.service.west.consul.";

/// Adds a learner, and drains one of two instances after more writes than the learner can receive during a test.
async fn drain_beside_a_slow_learner(cluster: &mut Cluster, token: Option<&str>, settings: &[(&str, String)]) -> Proxy {
    let proxy = Proxy::start(cluster.addresses(2).peer);
    let join = [
        "--learner".to_owned(),
        format!("--join={}", cluster.addresses(1).peer),
        format!("--advertise-peer={}", proxy.address()),
    ];
    let mut environment = ProcessEnvironment::default();
    let variables = settings.iter().map(|(name, value)| ((*name).to_owned(), value.into()));
    environment.variables.extend(variables);
    let learner = cluster.add_with(environment, cluster.addresses(2), &join);
    learner.wait_until("is ready", READY_WITHIN, |it| it.value.ready).await;
    proxy.set(Direction::ToServer, TrafficMode::Throttled { bytes_per_s: 64 << 10 });
    let mut leader = HttpApi::of(cluster.member(1));
    if let Some(token) = token {
        leader = leader.with("authorization", &format!("Bearer {token}"));
    }
    for _ in 0..40 {
        leader.send("PUT", "/v1/keys/large?raw", "x".repeat(400_000)).await.ok();
    }
    leader
        .send("POST", "/v1/services/web/instances/a/drain", "{}")
        .await
        .ok();
    proxy
}

async fn start_leader() -> Cluster {
    let cluster = Cluster::start_with(1, "").await;
    register(&cluster, "web", "a", "10.0.0.1", 80, &[]).await;
    register(&cluster, "web", "b", "10.0.0.2", 80, &[]).await;
    register(&cluster, "hidden", "a", "10.0.0.2", 81, &[]).await;
    cluster
}

#[tokio::test]
#[ignore = "long: clients"]
async fn learner_that_is_behind_omits_a_drained_instance_and_keeps_its_own_settings() {
    let (mut cluster, directory) = (start_leader().await, tempfile::tempdir().unwrap());
    let [admin, token] = ["admin", "dns"].map(|name| directory.path().join(name).display().to_string());
    cluster.run_ok(&["role", "set", "dns", "read default/web"]).await;
    for (role, file) in [("admin", &admin), ("dns", &token)] {
        cluster
            .run_ok(&["token", "create", "--role", role, "--out", file])
            .await;
    }
    let enforce = ["--token-file", &admin, "access", "enforce", "--peer-network-is-private"];
    cluster.run_ok(&enforce).await;
    let (dns, admin) = (DnsClient::of(&cluster, 2), fs::read_to_string(admin).unwrap());
    let settings = [
        ("QUORATE_LISTEN_DNS", dns.0.to_string()),
        ("QUORATE_DNS_TOKEN_FILE", token),
        ("QUORATE_DNS_TTL_MS", "7000".to_owned()),
        ("QUORATE_DATACENTER", "west".to_owned()),
    ];
    let _proxy = drain_beside_a_slow_learner(&mut cluster, Some(admin.trim()), &settings).await;

    dns.wait_for(WEB, &["10.0.0.2"]).await;
    let mut question = query(WEB, RecordType::A);
    question.set_edns(Edns::new());
    for response in [dns.send(&question).await, dns.send_over_tcp(&question).await] {
        assert_eq!(answers(&response), ["10.0.0.2"]);
        assert_eq!((response.metadata.id, response.answers[0].ttl), (7, 7));
        assert_eq!(response.queries[0].name().to_ascii(), WEB);
        assert!(response.edns.is_some());
    }
    let (_, readable) = dns.ask("2.0.0.10.in-addr.arpa.", RecordType::PTR).await;
    assert_eq!(readable, ["web.service.quorate."]);

    let item = |port| {
        let endpoint = json!({"address": "10.0.0.2", "port": port});
        json!({"register": {"service": "web", "id": format!("i{port}"), "endpoints": [endpoint]}})
    };
    let batch: Vec<_> = (1_000..1_200).map(item).collect();
    let leader = HttpApi::of(cluster.member(1)).with("authorization", &format!("Bearer {}", admin.trim()));
    leader
        .send("POST", "/v1/batch", json!({"items": batch}).to_string())
        .await
        .ok();
    eventually(READY_WITHIN, "the long response is current", async || {
        let count = dns.send_over_tcp(&query(WEB, RecordType::SRV)).await.answers.len();
        ensure(count == 201, format!("{count} records"))
    })
    .await;

    cluster.member(1).kill();
    // Without a voter, the learner answers from its own state.
    dns.wait_for(WEB, &["10.0.0.1", "10.0.0.2"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn learner_that_is_behind_sends_eureka_clients_away_only_while_it_knows_a_quorum() {
    let mut cluster = start_leader().await;
    let settings = [("QUORATE_LISTEN_EUREKA", eureka::address(&cluster, 2).to_string())];
    let _proxy = drain_beside_a_slow_learner(&mut cluster, None, &settings).await;
    let api = Eureka::of(&cluster, 2);
    let wait_for = async |expected| {
        eventually(READY_WITHIN, &format!("reads get {expected}"), async || {
            let found = [api.status("GET", "apps").await, api.status("GET", "apps/delta").await];
            ensure(found == [expected; 2], format!("{found:?}"))
        })
        .await;
    };
    wait_for(503).await;
    cluster.member(1).kill();
    wait_for(200).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn first_query_after_a_restart_omits_a_drained_instance() {
    let mut cluster = start_leader().await;
    let dns = DnsClient::of(&cluster, 2);
    let settings = [("QUORATE_LISTEN_DNS", dns.0.to_string())];
    let _proxy = drain_beside_a_slow_learner(&mut cluster, None, &settings).await;
    cluster.member(2).restart();
    let connect = async || TcpStream::connect(dns.0).await.map_err(|error| error.to_string());
    let mut connection = eventually(READY_WITHIN, "the port is open", connect).await;
    let response = exchange(&mut connection, &query("web.service.consul.", RecordType::A)).await;
    assert_eq!(answers(&response), ["10.0.0.2"]);
}
