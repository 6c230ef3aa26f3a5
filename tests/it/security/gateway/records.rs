//! Requests of all protocols appear in the metrics and the audit as what they are.

use std::fs;

use hickory_proto::{op::ResponseCode, rr::RecordType};
use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use super::{ADMIN_TOKEN, Fixture, instance};
use crate::consul::{put, put_ok};

/// Waits for a line in the audit file that has these fields.
async fn wait_for_line(fixture: &Fixture, expected: Value) {
    eventually(READY_WITHIN, &format!("the audit has {expected}"), async || {
        let text = fs::read_to_string(fixture.file("audit.log")).unwrap();
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let fields = expected.as_object().unwrap();
        let is_found = lines.any(|line| fields.iter().all(|(name, value)| line[name] == *value));
        ensure(is_found, text.clone())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn each_request_is_counted_once_under_its_own_name() {
    let fixture = Fixture::open("").await;
    let service = json!({"Name": "web", "Address": "10.0.0.1", "Check": {"TTL": "60s", "Status": "passing"}});
    put_ok(&fixture.consul(), "/v1/agent/service/register", service).await;
    fixture.consul().get("/v1/health/service/web").await.ok();
    fixture.eureka().get("apps").await;
    fixture.dns().ask("web.service.quorate.", RecordType::A).await;
    fixture.dns().ask("1.0.0.10.in-addr.arpa.", RecordType::PTR).await;
    let metrics = String::from_utf8(fixture.http().get("/metrics").await.body.to_vec()).unwrap();
    let counts = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("quorate_requests_total"));
    let mut counts: Vec<&str> = counts.filter(|line| !line.contains("\"grpc\"")).collect();
    counts.sort_unstable();
    let expected = [
        r#"{protocol="consul",method="Consul.AgentServiceRegister",result="ok"} 1"#,
        r#"{protocol="consul",method="Consul.HealthService",result="ok"} 1"#,
        r#"{protocol="dns",method="Dns.Query",result="ok"} 1"#,
        r#"{protocol="dns",method="Dns.ReverseQuery",result="ok"} 1"#,
        r#"{protocol="eureka",method="Eureka.Applications",result="ok"} 1"#,
    ];
    assert_eq!(counts, expected);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn each_kind_of_refusal_has_a_line_with_the_name_of_its_route() {
    let fixture = Fixture::enforcing("").await;
    let refused = |method, result| wait_for_line(&fixture, json!({"method": method, "result": result}));
    let service = json!({"Name": "db", "ID": "x.Registry/Resolve"});
    put_ok(
        &fixture.consul().with_token(ADMIN_TOKEN),
        "/v1/agent/service/register",
        service,
    )
    .await;

    fixture.http().send("PUT", "/v1/access", r#"{"enforced": true}"#).await;
    refused("Access.SetEnforcement", "UNAUTHENTICATED").await;
    let other = fixture.token("other", &["register default/other"]).await;
    let other = fixture.consul().with_token(&other);
    put(&other, "/v1/agent/service/deregister/x.Registry/Resolve", "").await;
    refused("Consul.AgentServiceDeregister", "PERMISSION_DENIED").await;
    fixture.eureka().status("DELETE", "apps/DB/a").await;
    refused("Eureka.Deregister", "UNAUTHENTICATED").await;
    let (code, _) = fixture.dns().ask("1.0.0.10.in-addr.arpa.", RecordType::PTR).await;
    assert_eq!(code, ResponseCode::Refused);
    refused("Dns.ReverseQuery", "UNAUTHENTICATED").await;
    let page = fixture.admin().with("origin", "http://evil.example");
    page.send("DELETE", "/v1/services/db/instances/a", "").await;
    refused("Registry.Deregister", "FOREIGN_ORIGIN").await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn audit_names_the_keys_of_the_consul_api_without_their_values() {
    let fixture = Fixture::enforcing("").await;
    let admin = fixture.consul().with_token(ADMIN_TOKEN);
    put_ok(&admin, "/v1/kv/a", "hunter2").await;
    put_ok(&admin, "/v1/kv/a?cas=0", "hunter2").await;
    let operations = [("get", "a"), ("set", "b"), ("delete-tree", "c/")];
    let operations = operations.map(|(verb, key)| json!({"KV": {"Verb": verb, "Key": key, "Value": "aHVudGVyMg=="}}));
    put_ok(&admin, "/v1/txn", json!(operations)).await;
    for (method, target, result) in [
        ("Consul.KeyPut", "put default/a", "ok"),
        ("Consul.KeyPut", "put default/a", "STALE_GENERATION"),
        ("Consul.Transaction", "put default/b,delete default/c/*", "ok"),
    ] {
        wait_for_line(&fixture, json!({"method": method, "target": target, "result": result})).await;
    }
    let written = fs::read_to_string(fixture.file("audit.log")).unwrap() + &fixture.member().log();
    assert!(
        !written.contains("hunter2") && !written.contains("aHVudGVyMg"),
        "{written}"
    );
}

#[tokio::test]
#[ignore = "long: processes"]
async fn forwarded_address_counts_only_from_a_trusted_proxy() {
    let fixture = Fixture::open("trusted_proxies = ['127.0.0.9/32']").await;
    for (source, id) in [(8, "direct"), (9, "proxied")] {
        let api = fixture
            .http()
            .with_source([127, 0, 0, source])
            .with("x-forwarded-for", "192.0.2.7");
        let path = format!("/v1/services/web/instances/{id}");
        api.send("PUT", &path, instance().to_string()).await.ok();
    }
    wait_for_line(
        &fixture,
        json!({"target": "default/web/proxied", "address": "192.0.2.7:0"}),
    )
    .await;
    let audit = fs::read_to_string(fixture.file("audit.log")).unwrap();
    assert_eq!(audit.matches("192.0.2.7").count(), 1, "{audit}");
}
