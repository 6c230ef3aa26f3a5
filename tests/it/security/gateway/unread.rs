//! Clients that send requests over HTTP/2, and read none of the responses.

use bytes::Bytes;
use futures::future::join_all;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use tokio::{net::TcpSocket, task::JoinSet};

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
#[ignore = "long: routes"]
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
