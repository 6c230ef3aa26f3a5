//! Malformed and oversized requests get an error that names the problem, and change nothing.

use quorate_tests::Cluster;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{Eureka, address, instance, start, text};
use crate::http::client::Reply;

/// A member with the instance `a`, which all requests name.
struct Fixture {
    cluster: Cluster,
    eureka: Eureka,
    state: (u64, Value),
}

impl Fixture {
    async fn start() -> Self {
        let cluster = start(1).await;
        let eureka = Eureka::of(&cluster, 1);
        eureka.register("a", json!({})).await;
        let state = state(&cluster, &eureka).await;
        Self { cluster, eureka, state }
    }

    async fn assert_unchanged(self) {
        assert_eq!(state(&self.cluster, &self.eureka).await, self.state);
        assert!(!self.cluster.member(1).log().contains("panicked"));
    }
}

async fn state(cluster: &Cluster, eureka: &Eureka) -> (u64, Value) {
    let revision = cluster.member(1).status().await.unwrap().header.revision;
    (revision.get(), eureka.get("apps/SHOP/a").await)
}

#[track_caller]
fn assert_refused(reply: &Reply, status: u16, problem: &str) {
    let is_clear = text(reply).contains(problem) && reply.body.len() < 4_096;
    assert!(reply.status == status && is_clear, "{status} {problem}: {reply:?}");
    assert_eq!(reply.headers["content-type"], "text/plain; charset=utf-8");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn body_that_is_no_registration_or_too_long_is_refused() {
    let fixture = Fixture::start().await;
    let valid = instance("a", &json!({"status": "DOWN"})).to_string();
    let padded = valid.clone() + &" ".repeat(64 << 10);
    for (body, status, problem) in [
        (String::new(), 400, "JSON"),
        (valid[..valid.len() - 1].to_owned(), 400, "JSON"),
        ("[".repeat(10_000), 400, "JSON"),
        ("[]".to_owned(), 400, r#"send {"instance""#),
        ("<instance>".to_owned(), 400, "XML"),
        (padded.clone(), 413, "65536 bytes"),
    ] {
        assert_refused(&fixture.eureka.send("POST", "apps/SHOP", body).await, status, problem);
    }
    let api = fixture.eureka.0.with("content-encoding", "gzip");
    assert_refused(&api.send("POST", "/eureka/apps/SHOP", valid.clone()).await, 415, "JSON");
    // A length that is only announced, and a body without one.
    for rest in [
        "content-length: 10000000000\r\n\r\n{".to_owned(),
        format!(
            "transfer-encoding: chunked\r\n\r\n{:x}\r\n{padded}\r\n0\r\n\r\n",
            padded.len()
        ),
    ] {
        let mut connection = TcpStream::connect(address(&fixture.cluster, 1)).await.unwrap();
        let request = format!("POST /eureka/apps/SHOP HTTP/1.1\r\nhost: a\r\n{rest}");
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        connection.read_exact(&mut status).await.unwrap();
        assert_eq!(str::from_utf8(&status), Ok("HTTP/1.1 413"));
    }
    fixture.assert_unchanged().await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn invalid_path_or_parameter_is_refused() {
    let fixture = Fixture::start().await;
    let long_metadata = format!("apps/SHOP/a/metadata?k={}", "v".repeat(17_000));
    let long_name = format!("apps/{}", "A".repeat(5_000));
    for (method, path, status, problem) in [
        ("PUT", "apps/SHOP/a?lastDirtyTimestamp=x", 400, "lastDirtyTimestamp"),
        ("PUT", "apps/SHOP/a/status", 400, "?value="),
        ("PUT", "apps/SHOP/a/status?value=DRAINING", 400, "OUT_OF_SERVICE"),
        ("PUT", &long_metadata, 400, "send less metadata"),
        ("DELETE", "apps/SHOP/a%00", 400, "control character"),
        ("GET", &long_name, 400, "128 bytes"),
        ("POST", "peerreplication/batch", 404, "docs/reference/eureka.md"),
        ("DELETE", "apps/SHOP", 405, "GET, POST"),
    ] {
        assert_refused(&fixture.eureka.send(method, path, String::new()).await, status, problem);
    }
    assert_refused(&fixture.eureka.0.get("/apps").await, 404, "ends with /eureka/");
    fixture.assert_unchanged().await;
}
