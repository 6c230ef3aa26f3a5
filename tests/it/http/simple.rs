//! The smallest API: programs that register themselves, and calls of their instances.

#![expect(clippy::disallowed_methods, reason = "the instances are no part of a member")]

use std::{net::SocketAddr, sync::Arc};

use quorate_tests::Cluster;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    sync::Mutex,
};

use super::client::{HttpApi, Reply};
use crate::deployment::single_server::SingleServer;

/// An instance that responds with `status`, and records the requests.
async fn instance(status: &'static str) -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the listener has an address");
    let requests = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = vec![0; 4096];
            let len = stream.read(&mut request).await.unwrap_or(0);
            recorded
                .lock()
                .await
                .push(String::from_utf8_lossy(&request[..len]).into_owned());
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 8\r\n\r\n{{\"n\": 1}}");
            let _closed = stream.write_all(response.as_bytes()).await;
        }
    });
    (address, requests)
}

async fn send(http: &HttpApi, path: &str, body: Value) -> Reply {
    http.send("POST", path, body.to_string()).await
}

#[tokio::test]
#[ignore = "long: processes"]
async fn programs_register_send_heartbeats_and_are_found() {
    let cluster = Cluster::start(3).await;
    let http = HttpApi::of(cluster.member(1));
    let body = json!({ "name": "web", "version": "1.0", "address": "10.0.0.1", "port": 80, "healthy": true });
    assert_eq!(
        send(&http, "/simple/web/1.0/register", body).await.ok(),
        json!({ "success": true })
    );
    let found = http.get("/simple/web/1.0/getaddresses").await.ok();
    assert_eq!(found, json!({ "addresses": ["10.0.0.1:80"] }));
    assert_eq!(
        http.get("/simple/web/1.0/heartbeat").await.ok(),
        json!({ "success": true })
    );
    let lease = http.get("/v1/leases").await.ok()["leases"][0].clone();
    assert_eq!((&lease["ttlMs"], &lease["lapsed"]), (&json!(30_000), &json!(false)));

    for path in [
        "/simple/web/2.0/getaddresses",
        "/simple/web/2.0/heartbeat",
        "/simple/none/1.0/heartbeat",
    ] {
        let reply = http.get(path).await;
        assert_eq!(
            (reply.status.as_u16(), &reply.json()["success"]),
            (404, &json!(false)),
            "{path}"
        );
    }
    let body = json!({ "address": "10.0.0.2", "port": "80", "healthy": "false" });
    send(&http, "/simple/web/1.0/register", body).await.ok();
    let found = http.get("/simple/web/1.0/getaddresses").await.ok();
    assert_eq!(
        found,
        json!({ "addresses": ["10.0.0.1:80"] }),
        "unhealthy instances are not returned"
    );
    let ambiguous = http.get("/simple/web/1.0/heartbeat").await;
    assert_eq!(
        (ambiguous.status.as_u16(), ambiguous.reason().as_str()),
        (409, "AMBIGUOUS")
    );
    assert!(
        ambiguous.json()["message"].to_string().contains("10.0.0.2:80"),
        "{ambiguous:?}"
    );
    http.get("/simple/web/1.0/heartbeat?id=10.0.0.2:80").await.ok();
    http.get("/simple/web/1.0/heartbeat?address=10.0.0.1&port=80")
        .await
        .ok();
}

/// A cluster with the services `orders` and `broken`, the address of an instance of `orders`, and its requests.
async fn called_services() -> (Cluster, HttpApi, SocketAddr, Arc<Mutex<Vec<String>>>) {
    let cluster = Cluster::start_with(1, "allow_invoke = true").await;
    let http = HttpApi::of(cluster.member(1));
    let (orders, requests) = instance("200 OK").await;
    let (broken, _) = instance("500 Internal Server Error").await;
    for (name, address) in [("orders", orders), ("broken", broken)] {
        let body = json!({ "name": name, "address": format!("http://{address}"), "version": "1" });
        let registered = send(&http, "/simple/register", body).await.ok();
        assert_eq!(registered["status"], "success");
    }
    (cluster, http, orders, requests)
}

#[tokio::test]
#[ignore = "long: processes"]
async fn invocations_reach_registered_available_instances_only() {
    let (_cluster, http, orders, requests) = called_services().await;
    let query = r#"{"conditions":[{"name":"orders"}]}"#;
    let found = http.send("GET", "/simple/query", query).await.ok();
    let expected = json!([{ "name": "orders", "address": orders.to_string(), "version": "1" }]);
    assert_eq!(found, json!({ "status": "success", "data": expected }));

    let traced = http.with("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");
    let call = json!({ "service_metadata": { "name": "orders" }, "path": "/a?b=1" });
    let called = send(&traced, "/simple/invoke", call).await.ok();
    assert_eq!(called, json!({ "status": "success", "data": { "n": 1 } }));
    let request = requests.lock().await[0].clone();
    assert!(
        request.starts_with("GET /a?b=1 HTTP/1.1\r\n") && request.contains("traceparent: 00-4bf9"),
        "{request}"
    );

    let (unknown, untouched) = instance("200 OK").await;
    for (body, status, reason) in [
        (
            json!({ "name": "orders", "address": unknown }),
            403,
            "PERMISSION_DENIED",
        ),
        (
            json!({ "name": "orders", "path": format!("http://{unknown}/") }),
            400,
            "INVALID_ARGUMENT",
        ),
        (json!({ "name": "broken" }), 502, "INSTANCE_FAILED"),
        (json!({ "name": "none" }), 404, "NOT_FOUND"),
    ] {
        let reply = send(&http, "/simple/invoke", body.clone()).await;
        let (status_word, found) = (reply.json()["status"].take(), reply.status.as_u16());
        assert_eq!((found, reply.reason().as_str()), (status, reason), "{body}");
        assert_eq!(status_word, "error", "{body}");
    }
    assert!(
        untouched.lock().await.is_empty(),
        "an address from a request was called"
    );

    let id = json!({ "id": orders.to_string() });
    send(&http, "/v1/services/orders/instances/_/disable", id).await.ok();
    let refused = send(&http, "/simple/invoke", json!({ "name": "orders" })).await;
    assert_eq!(refused.reason(), "NOT_FOUND");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn responses_of_several_services_have_the_order_of_the_request_and_can_be_combined() {
    let (_cluster, http, _, _) = called_services().await;
    let list = json!({ "service_metadata_list": [{ "name": "orders" }, { "name": "broken" }, { "name": "orders" }] });
    let dispatched = send(&http, "/simple/dispatch", list).await.ok();
    let statuses = (0..3).map(|index| &dispatched["response_list"][index]["status"]);
    assert_eq!(statuses.collect::<Vec<_>>(), ["success", "error", "success"]);
    // The response of a dispatch is a valid request.
    let combined = send(&http, "/simple/aggregate", dispatched).await.ok();
    assert_eq!(combined["data"]["status"], json!(["success", "error", "success"]));
    let list = json!({ "response_list": [{ "a": 1 }, { "a": 2, "b": 3 }] });
    let combined = send(&http, "/simple/aggregate", list).await.ok();
    assert_eq!(
        combined,
        json!({ "status": "success", "data": { "a": [1, 2], "b": [3] } })
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn instances_in_refused_networks_are_not_called() {
    // Unlike the members of other tests, this one refuses loopback addresses, as by default.
    let server = SingleServer::new();
    let _process = server.start_with(&["--bootstrap", "--allow-invoke"]).await;
    let http = HttpApi::at(server.addresses().client);
    let (address, requests) = instance("200 OK").await;
    let body = json!({ "name": "local", "address": address.to_string(), "version": "1" });
    send(&http, "/simple/register", body).await.ok();
    let refused = send(&http, "/simple/invoke", json!({ "name": "local" })).await;
    assert_eq!(refused.reason(), "INSTANCE_FAILED");
    let message = refused.json()["message"].to_string();
    assert!(message.contains("127.0.0.0/8"), "{message}");
    assert!(requests.lock().await.is_empty());
}

#[tokio::test]
#[ignore = "long: processes"]
async fn instances_are_not_called_without_allow_invoke() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    let (address, requests) = instance("200 OK").await;
    let body = json!({ "name": "orders", "address": address.to_string(), "version": "1" });
    send(&http, "/simple/register", body).await.ok();
    for (path, field) in [
        ("/simple/invoke", "service_metadata"),
        ("/simple/dispatch", "service_metadata_list"),
    ] {
        let refused = send(&http, path, json!({ field: { "name": "orders" } })).await;
        assert_eq!(refused.reason(), "PERMISSION_DENIED", "{path}");
        let message = refused.json()["message"].to_string();
        assert!(message.contains("allow_invoke"), "{message}");
    }
    assert!(requests.lock().await.is_empty());
}
