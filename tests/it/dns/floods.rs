//! More queries over UDP than the share of an address allows, as from the resolver of many teams.

use std::{cell::Cell, time::Duration};

use super::*;

/// The queries that are sent at a time. The buffer of a socket has room for them.
const BATCH_LEN: usize = 100;

#[tokio::test]
#[ignore = "long: dns"]
async fn flood_of_an_address_leaves_room_for_its_queries_for_another_team() {
    let cluster = start(1, "").await;
    register(&cluster, "web", "a", "10.0.0.1", 80, &["--namespace", "shop"]).await;
    let (dns, count) = (DnsClient::of(&cluster, 1), Cell::new(0));
    let bind = async || UdpSocket::bind((dns.0.ip(), 0)).await.unwrap();
    let (flooding, asking) = (bind().await, bind().await);
    let other_address = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let send = async |socket: &UdpSocket, name: &str| {
        let bytes = query(name, RecordType::A).to_vec().unwrap();
        socket.send_to(&bytes, dns.0).await.unwrap();
    };
    let receive = async |socket: &UdpSocket| {
        let mut buffer = [0; 512];
        let received = timeout(Duration::from_secs(10), socket.recv(&mut buffer)).await;
        Message::from_vec(&buffer[..received.expect("the query is not dropped").unwrap()]).unwrap()
    };
    let flood = async |valid_queries| {
        for number in 0..BATCH_LEN {
            send(
                &flooding,
                &format!("x{}.service.consul.", count.replace(count.get() + 1)),
            )
            .await;
            if number + valid_queries >= BATCH_LEN {
                send(&asking, "web.service.shop.ns.quorate.").await;
            }
        }
        // After this response, the socket of the member is empty.
        send(&other_address, "service.quorate.").await;
        receive(&other_address).await;
    };
    for _ in 0..100 {
        flood(0).await;
    }
    for _ in 0..30 {
        flood(1).await;
    }
    for _ in 0..30 {
        assert_eq!(answers(&receive(&asking).await), ["10.0.0.1"]);
    }
}
