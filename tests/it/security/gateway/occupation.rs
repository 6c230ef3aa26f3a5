//! Callers that hold on to connections, memory or places: others are served meanwhile.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use hickory_proto::rr::RecordType;
use http_body_util::Empty;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_tests::READY_WITHIN;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    task::JoinSet,
    time::timeout,
};

use super::Fixture;
use crate::{
    consul::{put, put_ok},
    dns::query,
};

/// Connects from another address than that of the other clients of the test.
async fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 66], 0).into()).unwrap();
    socket.connect(address).await.unwrap()
}

/// The status line of the response on a connection.
async fn status(connection: &mut TcpStream) -> String {
    let mut line = [0; "HTTP/1.1 200".len()];
    timeout(READY_WITHIN, connection.read_exact(&mut line))
        .await
        .unwrap()
        .unwrap();
    String::from_utf8_lossy(&line).into_owned()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn caller_without_rights_is_refused_before_its_body_arrives() {
    let fixture = Fixture::enforcing("").await;
    let token = format!("authorization: Bearer {}\r\n", fixture.token("nobody", &[]).await);
    for (port, request) in [
        (fixture.client_port(), "POST /v1/batch"),
        (fixture.client_port(), "POST /simple/register"),
        (fixture.consul_port(), "PUT /v1/catalog/register"),
        (fixture.eureka_port(), "POST /eureka/apps/SHOP"),
    ] {
        for token in ["", &token] {
            let mut connection = connect(port).await;
            let head = format!("{request} HTTP/1.1\r\nhost: a\r\n{token}content-length: 1000000\r\n\r\n{{");
            connection.write_all(head.as_bytes()).await.unwrap();
            let status = status(&mut connection).await;
            assert!(
                ["HTTP/1.1 401", "HTTP/1.1 403"].contains(&status.as_str()),
                "{request}: {status}"
            );
        }
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn head_of_a_request_is_limited() {
    let fixture = Fixture::open("").await;
    for port in [fixture.client_port(), fixture.consul_port(), fixture.eureka_port()] {
        let mut connection = connect(port).await;
        let mut unfinished = b"GET / HTTP/1.1\r\nx: ".to_vec();
        unfinished.resize(32 << 10, b'a');
        connection.write_all(&unfinished).await.unwrap();
        assert_eq!(status(&mut connection).await, "HTTP/1.1 431");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn blocking_queries_on_one_http_2_connection_are_limited_to_the_share_of_their_caller() {
    let fixture = Fixture::open("client_connections_max = 40").await;
    let index = fixture.consul().get("/v1/health/service/web").await.headers["x-consul-index"].clone();
    let path = format!("/v1/health/service/web?index={}", index.to_str().unwrap());
    let io = TokioIo::new(connect(fixture.consul_port()).await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);
    let request = || http::Request::get(format!("http://a{path}")).body(Empty::<Bytes>::new());
    let mut queries: FuturesUnordered<_> = (0..100).map(|_| sender.send_request(request().unwrap())).collect();
    for _ in 0..70 {
        let refused = timeout(READY_WITHIN, queries.next()).await.unwrap().unwrap();
        assert_eq!(refused.unwrap().status(), 429);
    }
    fixture.consul().get(&format!("{path}&wait=10ms")).await.ok();
    put_ok(&fixture.consul(), "/v1/agent/service/register", json!({"Name": "web"})).await;
    while let Some(response) = queries.next().await {
        assert_eq!(response.unwrap().status(), 200);
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn one_address_does_not_take_all_dns_connections() {
    let fixture = Fixture::open("").await;
    let mut held = Vec::new();
    for _ in 0..300 {
        held.push(connect(fixture.dns().0).await);
    }
    fixture
        .dns()
        .send_over_tcp(&query("web.service.quorate.", RecordType::A))
        .await;
    // The query did not have to wait until the member had closed the idle connections.
    assert!(held[0].try_read(&mut [0]).is_err());
    assert_eq!(held[299].read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn responses_of_instances_take_no_more_memory_than_their_text() {
    let fixture = Fixture::open("").await;
    #[expect(clippy::disallowed_methods, reason = "this is the instance, and no part of a member")]
    let listener = TcpListener::bind((fixture.client_port().ip(), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let body = format!("[{}0]", r#"{"":0},"#.repeat(140_000));
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut open = Vec::new();
        while let Ok((mut connection, _)) = listener.accept().await {
            connection.read_buf(&mut Vec::with_capacity(4_096)).await.unwrap();
            connection.write_all(response.as_bytes()).await.unwrap();
            open.push(connection);
        }
    });
    let endpoint = json!({"endpoints": [{"address": address.ip(), "port": address.port(), "protocol": "http"}]});
    let api = fixture.http();
    api.send("PUT", "/v1/services/web/instances/a", endpoint.to_string())
        .await
        .ok();
    let before = fixture.memory();
    let targets = json!({"service_metadata_list": vec![json!({"name": "web"}); 16]});
    let reply = api.send("POST", "/simple/dispatch", targets.to_string()).await;
    assert!(reply.body.len() > 15_000_000, "{reply:?}");
    let growth = fixture.peak_memory() - before;
    assert!(growth <= 128, "{growth} MiB");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn error_of_the_consul_api_repeats_only_the_beginning_of_a_request() {
    let fixture = Fixture::open("").await;
    let unknown_field = json!({"Name": "web", "a".repeat(200_000): 1});
    let (status, text) = put(&fixture.consul(), "/v1/agent/service/register", unknown_field).await;
    assert!(status == 400 && text.len() < 10_000, "{status}, {} bytes", text.len());
}
