//! A member that is behind the majority, with clients that cannot see the staleness of a response.

use std::{fs, time::Duration};

use futures::future::select_all;
use hickory_proto::rr::rdata::opt::EdnsOption;
use quorate_tests::{Direction, ProcessEnvironment, Proxy, TrafficMode};
use tokio::time::{interval, sleep};

use super::*;
use crate::{
    consul,
    eureka::{self, Eureka},
};

const WEB: &str = "WeB.service.west.consul.";

/// The addresses of `s0` to `s9` at the leader. A distant learner gets the second address only by a forwarded query.
const FORWARDED: [&str; 2] = ["10.0.0.2", "10.0.0.5"];

/// A flood takes most of a processor from an unoptimized member, whose queries time out if it gets less.
static FLOOD: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Adds a learner, and drains one of two instances after more writes than the learner can receive during a test.
/// With a `link`, the learner knows no other address of the leader. The learner has at most 160 DNS connections.
async fn drain_beside_a_slow_learner(
    cluster: &mut Cluster,
    link: Option<&Proxy>,
    token: Option<&str>,
    settings: &[(&str, String)],
) -> Proxy {
    let proxy = Proxy::start(cluster.addresses(2).peer);
    let join = [
        "--learner".to_owned(),
        format!("--join={}", link.map_or(cluster.addresses(1).peer, Proxy::address)),
        format!("--advertise-peer={}", proxy.address()),
    ];
    let mut environment = ProcessEnvironment {
        wrapper: ["prlimit", "--nofile=4096"].map(str::to_owned).into(),
        ..ProcessEnvironment::default()
    };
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
#[ignore = "long: dns"]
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
    let _proxy = drain_beside_a_slow_learner(&mut cluster, None, Some(admin.trim()), &settings).await;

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
    for _ in 0..5 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(dns.ask(WEB, RecordType::A).await.1, ["10.0.0.2"]);
    }
    let (_, own) = dns.ask("web.service.quorate.", RecordType::A).await;
    assert_eq!(
        own,
        ["10.0.0.2"],
        "a new question has the own state and the last filter"
    );
    let forwarded = dns.send_over_tcp(&query(WEB, RecordType::SRV)).await;
    assert_eq!((forwarded.answers.len(), forwarded.answers[0].ttl), (201, 7));
    assert_eq!(
        (forwarded.metadata.id, &*forwarded.queries[0].name().to_ascii()),
        (7, WEB)
    );
}

#[tokio::test]
#[ignore = "long: dns"]
async fn learner_that_is_behind_sends_eureka_clients_away_only_while_it_knows_a_quorum() {
    let mut cluster = start_leader().await;
    let settings = [("QUORATE_LISTEN_EUREKA", eureka::address(&cluster, 2).to_string())];
    let _proxy = drain_beside_a_slow_learner(&mut cluster, None, None, &settings).await;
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

/// Waits until the learner has a filter of the current state. The next filter may have begun earlier, and the third
/// request shows that the second filter has arrived.
async fn wait_for_a_new_filter(cluster: &Cluster) {
    let sent = async || {
        let series = r#"{protocol="dns",method="Dns.Synchronize",result="ok"} "#;
        let metrics = HttpApi::of(cluster.member(1)).get("/metrics").await;
        let text = String::from_utf8_lossy(&metrics.body);
        let count = text.lines().find_map(|line| line.split_once(series));
        count.map_or(0, |(_, count)| count.parse::<u64>().unwrap())
    };
    let before = sent().await;
    eventually(READY_WITHIN, "the leader sends three filters", async || {
        let count = sent().await - before;
        ensure(count >= 3, format!("{count} filters"))
    })
    .await;
}

#[tokio::test]
#[ignore = "long: dns"]
async fn first_query_omits_a_drained_instance_without_a_response_of_the_leader() {
    let mut cluster = start_leader().await;
    let dns = DnsClient::of(&cluster, 2);
    let settings = [("QUORATE_LISTEN_DNS", dns.0.to_string())];
    let _proxy = drain_beside_a_slow_learner(&mut cluster, None, None, &settings).await;
    wait_for_a_new_filter(&cluster).await;
    cluster.member(1).kill();
    assert_eq!(dns.ask("web.service.quorate.", RecordType::A).await.1, ["10.0.0.2"]);
}

async fn create_query(cluster: &Cluster, query: &serde_json::Value) {
    let api = HttpApi::at(consul::address(cluster, 1));
    api.send("POST", "/v1/query", query.to_string()).await.ok();
}

/// A leader with the instances `a` and `b` of `web` and `s0` to `s9`, and a learner that lacks the removals of `a`.
/// Both have the template `geo-`, and the drained service `down`. The first proxy carries the forwarded queries.
async fn start_distant_learner() -> (Cluster, DnsClient, [Proxy; 2]) {
    start_distant_learner_with(1).await
}

/// The same with services from `u0` on, which only have the instance `b`.
async fn start_distant_learner_with(unchanged: usize) -> (Cluster, DnsClient, [Proxy; 2]) {
    let mut cluster = Cluster::empty();
    let (dns, link) = (DnsClient::of(&cluster, 2), Proxy::start(cluster.addresses(1).peer));
    let consul = format!("--listen-consul={}", consul::address(&cluster, 1));
    cluster
        .add(&[
            "--bootstrap".to_owned(),
            consul,
            format!("--advertise-peer={}", link.address()),
        ])
        .wait_ready()
        .await;
    let services = (0..10).map(|number| format!("s{number}"));
    for service in services.clone().chain(["web".to_owned()]) {
        register(&cluster, &service, "a", "10.0.0.1", 80, &[]).await;
        register(&cluster, &service, "b", "10.0.0.2", 80, &[]).await;
    }
    let endpoints = json!([{"address": "10.0.0.2", "port": 80}]);
    let item = |number| json!({"register": {"service": format!("u{number}"), "id": "b", "endpoints": endpoints}});
    for items in (0..unchanged).map(item).collect::<Vec<_>>().chunks(500) {
        let (api, batch) = (HttpApi::of(cluster.member(1)), json!({"items": items}));
        api.send("POST", "/v1/batch", batch.to_string()).await.ok();
    }
    register(&cluster, "down", "a", "10.0.0.4", 80, &[]).await;
    HttpApi::of(cluster.member(1))
        .send("POST", "/v1/services/down/instances/a/drain", "{}")
        .await
        .ok();
    let template =
        json!({"Name": "geo-", "Template": {"Type": "name_prefix_match"}, "Service": {"Service": "${name.suffix}"}});
    create_query(&cluster, &template).await;
    let log = drain_beside_a_slow_learner(
        &mut cluster,
        Some(&link),
        None,
        &[("QUORATE_LISTEN_DNS", dns.0.to_string())],
    )
    .await;
    for service in services {
        cluster.run_ok(&["deregister", &service, "--id", "a"]).await;
        register(&cluster, &service, "new", FORWARDED[1], 80, &[]).await;
    }
    dns.wait_for("web.service.quorate.", &["10.0.0.2"]).await;
    wait_for_a_new_filter(&cluster).await;
    (cluster, dns, [link, log])
}

#[tokio::test]
#[ignore = "long: dns"]
async fn invented_names_leave_forwarding_to_the_other_queries_of_their_address() {
    let _turn = FLOOD.lock().await;
    let (_cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(250)));
    let client = TcpStream::connect(dns.0).await.unwrap().local_addr().unwrap();
    let socket = UdpSocket::bind((client.ip(), 0)).await.unwrap();
    let flood = async {
        let mut ticks = interval(Duration::from_millis(2));
        for number in 0..u64::MAX {
            ticks.tick().await;
            for name in [
                format!("x{number}.service.consul."),
                format!("x{number}.web.service.consul."),
            ] {
                socket
                    .send_to(&query(&name, RecordType::A).to_vec().unwrap(), dns.0)
                    .await
                    .unwrap();
            }
        }
    };
    let asking = async {
        let questions = (0..10).map(|number| query(&format!("s{number}.service.consul."), RecordType::A));
        // The first round needs slots. The second round shows the results, also if they took longer than a client waits.
        for is_second in [false, true] {
            sleep(Duration::from_secs(3)).await;
            for question in questions.clone() {
                let found = answers(&dns.send_over_tcp(&question).await);
                assert!(!is_second || found == FORWARDED, "{found:?} for {question}");
            }
        }
    };
    tokio::select! {
        () = flood => unreachable!("the flood has no end"),
        () = asking => {}
    }
}

/// Sends each invented name three times, from the address that connections to the member have.
async fn repeat_invented_names(dns: DnsClient) {
    let client = TcpStream::connect(dns.0).await.unwrap().local_addr().unwrap();
    let socket = UdpSocket::bind((client.ip(), 0)).await.unwrap();
    let mut ticks = interval(Duration::from_millis(4));
    for number in 0..u64::MAX {
        ticks.tick().await;
        for name in [
            format!("x{}.service.consul.", number / 3),
            format!("geo-x{}.query.consul.", number / 3),
            format!("x{}.s{}.service.consul.", number / 30, number % 10),
        ] {
            let bytes = query(&name, RecordType::A).to_vec().unwrap();
            socket.send_to(&bytes, dns.0).await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "long: dns"]
async fn new_names_resolve_beside_repeated_invented_names_of_their_address() {
    let _turn = FLOOD.lock().await;
    let (cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(500)));
    let asking = async {
        // The first list of names has the first services, and later lists have the further services.
        cluster.run_ok(&["enable", "down", "--id", "a"]).await;
        create_query(&cluster, &json!({"Name": "late", "Service": {"Service": "web"}})).await;
        let template = json!({"Type": "name_prefix_match"});
        create_query(
            &cluster,
            &json!({"Name": "geo-eu", "Template": template, "Service": {"Service": "web"}}),
        )
        .await;
        let others = [
            ("geo-eu1.query", "10.0.0.2"),
            ("down.service", "10.0.0.4"),
            ("late.query", "10.0.0.2"),
            ("geo-new3.query", "10.0.1.3"),
        ];
        let mut expected = others
            .map(|(name, data)| (format!("{name}.consul."), RecordType::A, data.to_owned()))
            .to_vec();
        for number in 0..4 {
            let address = format!("10.0.1.{number}");
            register(&cluster, &format!("New{number}"), "a", &address, 80, &[]).await;
            register(&cluster, &format!("s{number}"), "c", "10.0.0.3", 80, &["--tag", "Blue"]).await;
            expected.extend([
                (format!("new{number}.service.quorate."), RecordType::A, address),
                (
                    format!("blue.s{number}.service.consul."),
                    RecordType::A,
                    "10.0.0.3".to_owned(),
                ),
                (
                    format!("{number}.1.0.10.in-addr.arpa."),
                    RecordType::PTR,
                    format!("new{number}.service.quorate."),
                ),
            ]);
            sleep(Duration::from_secs(1)).await;
        }
        // The first round needs slots. The second round shows the results, also if they took longer than a client waits.
        for is_second in [false, true] {
            sleep(Duration::from_secs(4)).await;
            for (name, kind, data) in &expected {
                let found = answers(&dns.send_over_tcp(&query(name, *kind)).await).concat();
                assert!(!is_second || found.eq_ignore_ascii_case(data), "{found:?} for {name}");
            }
        }
    };
    tokio::select! {
        () = repeat_invented_names(dns) => unreachable!("the flood has no end"),
        () = asking => {}
    }
}

#[tokio::test]
#[ignore = "long: dns"]
async fn pipelined_queries_share_one_wait_for_a_distant_leader() {
    let (_cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(850)));
    let (mut connection, mut queries) = (TcpStream::connect(dns.0).await.unwrap(), Vec::new());
    for number in 0..200 {
        queries.extend(framed(&query(&format!("x{number}.service.consul."), RecordType::A)));
    }
    connection.write_all(&queries).await.unwrap();
    let reading = async {
        for _ in 0..200 {
            assert_eq!(
                receive(&mut connection).await.metadata.response_code,
                ResponseCode::NXDomain
            );
        }
    };
    timeout(READY_WITHIN, reading).await.unwrap();
}

#[tokio::test]
#[ignore = "long: dns"]
async fn pipelined_queries_are_forwarded_together() {
    let (_cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(150)));
    let mut connection = TcpStream::connect(dns.0).await.unwrap();
    let queries = (0..10).flat_map(|number| framed(&query(&format!("s{number}.service.consul."), RecordType::A)));
    connection.write_all(&queries.collect::<Vec<_>>()).await.unwrap();
    for number in 0..10 {
        assert_eq!(answers(&receive(&mut connection).await), FORWARDED, "s{number}");
    }
}

#[tokio::test]
#[ignore = "long: dns"]
async fn unknown_names_of_a_flood_neither_wait_nor_queue_behind_a_forwarded_query() {
    let (_cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(500)));
    let mut round = 0;
    eventually(
        READY_WITHIN,
        "most unknown names overtake a forwarded query",
        async || {
            round += 1;
            let names = (0..100).map(|number| format!("x{round}-{number}"));
            let names = [format!("s{}", round % 10)].into_iter().chain(names);
            let queries = names.flat_map(|name| framed(&query(&format!("{name}.service.consul."), RecordType::A)));
            let mut connection = TcpStream::connect(dns.0).await.unwrap();
            connection.write_all(&queries.collect::<Vec<_>>()).await.unwrap();
            connection.shutdown().await.unwrap();
            let mut found = Vec::new();
            for _ in 0..=100 {
                found.push(answers(&receive(&mut connection).await));
            }
            let position = found.iter().position(|it| *it == FORWARDED);
            ensure(position > Some(50), format!("position {position:?}"))
        },
    )
    .await;
}

#[tokio::test]
#[ignore = "long: dns"]
async fn busy_connections_of_an_address_leave_forwarding_to_its_other_services() {
    let _turn = FLOOD.lock().await;
    let (_cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(500)));
    let (busy, mut connections) = (framed(&query("s0.service.consul.", RecordType::A)), Vec::new());
    for _ in 0..130 {
        connections.push(TcpStream::connect(dns.0).await.unwrap());
    }
    for connection in &mut connections {
        connection.write_all(&busy).await.unwrap();
    }
    let (first, ..) = select_all(connections.iter_mut().map(|it| Box::pin(receive(it)))).await;
    assert_eq!(
        answers(&first),
        ["10.0.0.2"],
        "the queries beyond the share do not wait"
    );
    let response = dns.send_over_tcp(&query("s1.service.consul.", RecordType::A)).await;
    assert_eq!(answers(&response), FORWARDED);
}

#[tokio::test]
#[ignore = "long: dns"]
async fn long_pipeline_leaves_forwarding_to_its_other_services() {
    let _turn = FLOOD.lock().await;
    let (_cluster, dns, [link, _log]) = start_distant_learner().await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(500)));
    for (busy, other, padding, count) in [(0, 1, 400, 45), (2, 3, 4_000, 8)] {
        let [mut busy, other] = [busy, other].map(|number| query(&format!("s{number}.service.consul."), RecordType::A));
        let mut edns = Edns::new();
        edns.options_mut().insert(EdnsOption::Unknown(12, vec![0; padding]));
        busy.set_edns(edns);
        let mut connection = TcpStream::connect(dns.0).await.unwrap();
        connection.write_all(&framed(&busy).repeat(count)).await.unwrap();
        let mut response = receive(&mut connection).await;
        assert_eq!(
            answers(&response),
            ["10.0.0.2"],
            "the queries beyond the share do not wait"
        );
        connection.write_all(&framed(&other)).await.unwrap();
        while response.queries != other.queries {
            response = receive(&mut connection).await;
        }
        assert_eq!(answers(&response), FORWARDED, "beside {padding} bytes of padding");
    }
}

#[tokio::test]
#[ignore = "long: dns"]
async fn more_questions_than_slots_omit_removed_instances() {
    let (_cluster, dns, [link, _log]) = start_distant_learner_with(600).await;
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(500)));
    let names = (0..600).map(|number| format!("u{number}"));
    let names = names.chain((0..10).map(|number| format!("s{number}")));
    let queries = names.flat_map(|name| framed(&query(&format!("{name}.service.consul."), RecordType::A)));
    let mut connection = TcpStream::connect(dns.0).await.unwrap();
    connection.write_all(&queries.collect::<Vec<_>>()).await.unwrap();
    for _ in 0..610 {
        let response = receive(&mut connection).await;
        let found = answers(&response);
        assert!(found == ["10.0.0.2"] || found == FORWARDED, "{response}");
    }
}

#[tokio::test]
#[ignore = "long: dns"]
async fn first_query_after_a_restart_omits_a_removed_instance() {
    let (cluster, dns, [link, _log]) = start_distant_learner().await;
    cluster.member(2).restart();
    let first_answers = async || {
        let connect = async || TcpStream::connect(dns.0).await.map_err(|error| error.to_string());
        let mut connection = eventually(READY_WITHIN, "the port is open", connect).await;
        answers(&exchange(&mut connection, &query("s0.service.consul.", RecordType::A)).await)
    };
    assert_eq!(first_answers().await, FORWARDED);
    // Too slow for forwarded queries and for link tests.
    link.set(Direction::ToClient, TrafficMode::Delayed(Duration::from_millis(1_700)));
    cluster.member(2).restart();
    assert_eq!(first_answers().await, ["10.0.0.2"]);
    let callers = cluster.run(&["access", "check", "--callers"]).await;
    let callers = format!("{callers:?}");
    assert!(
        callers.contains("127.") && !callers.contains("0.0.1.1") && !callers.contains("0.0.0.0"),
        "{callers}"
    );
}

#[tokio::test]
#[ignore = "long: dns"]
async fn last_filter_applies_to_forwarded_answers_with_host_names_and_addresses_of_nodes() {
    let (cluster, dns, _proxies) = start_distant_learner().await;
    for (id, host) in [
        ("a", "localhost"),
        ("b", "s1.service.consul"),
        ("c", "10.0.1.3.node.consul"),
    ] {
        register(&cluster, "named", id, host, 80, &[]).await;
    }
    create_query(&cluster, &json!({"Name": "late", "Service": {"Service": "named"}})).await;
    let api = HttpApi::at(consul::address(&cluster, 1));
    for (node, address) in [("n1", "10.0.2.1"), ("n2", "10.0.2.2")] {
        let body = json!({"Node": node, "Address": address, "Service": {"Service": "db", "Port": 80}});
        api.send("PUT", "/v1/catalog/register", body.to_string()).await.ok();
    }
    let names = ["named.service.consul.", "late.query.consul."];
    for name in names {
        dns.wait_for(name, &["10.0.0.2", "10.0.0.5", "10.0.1.3", "127.0.0.1"])
            .await;
    }
    for node in ["n1", "n2"] {
        register(&cluster, "hosted", node, &format!("{node}.node.consul"), 80, &[]).await;
    }
    let on_nodes = ["db.service.consul.", "hosted.service.consul."];
    for name in on_nodes {
        dns.wait_for(name, &["10.0.2.1", "10.0.2.2"]).await;
    }
    let services = query(names[0], RecordType::SRV);
    assert_eq!(dns.send(&services).await.answers.len(), 3);

    cluster.run_ok(&["deregister", "named", "--id", "a"]).await;
    cluster.run_ok(&["deregister", "s1", "--id", "new"]).await;
    api.send("PUT", "/v1/catalog/deregister", r#"{"Node": "n1"}"#)
        .await
        .ok();
    // The address of the removed node passes to the node of another service.
    consul::put_ok(
        &api,
        "/v1/catalog/register",
        json!({"Node": "n3", "Address": "10.0.2.1"}),
    )
    .await;
    register(&cluster, "other", "n3", "n3.node.consul", 80, &[]).await;
    wait_for_a_new_filter(&cluster).await;
    cluster.member(1).kill();
    for name in names {
        assert_eq!(dns.ask(name, RecordType::A).await.1, ["10.0.0.2", "10.0.1.3"], "{name}");
    }
    for name in on_nodes {
        assert_eq!(dns.ask(name, RecordType::A).await.1, ["10.0.2.2"], "{name}");
    }
    let response = dns.send(&services).await;
    assert_eq!(
        answers(&response),
        ["1 25600 80 10.0.1.3.node.consul.", "1 25600 80 s1.service.consul."]
    );
    assert_eq!(response.additionals.len(), 2, "{response}");
}

#[tokio::test]
#[ignore = "long: dns"]
async fn last_filter_applies_to_own_and_forwarded_answers() {
    let (cluster, dns, _proxies) = start_distant_learner().await;
    let remove = async |service, id| cluster.run_ok(&["deregister", service, "--id", id]).await;
    let mut services = query("s1.service.consul.", RecordType::SRV);
    services.set_edns(Edns::new());
    assert_eq!(dns.send(&services).await.answers.len(), 2);
    create_query(&cluster, &json!({"Name": "geo-s2", "Service": {"Service": "s5"}})).await;
    for name in [
        "s1.service.consul.",
        "s4.service.consul.",
        "geo-s1.query.consul.",
        "geo-s2.query.consul.",
    ] {
        dns.wait_for(name, &FORWARDED).await;
    }
    register(&cluster, "s4", "a", "10.0.0.1", 80, &[]).await;
    for (service, id) in [
        ("s1", "new"),
        ("s2", "b"),
        ("s3", "b"),
        ("s4", "b"),
        ("s4", "new"),
        ("web", "b"),
    ] {
        remove(service, id).await;
    }
    wait_for_a_new_filter(&cluster).await;
    register(&cluster, "s3", "returned", "10.0.0.2", 81, &[]).await;
    wait_for_a_new_filter(&cluster).await;
    cluster.member(1).kill();
    for name in [
        "s0.service.quorate.",
        "geo-s0.query.consul.",
        "geo-s1.query.consul.",
        "s1.service.consul.",
        "s3.service.consul.",
    ] {
        assert_eq!(dns.ask(name, RecordType::A).await.1, ["10.0.0.2"], "{name}");
    }
    let (_, shadowing) = dns.ask("geo-s2.query.consul.", RecordType::A).await;
    assert_eq!(shadowing, FORWARDED, "the own template no longer applies");
    let (_, own) = dns.ask("s4.service.consul.", RecordType::A).await;
    assert_eq!(own, ["10.0.0.1"], "the forwarded answer has only removed instances");
    let response = dns.send(&services).await;
    assert_eq!(answers(&response), ["1 25600 80 0a000002.addr.consul."]);
    assert!(response.edns.is_some());
    for (name, kind, code) in [
        ("s2.service.consul.", RecordType::A, ResponseCode::ServFail),
        ("s2.service.consul.", RecordType::AAAA, ResponseCode::NoError),
        ("web.service.quorate.", RecordType::A, ResponseCode::ServFail),
    ] {
        assert_eq!(dns.ask(name, kind).await.0, code, "{name} {kind}");
    }
}
