//! Clients that send requests over HTTP/2, and read none of the responses.

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::{io::AsyncWriteExt as _, net::TcpSocket, task::JoinSet};

use super::{Fixture, instance};

const PATH: &str = "/v1/services/web/instances";

async fn connect(
    fixture: &Fixture,
    host: u8,
    window: u32,
    tasks: &mut JoinSet<hyper::Result<()>>,
) -> SendRequest<Empty<Bytes>> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    let stream = socket.connect(fixture.member().addresses().client).await.unwrap();
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .initial_stream_window_size(window)
        .initial_connection_window_size(1 << 30);
    let (sender, connection) = Box::pin(builder.handshake(TokioIo::new(stream))).await.unwrap();
    tasks.spawn(connection);
    sender
}

#[tokio::test]
#[ignore = "long: limits"]
async fn address_that_reads_no_responses_loses_only_its_own_connections() {
    // Unlike long responses, short responses never expire. So the result does not depend on the speed of the machine.
    let (fixture, mut body) = (Fixture::open("").await, instance());
    body["metadata"] = json!({"text": "\"".repeat(7_400)});
    fixture
        .http()
        .send("PUT", &format!("{PATH}/a"), body.to_string())
        .await
        .ok();
    let request = || {
        http::Request::get(format!("http://localhost{PATH}"))
            .body(Empty::new())
            .unwrap()
    };
    let (mut tasks, mut unread) = (JoinSet::new(), Vec::new());
    let mut neighbour = connect(&fixture, 67, 1_000, &mut tasks).await;
    for _ in 0..20 {
        let mut sender = connect(&fixture, 66, 1, &mut tasks).await;
        let responses = join_all((0..1_000).map(|_| sender.send_request(request()))).await;
        unread.push((sender, responses));
        let response = neighbour.send_request(request()).await.unwrap();
        assert!(response.collect().await.unwrap().to_bytes().len() > 14_800);
    }
    let open = unread.iter().filter(|(sender, _)| !sender.is_closed()).count();
    // Each connection counts about 19 MiB. The member keeps between 192 and 256 MiB.
    assert!((9..=13).contains(&open), "{open}");
}

#[tokio::test]
#[ignore = "long: limits"]
async fn connection_that_keeps_sending_invalid_requests_is_closed() {
    let (fixture, socket) = (Fixture::open("").await, TcpSocket::new_v4().unwrap());
    socket.set_recv_buffer_size(64 << 10).unwrap();
    let mut stream = socket.connect(fixture.member().addresses().client).await.unwrap();
    stream
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .unwrap();
    let mut ids = (1_u32..).step_by(2);
    let mut request = |head: &[u8]| {
        [
            &[0, 0, u8::try_from(head.len()).unwrap(), 1, 5],
            &ids.next().unwrap().to_be_bytes()[..],
            head,
        ]
        .concat()
    };
    // HTTP/2 forbids this header. One valid `GET /` in each round satisfies the keepalive.
    let mut round = || {
        let invalid: Vec<u8> = (0..1_000)
            .flat_map(|_| request(b"\x82\x86\x84\0\x0aconnection\x05close"))
            .collect();
        [invalid, request(b"\x82\x86\x84")].concat()
    };
    // More than the buffers of both sockets hold.
    for _ in 0..2_500 {
        if stream.write_all(&round()).await.is_err() {
            assert!(!fixture.member().log().contains("closing the fullest connections"));
            return;
        }
    }
    panic!("the connection is still open");
}
