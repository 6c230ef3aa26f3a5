//! Clients that close their side of the connection after the request, and clients that disconnect.

use std::time::Duration;

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::client::HttpApi;

const BODY: &str = r#"{"endpoints":[{"address":"10.0.0.1","port":80}]}"#;

/// Sends the text, closes this side of the connection, and returns all that the member sends.
async fn send_and_close(cluster: &Cluster, request: &str) -> String {
    let mut connection = TcpStream::connect(cluster.member(1).addresses().client).await.unwrap();
    connection.write_all(request.as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    let mut response = String::new();
    let read = timeout(READY_WITHIN, connection.read_to_string(&mut response)).await;
    read.expect("the member closes the connection").unwrap();
    response
}

#[tokio::test]
#[ignore = "long: processes"]
async fn client_that_half_closes_gets_its_responses() {
    let cluster = Cluster::start(1).await;
    let head = format!(
        "PUT /v1/services/web/instances/a HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n",
        BODY.len()
    );
    for count in [1, 3] {
        let response = send_and_close(&cluster, &format!("{head}{BODY}").repeat(count)).await;
        assert_eq!(response.matches("HTTP/1.1 200 OK").count(), count, "{response}");
    }
    let truncated = send_and_close(&cluster, &format!("{head}{{")).await;
    assert!(!truncated.contains("200 OK"), "{truncated}");
    // A read has only a second, which a busy machine may exceed.
    eventually(READY_WITHIN, "a read gets its response", async || {
        let request = "GET /v1/services/web/instances?consistency=linearizable HTTP/1.0\r\n\r\n";
        let response = send_and_close(&cluster, request).await;
        ensure(response.contains("10.0.0.1"), response)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn write_whose_client_gave_up_during_a_pause_of_the_member_has_no_effect() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    member.pause_and_wait().await;
    let mut connection = TcpStream::connect(member.addresses().client).await.unwrap();
    let length = BODY.len();
    let request =
        format!("PUT /v1/services/web/instances/a HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{BODY}");
    connection.write_all(request.as_bytes()).await.unwrap();
    assert!(timeout(Duration::from_secs(1), connection.read_u8()).await.is_err());
    // For the member, this is the same as a closed connection, but it shows when the request has ended.
    connection.shutdown().await.unwrap();
    member.resume();
    let _closed = timeout(READY_WITHIN, connection.read_to_end(&mut Vec::new()))
        .await
        .unwrap();
    assert_eq!(member.wait_ready().await.value.instances, 0);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn client_that_disconnects_frees_its_idle_watch() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    // The member sends nothing that would reveal the end of the connection.
    let request = "GET /v1/watch?progressIntervalMs=600000 HTTP/1.1\r\nHost: x\r\n\r\n";
    send_and_close(&cluster, request).await;
    eventually(READY_WITHIN, "the watch has ended", async || {
        let metrics = String::from_utf8_lossy(&http.get("/metrics").await.body).into_owned();
        ensure(metrics.contains("\nquorate_watch_sessions 0\n"), metrics)
    })
    .await;
}
