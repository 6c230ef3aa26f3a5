//! Requests that are malformed, too large or too slow fail with a reason, and change nothing.

use std::time::Duration;

use quorate_model::limits::REQUEST_LEN_MAX;
use quorate_tests::Cluster;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::client::HttpApi;

const INSTANCE: &str = "/v1/services/web/instances/a";
const VALID: &str = r#"{"endpoints":[{"address":"10.0.0.1","port":80}]}"#;

/// Method, path and body of a request, the reason of its error, and a part of the message.
type BadRequest = (&'static str, &'static str, &'static str, &'static str, &'static str);

const BAD: &[BadRequest] = &[
    // An empty request must not open access, and must not remove all rules of a role.
    ("PUT", "/v1/access", "", "INVALID_ARGUMENT", "enforced"),
    ("PUT", "/v1/roles/a", "{}", "INVALID_ARGUMENT", "rules"),
    (
        "PUT",
        "/v1/guards",
        r#"{"zone":"a","ttlMs":1}"#,
        "INVALID_ARGUMENT",
        "lastsMs",
    ),
    (
        "POST",
        "/simple/invoke",
        r#"{"service_metadata":{"name":"a"},"timeout":3}"#,
        "INVALID_ARGUMENT",
        "timeout",
    ),
    ("GET", "/simple/web", "", "ROUTE_NOT_FOUND", "getaddresses"),
    ("PUT", INSTANCE, "{", "INVALID_ARGUMENT", "not a JSON object"),
    ("PUT", INSTANCE, "[]", "INVALID_ARGUMENT", "not a JSON object"),
    ("PUT", INSTANCE, "\u{0}", "INVALID_ARGUMENT", "not a JSON object"),
    (
        "PUT",
        INSTANCE,
        r#"{"adress":"10.0.0.1"}"#,
        "INVALID_ARGUMENT",
        "adress",
    ),
    (
        "PUT",
        INSTANCE,
        r#"{"endpoints":[{"address":"10.0.0.1","port":"x"}]}"#,
        "INVALID_ARGUMENT",
        "endpoints[0].port",
    ),
    (
        "PUT",
        INSTANCE,
        r#"{"endpoints":[{"address":"10.0.0.1","port":-1}]}"#,
        "INVALID_ARGUMENT",
        "endpoints[0].port",
    ),
    (
        "PUT",
        INSTANCE,
        r#"{"endpoints":[{"address":"10.0.0.1","port":80}],"version":1.10}"#,
        "INVALID_ARGUMENT",
        "quotes",
    ),
    (
        "PUT",
        INSTANCE,
        r#"{"id":"b"}"#,
        "INVALID_ARGUMENT",
        "it is a in the path",
    ),
    ("PUT", INSTANCE, "{}", "INVALID_ARGUMENT", "endpoints"),
    (
        "PUT",
        "/v1/services/web/instances/a?owner=x&owner=y",
        VALID,
        "INVALID_ARGUMENT",
        "owner",
    ),
    (
        "PUT",
        "/v1/services/a%20b/instances/a",
        VALID,
        "INVALID_ARGUMENT",
        "service",
    ),
    (
        "PUT",
        "/v1/services/%ff/instances/a",
        VALID,
        "INVALID_ARGUMENT",
        "UTF-8",
    ),
    (
        "PUT",
        "/v1/services/./instances/a",
        VALID,
        "INVALID_ARGUMENT",
        "?service=.",
    ),
    ("PUT", "/v1/services/web/instances/_", VALID, "INVALID_ARGUMENT", "?id="),
    (
        "PUT",
        "/v1/roles/a",
        r#"{"role":{"name":"b","rules":[]}}"#,
        "INVALID_ARGUMENT",
        "in role",
    ),
    (
        "GET",
        "/v1/services/web/instances?all=x",
        "",
        "INVALID_ARGUMENT",
        "true or false",
    ),
    ("PUT", "/v1/service/web", VALID, "ROUTE_NOT_FOUND", "/openapi.json"),
    ("POST", INSTANCE, VALID, "METHOD_NOT_ALLOWED", "Allow"),
    (
        "PUT",
        "/v1/guards",
        r#"{"zone":"a","namespace":"b"}"#,
        "INVALID_ARGUMENT",
        "combined",
    ),
    (
        "GET",
        "/v1/services/web/instances?consistency=strong",
        "",
        "INVALID_ARGUMENT",
        "linearizable",
    ),
    ("GET", "/v1/watch?from=7", "", "INVALID_ARGUMENT", "7-42"),
    ("GET", "/v1/leases/x", "", "INVALID_ARGUMENT", "leaseId"),
    ("POST", "/simple/web/1/register", VALID, "INVALID_ARGUMENT", "address"),
];

/// The revision of the catalog.
async fn revision(http: &HttpApi) -> u64 {
    let services = http.get("/v1/services?consistency=linearizable").await.ok();
    services["header"]["revision"].as_u64().expect("a number")
}

#[tokio::test]
async fn bad_requests_fail_with_a_reason_and_change_nothing() {
    let cluster = Cluster::start_with(1, "allow_invoke = true").await;
    let http = HttpApi::of(cluster.member(1));
    let before = revision(&http).await;
    let dots = format!("/v1/services?{}=1", ".".repeat(20_000));
    let long = format!("{{\"owner\":\"{}\"}}", "x".repeat(REQUEST_LEN_MAX));
    let deep = format!("{{\"endpoints\":{}", "[".repeat(100_000));
    let long_ones = [
        ("GET", &*dots, "", "INVALID_ARGUMENT", "dots"),
        ("PUT", INSTANCE, &*long, "REQUEST_TOO_LARGE", "1048576 bytes"),
        ("PUT", INSTANCE, &deep, "INVALID_ARGUMENT", "recursion limit"),
    ];
    for (method, path, body, reason, part) in BAD.iter().copied().chain(long_ones) {
        let reply = http.send(method, path, body.to_owned()).await;
        let shown = body.chars().take(80).collect::<String>();
        assert_eq!(reply.reason(), reason, "{method} {path} {shown}: {reply:?}");
        let message = reply.json()["message"].as_str().expect("a text").to_owned();
        assert!(
            message.contains(part),
            "{part:?} is not in {message:?} for {method} {path} {shown}"
        );
        assert!(
            !reply.status.is_success() && !reply.status.is_server_error(),
            "{reply:?}"
        );
    }
    let not_allowed = http.send("POST", INSTANCE, VALID).await;
    assert_eq!(not_allowed.headers["allow"], "PUT,PATCH,DELETE,GET,HEAD");
    assert_eq!(revision(&http).await, before);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn requests_work_as_people_send_them() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    // With a byte-order mark, Windows line ends, and numbers as texts.
    let body =
        "\u{feff}{\r\n\"endpoints\": {\"address\": \"10.0.0.1\", \"port\": \"80\"},\r\n\"tag\": \"blue\"\r\n}\r\n";
    let form = http.with("content-type", "application/x-www-form-urlencoded");
    form.send("PUT", "/v1/services/web/instances/a/", body).await.ok();
    http.send("PUT", "/v1/services/_/instances/_?service=.&id=..", VALID)
        .await
        .ok();
    http.send("PUT", "/v1/namespaces/other/services/web/instances/b", VALID)
        .await
        .ok();

    let found = http.get("/v1/services/web/instances/?tag=blue&all").await.ok();
    assert_eq!(found["instances"][0]["id"], "a");
    let found = http.get("/v1/services/_/instances?service=.").await.ok();
    assert_eq!(found["instances"][0]["id"], "..");
    let found = http.get("/v1/namespaces/other/services/web/instances").await.ok();
    assert_eq!(found["instances"][0]["id"], "b");
    assert_eq!(http.send("HEAD", "/v1/services", "").await.status, 200);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn error_reaches_clients_that_send_a_too_long_body_before_they_read() {
    let cluster = Cluster::start(1).await;
    let address = cluster.member(1).addresses().client.to_string();
    let mut stream = TcpStream::connect(&address).await.expect("the member is up");
    let len = 8 * REQUEST_LEN_MAX;
    let head =
        format!("POST /v1/batch HTTP/1.1\r\nhost: {address}\r\ncontent-length: {len}\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("the member reads");
    stream
        .write_all(&vec![b' '; len])
        .await
        .expect("the member reads the whole body");
    let mut response = String::new();
    stream
        .read_to_string(&mut response)
        .await
        .expect("the response is text");
    assert!(response.contains("REQUEST_TOO_LARGE"), "{response}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn slow_body_is_refused_in_time() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let before = revision(&http).await;
    let address = cluster.member(1).addresses().client.to_string();
    let mut stream = TcpStream::connect(&address).await.expect("the member is up");
    let head =
        format!("PUT {INSTANCE} HTTP/1.1\r\nhost: {address}\r\ncontent-length: 100\r\nconnection: close\r\n\r\n{{");
    stream.write_all(head.as_bytes()).await.expect("the member reads");
    let mut response = String::new();
    let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut response));
    read.await
        .expect("the member does not wait for ever")
        .expect("the response is text");
    assert!(
        response.starts_with("HTTP/1.1 504 ") && response.contains("DEADLINE_EXCEEDED"),
        "{response}"
    );
    assert_eq!(revision(&http).await, before);
}
