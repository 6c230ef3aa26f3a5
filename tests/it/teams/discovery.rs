//! The lookups and the checks of a team beside a flood of invented DNS tags, and services whose checks hang.

use std::{fs, net::SocketAddr, time::Duration};

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::RecordType,
};
use quorate_tests::{SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::{
    net::{TcpListener, TcpSocket, UdpSocket},
    time::timeout,
};

use super::{ADMIN_TOKEN, call, create_token, endpoints};
use crate::{
    dns::{self, DnsClient},
    http::client::HttpApi,
};

/// The slots for probes with a long timeout that one team gets.
const LONG_SLOTS: usize = 64 + 8;

/// The unanswered queries of the flood. They fit in the buffer of the member's socket, so that no query is lost.
const FLOOD_WINDOW: usize = 100;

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

#[tokio::test]
#[ignore = "long: teams"]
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
