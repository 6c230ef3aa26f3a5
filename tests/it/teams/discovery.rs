//! The lookups and the checks of a team beside a flood of invented DNS tags, silent host names, and services whose checks hang.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    time::Duration,
};

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::RecordType,
};
use quorate_tests::{SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::{
    net::{TcpListener, TcpSocket, UdpSocket},
    time::{sleep, timeout},
};

use super::{ADMIN_TOKEN, Neighbour, Site, call, create_token, endpoints, stored::batch};
use crate::{
    dns::{self, DnsClient},
    http::client::HttpApi,
};

/// The slots for probes with a long timeout that one team gets.
const LONG_SLOTS: usize = 64 + 8;

/// The unanswered queries of the flood. They fit in the buffer of the member's socket, so that no query is lost.
const FLOOD_WINDOW: usize = 100;

/// The lookups of new host names that one team can have at a time.
const LOOKUPS_OF_TEAM: usize = 96 + 128;

fn listen(ip: [u8; 4]) -> TcpListener {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((ip, 0).into()).unwrap();
    socket.listen(4_096).unwrap()
}

/// An instance with a check whose timeout is an hour.
fn checked(listener: &TcpListener, probe: &str) -> Value {
    let at = listener.local_addr().unwrap();
    let mut check = json!({"name": "up", "intervalMs": 1_000, "timeoutMs": 1_000, "options": {"timeoutMs": 3_600_000}});
    check[probe] = json!({});
    json!({"endpoints": [{"address": at.ip(), "port": at.port()}], "checks": [check]})
}

/// Asks for invented tags from the same address as the other team. Never returns.
async fn flood(server: SocketAddr) {
    let socket = UdpSocket::bind((server.ip(), 0)).await.unwrap();
    let mut buffer = vec![0; 512];
    for tag in 0..usize::MAX {
        let query = dns::query(&format!("t{tag}.a-large.service.consul."), RecordType::A);
        socket.send_to(&query.to_vec().unwrap(), server).await.unwrap();
        if tag >= FLOOD_WINDOW
            && let Ok(received) = timeout(Duration::from_secs(1), socket.recv(&mut buffer)).await
        {
            let response = Message::from_vec(&buffer[..received.unwrap()]).unwrap();
            assert_ne!(response.metadata.response_code, ResponseCode::Refused);
        }
    }
}

/// No lookup may fail meanwhile.
async fn wait_for_addresses(client: DnsClient, expected: &[&str]) {
    eventually(SETTLED_WITHIN, &format!("b-web has {expected:?}"), async || {
        let (code, found) = client.ask("b-web.service.consul.", RecordType::A).await;
        assert_eq!(code, ResponseCode::NoError);
        ensure(found == expected, format!("{found:?}"))
    })
    .await;
}

/// Lets DNS read the services of both teams.
async fn enable_dns(site: &Site) -> DnsClient {
    let (client, token) = (DnsClient::of(&site.cluster, 1), create_token(&site.admin, "").await);
    fs::write(site.files.path().join("dns_token_file"), token).unwrap();
    eventually(SETTLED_WITHIN, "the member has read the token for DNS", async || {
        let (code, _) = client.ask("b-steady.service.consul.", RecordType::A).await;
        ensure(code == ResponseCode::NoError, format!("{code:?}"))
    })
    .await;
    client
}

/// Asks for more invented tags than the member can read. Another address still resolves the real tags of the same service.
pub(super) async fn invented_tags(site: &Site) {
    let (client, api) = (enable_dns(site).await, site.native().await);
    let item = |id: usize| {
        let id = format!("real{id}");
        json!({"register": {"service": "a-large", "id": id, "tags": [id], "endpoints": endpoints()}})
    };
    for first in (0..5_000).step_by(250) {
        batch(&api, (first..first + 250).map(item).collect()).await;
    }
    let (socket, failures) = (UdpSocket::bind("127.0.0.66:0").await.unwrap(), Cell::new(0_usize));
    let flood = async {
        let mut buffer = vec![0; 512];
        for tag in 0..usize::MAX {
            let query = dns::query(&format!("t{tag}.a-large.service.consul."), RecordType::A);
            socket.send_to(&query.to_vec().unwrap(), client.0).await.unwrap();
            // A burst would overflow the buffer of the member's socket instead.
            sleep(Duration::from_millis(1)).await;
            while let Ok(len) = socket.try_recv(&mut buffer) {
                let code = Message::from_vec(&buffer[..len]).unwrap().metadata.response_code;
                failures.set(failures.get() + usize::from(code == ResponseCode::ServFail));
            }
        }
    };
    let lookups = async {
        for id in 0..20 {
            failures.set(0);
            eventually(SETTLED_WITHIN, "invented tags fail", async || {
                ensure(failures.get() > 0, id)
            })
            .await;
            let (code, found) = client
                .ask(&format!("real{id}.a-large.service.consul."), RecordType::A)
                .await;
            assert_eq!((code, found.len()), (ResponseCode::NoError, 1), "tag {id}");
        }
        site.exhausted("invented tags").await;
    };
    tokio::select! {
        () = flood => panic!("the flood has ended"),
        () = lookups => {}
    }
}

/// A name server that knows `good.test`, and only records the other names. Never returns.
async fn serve_names(socket: UdpSocket, silent: &RefCell<BTreeSet<Vec<u8>>>) {
    let mut buffer = vec![0; 512];
    loop {
        let (len, client) = socket.recv_from(&mut buffer).await.unwrap();
        let (name, is_ipv4) = (&buffer[12..len - 4], buffer[len - 3] == 1);
        if !name.starts_with(b"\x04good") {
            silent.borrow_mut().insert(name.to_vec());
            continue;
        }
        let mut response = buffer[..len].to_vec();
        response[2..8].copy_from_slice(&[0x81, 0x80, 0, 1, 0, u8::from(is_ipv4)]);
        if is_ipv4 {
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4, 127, 9, 9, 9]);
        }
        socket.send_to(&response, client).await.unwrap();
    }
}

/// Occupies the team's threads for lookups. The first query for a host name of the neighbour still gets its address.
pub(super) async fn silent_hosts(site: &Site, neighbour: &Neighbour) {
    let (client, silent) = (enable_dns(site).await, RefCell::new(BTreeSet::new()));
    let server = UdpSocket::bind("127.0.0.1:53").await.unwrap();
    let item = |number: usize| {
        let endpoint = json!({"address": format!("host.d{number}.test"), "port": 80});
        json!({"register": {"service": format!("a-{number}"), "id": "0", "endpoints": [endpoint]}})
    };
    batch(&site.native().await, (0..500).map(item).collect()).await;
    let named = json!({"endpoints": [{"address": "good.test", "port": 80}]});
    call(&neighbour.native, "PUT /v1/services/b-named/instances/0", named).await;
    let lookups = async {
        let socket = UdpSocket::bind((client.0.ip(), 0)).await.unwrap();
        for number in 0..500 {
            let query = dns::query(&format!("a-{number}.service.consul."), RecordType::A);
            socket.send_to(&query.to_vec().unwrap(), client.0).await.unwrap();
            sleep(Duration::from_millis(2)).await;
        }
        eventually(SETTLED_WITHIN, "the lookups of the team hang", async || {
            let started = silent.borrow().len();
            ensure(started >= LOOKUPS_OF_TEAM, started)
        })
        .await;
        assert_eq!(
            client.ask("b-named.service.consul.", RecordType::A).await.1,
            ["127.9.9.9"]
        );
        assert!(silent.borrow().len() < 500, "no lookup of the team has had to wait");
        site.exhausted("silent host names").await;
    };
    tokio::select! {
        () = serve_names(server, &silent) => {}
        () = lookups => {}
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn neighbour_resolves_and_detects_a_failure_beside_invented_tags_and_hanging_checks() {
    let [admin_file, dns_file] = [(); 2].map(|()| NamedTempFile::with_prefix("quorate-test-").unwrap());
    fs::write(admin_file.path(), ADMIN_TOKEN).unwrap();
    // The member needs a token to start, before any can be created.
    fs::write(dns_file.path(), "6f1c2a9e-41d7-4b0a-9c53-0e8d7b2f6a14").unwrap();
    let (admin_path, dns_path) = (admin_file.path().display(), dns_file.path().display());
    let cluster = dns::start(
        1,
        &format!("admin_token_file = '{admin_path}'\ndns_token_file = '{dns_path}'"),
    )
    .await;
    let (api, client) = (HttpApi::of(cluster.member(1)), DnsClient::of(&cluster, 1));
    let admin = api.with_token(ADMIN_TOKEN);
    fs::write(dns_file.path(), create_token(&admin, "").await).unwrap();
    let careless = api.with_token(&create_token(&admin, "a").await);
    let neighbour = api.with_token(&create_token(&admin, "b").await);
    let enforcement = json!({"enforced": true, "peerNetworkIsPrivate": true});
    call(&admin, "PUT /v1/access", enforcement).await;

    let (silent, plain) = (listen([127, 0, 0, 1]), json!({"endpoints": endpoints()}));
    call(&neighbour, "PUT /v1/services/b-web/instances/0", plain.clone()).await;
    for number in 0..100 {
        let hanging = format!("PUT /v1/services/a-{number}/instances/0");
        call(&careless, &hanging, checked(&silent, "http")).await;
        let large = format!("PUT /v1/services/a-large/instances/{number}");
        call(&careless, &large, plain.clone()).await;
    }
    let mut probes = Vec::new();
    while probes.len() < LONG_SLOTS {
        probes.push(timeout(SETTLED_WITHIN, silent.accept()).await.unwrap().unwrap());
    }
    eventually(SETTLED_WITHIN, "the member has read the token for DNS", async || {
        let (code, _) = client.ask("b-web.service.consul.", RecordType::A).await;
        ensure(code == ResponseCode::NoError, format!("{code:?}"))
    })
    .await;

    let detection = Box::pin(async {
        let listener = listen([127, 0, 0, 67]);
        call(
            &neighbour,
            "PUT /v1/services/b-web/instances/1",
            checked(&listener, "tcp"),
        )
        .await;
        wait_for_addresses(client, &["127.0.0.67", "127.9.9.9"]).await;
        drop(listener);
        wait_for_addresses(client, &["127.9.9.9"]).await;
    });
    tokio::select! {
        () = flood(client.0) => panic!("the flood has ended"),
        () = detection => {}
    }
}
