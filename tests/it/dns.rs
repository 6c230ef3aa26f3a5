//! The DNS server of real members, with queries over real sockets.

#[cfg(feature = "long")]
mod connections;
#[cfg(feature = "long")]
mod lag;
pub(crate) mod resolvers;
mod rules;

use std::{collections::BTreeSet, net::SocketAddr};

use hickory_proto::{
    op::{Edns, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, seed};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use crate::http::client::HttpApi;

/// The first port for DNS.
const PORT: u16 = 8_600;

/// Malformed messages that a member receives.
const MALFORMED: usize = 20_000;

/// Asks one member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DnsClient(pub(crate) SocketAddr);

/// Starts a cluster with a DNS server on each member.
pub(crate) async fn start(members: u64, configuration: &str) -> Cluster {
    let mut cluster = Cluster::empty_with(configuration);
    for number in 1..=members {
        let start = match number {
            1 => "--bootstrap".to_owned(),
            _ => format!("--join={}", cluster.addresses(1).peer),
        };
        let listen = format!("--listen-dns={}", DnsClient::of(&cluster, number).0);
        cluster.add(&[start, listen]).wait_ready().await;
    }
    cluster
}

async fn register(cluster: &Cluster, service: &str, id: &str, address: &str, port: u16, flags: &[&str]) {
    let port = port.to_string();
    let command = ["register", service, "--id", id, "--address", address, "--port", &port];
    cluster.run_ok(&[&command, flags].concat()).await;
}

/// Registers instances with the ids `i0`, `i1` and so on.
async fn register_all(cluster: &Cluster, service: &str, addresses: impl Iterator<Item = SocketAddr>) {
    let items = addresses.enumerate().map(|(number, address)| {
        let endpoint = json!({"address": address.ip(), "port": address.port()});
        json!({"register": {"service": service, "id": format!("i{number}"), "endpoints": [endpoint]}})
    });
    for items in items.collect::<Vec<_>>().chunks(500) {
        let (api, batch) = (HttpApi::of(cluster.member(1)), json!({"items": items}));
        api.send("POST", "/v1/batch", batch.to_string()).await.ok();
    }
}

pub(crate) fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

/// The data of the answers, sorted.
fn answers(response: &Message) -> Vec<String> {
    let mut answers: Vec<String> = response.answers.iter().map(|record| record.data.to_string()).collect();
    answers.sort();
    answers
}

/// A message as TCP carries it.
fn framed(message: &Message) -> Vec<u8> {
    let bytes = message.to_vec().unwrap();
    [u16::try_from(bytes.len()).unwrap().to_be_bytes().into(), bytes].concat()
}

/// Sends a query on an open connection, and returns the response.
async fn exchange(connection: &mut TcpStream, query: &Message) -> Message {
    connection.write_all(&framed(query)).await.unwrap();
    receive(connection).await
}

async fn receive(connection: &mut TcpStream) -> Message {
    let mut response = vec![0; connection.read_u16().await.unwrap().into()];
    connection.read_exact(&mut response).await.unwrap();
    Message::from_vec(&response).unwrap()
}

// === impl DnsClient ===

impl DnsClient {
    /// A client of the member with this number.
    pub(crate) fn of(cluster: &Cluster, number: u64) -> Self {
        let port = PORT + u16::try_from(number).unwrap();
        Self((cluster.addresses(number).client.ip(), port).into())
    }

    /// Sends a query over UDP.
    async fn send(self, query: &Message) -> Message {
        self.send_bytes(&query.to_vec().unwrap()).await
    }

    async fn send_bytes(self, query: &[u8]) -> Message {
        let socket = UdpSocket::bind((self.0.ip(), 0)).await.unwrap();
        socket.send_to(query, self.0).await.unwrap();
        let mut buffer = vec![0; 65_535];
        let len = timeout(READY_WITHIN, socket.recv(&mut buffer)).await.unwrap().unwrap();
        Message::from_vec(&buffer[..len]).unwrap()
    }

    /// Sends a query over TCP.
    pub(crate) async fn send_over_tcp(self, query: &Message) -> Message {
        exchange(&mut TcpStream::connect(self.0).await.unwrap(), query).await
    }

    /// The code of the response, and the data of its answers.
    pub(crate) async fn ask(self, name: &str, kind: RecordType) -> (ResponseCode, Vec<String>) {
        let response = self.send(&query(name, kind)).await;
        (response.metadata.response_code, answers(&response))
    }

    async fn wait_for(self, name: &str, expected: &[&str]) {
        eventually(
            READY_WITHIN,
            &format!("{name} has the addresses {expected:?}"),
            async || {
                let (_, found) = self.ask(name, RecordType::A).await;
                ensure(found == expected, format!("{found:?}"))
            },
        )
        .await;
    }
}

#[tokio::test]
async fn names_have_the_documented_records() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    let blue = "--version 1.4.0 --zone a --tag blue --protocol http";
    let blue: Vec<&str> = blue.split(' ').collect();
    register(&cluster, "Web", "w1", "10.0.0.1", 8080, &blue).await;
    register(&cluster, "Web", "w2", "10.0.0.2", 8081, &["--weight", "30"]).await;
    register(&cluster, "Web", "equal", "10.0.0.2", 8081, &["--weight", "20"]).await;
    register(&cluster, "Web", "w3", "2001:db8::1", 8080, &["--protocol", "grpc"]).await;
    register(
        &cluster,
        "db",
        "d1",
        "web.service.quorate",
        5432,
        &["--namespace", "prod"],
    )
    .await;
    let [a, aaaa, srv] = [RecordType::A, RecordType::AAAA, RecordType::SRV];
    let first = "1 25600 8080 0a000001.addr.quorate.";
    let all = "1 12800 8081 0a000002.addr.quorate., 1 25600 8080 0a000001.addr.quorate., \
               1 25600 8080 20010db8000000000000000000000001.addr.quorate.";
    for (name, kind, expected) in [
        ("web.service.quorate.", a, "10.0.0.1, 10.0.0.2"),
        ("WEB.Service.Quorate.", a, "10.0.0.1, 10.0.0.2"),
        ("web.service.quorate.", aaaa, "2001:db8::1"),
        ("web.service.quorate.", srv, all),
        ("_web._tcp.service.quorate.", a, "10.0.0.1, 10.0.0.2"),
        ("_web._http.service.quorate.", srv, first),
        ("web.service.1.4.0.version.quorate.", a, "10.0.0.1"),
        ("web.service.blue.tag.a.zone.default.ns.quorate.", srv, first),
        ("web.service.green.tag.quorate.", a, ""),
        ("web.service.quorate.", RecordType::TXT, ""),
        ("web.service.consul.", a, "10.0.0.1, 10.0.0.2"),
        (
            "blue.web.service.dc1.consul.",
            srv,
            "1 25600 8080 0a000001.addr.consul.",
        ),
        ("db.service.prod.ns.quorate.", a, "10.0.0.1, 10.0.0.2"),
        ("db.service.prod.ns.quorate.", srv, "1 25600 5432 web.service.quorate."),
        ("0a000001.addr.quorate.", a, "10.0.0.1"),
        ("20010db8000000000000000000000001.addr.quorate.", aaaa, "2001:db8::1"),
        ("2.0.0.10.in-addr.arpa.", RecordType::PTR, "Web.service.quorate."),
    ] {
        let (code, found) = dns.ask(name, kind).await;
        assert_eq!((code, &*found.join(", ")), (ResponseCode::NoError, expected), "{name}");
    }
}

#[tokio::test]
async fn responses_without_services_name_the_server_and_the_domain() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    let servers = dns.ask("quorate.", RecordType::NS).await;
    assert_eq!(servers, (ResponseCode::NoError, vec!["ns.quorate.".to_owned()]));
    let addresses = dns.ask("ns.quorate.", RecordType::A).await;
    assert_eq!(addresses, (ResponseCode::NoError, vec![dns.0.ip().to_string()]));
    for (name, code) in [
        ("db.service.quorate.", ResponseCode::NXDomain),
        ("web.quorate.", ResponseCode::NXDomain),
        ("9.9.9.10.in-addr.arpa.", ResponseCode::Refused),
        ("example.com.", ResponseCode::Refused),
    ] {
        assert_eq!(dns.ask(name, RecordType::A).await, (code, vec![]), "{name}");
    }
    let unknown = dns.send(&query("db.service.quorate.", RecordType::A)).await;
    let authority = &unknown.authorities[0];
    let domain = (authority.name.to_ascii(), authority.record_type());
    assert_eq!(domain, ("quorate.".to_owned(), RecordType::SOA));
    assert_eq!(
        authority.ttl, 1,
        "a service that is registered later must be found soon"
    );
}

#[tokio::test]
async fn answers_contain_only_available_instances_of_all_members() {
    let cluster = start(3, "").await;
    for last in [1, 2] {
        register(&cluster, "web", &format!("w{last}"), &format!("10.0.0.{last}"), 80, &[]).await;
    }
    let name = "web.service.quorate.";
    for number in 1..=3 {
        DnsClient::of(&cluster, number)
            .wait_for(name, &["10.0.0.1", "10.0.0.2"])
            .await;
    }
    cluster.run_ok(&["drain", "web", "--id", "w1"]).await;
    for number in 1..=3 {
        DnsClient::of(&cluster, number).wait_for(name, &["10.0.0.2"]).await;
    }
    // Without a quorum, members continue to answer.
    let leader = cluster.leader().await.number();
    let others = (1..=3).filter(|number| *number != leader);
    others.for_each(|number| cluster.member(number).kill());
    DnsClient::of(&cluster, leader).wait_for(name, &["10.0.0.2"]).await;
}

#[tokio::test]
async fn long_responses_are_truncated_over_udp_and_complete_over_tcp() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    for last in 1..=40 {
        register(&cluster, "web", &format!("w{last}"), &format!("10.0.0.{last}"), 80, &[]).await;
    }
    let mut question = query("web.service.quorate.", RecordType::SRV);
    let first = dns.send(&question).await;
    assert!(
        first.metadata.truncation && (5..40).contains(&first.answers.len()),
        "{first}"
    );
    let is_shuffled = async || answers(&dns.send(&question).await) != answers(&first);
    assert!(
        is_shuffled().await || is_shuffled().await,
        "each response contains other instances"
    );
    let over_tcp = dns.send_over_tcp(&question).await;
    question.edns = Some(Edns::new());
    question.edns.as_mut().unwrap().set_max_payload(8_192);
    for response in [over_tcp, dns.send(&question).await] {
        assert!(!response.metadata.truncation);
        assert_eq!(answers(&response).into_iter().collect::<BTreeSet<_>>().len(), 40);
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn malformed_messages_do_not_affect_other_queries() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    register(&cluster, "web", "w1", "10.0.0.1", 80, &[]).await;
    let valid = query("web.service.quorate.", RecordType::SRV).to_vec().unwrap();
    let mut random = SmallRng::seed_from_u64(seed());
    let socket = UdpSocket::bind((dns.0.ip(), 0)).await.unwrap();
    for number in 0..MALFORMED {
        let mut message = valid.clone();
        if number % 2 == 0 {
            message = vec![0; random.random_range(0..600)];
            random.fill_bytes(&mut message);
        }
        for _ in 0..random.random_range(1..4) {
            if let Some(byte) = message.get_mut(random.random_range(0..600)) {
                *byte = random.random();
            }
        }
        socket.send_to(&message, dns.0).await.unwrap();
        if number % 100 == 0 {
            // Over TCP, the length may be wrong, too.
            let mut connection = TcpStream::connect(dns.0).await.unwrap();
            connection.write_all(&message).await.unwrap();
            dns.wait_for("web.service.quorate.", &["10.0.0.1"]).await;
        }
    }
    let log = cluster.member(1).log();
    assert!(!log.contains("panic"), "{log}");
}
