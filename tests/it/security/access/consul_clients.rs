//! Clients of the Consul API.

use std::{fs, time::Duration};

use http::StatusCode;
use quorate_model::{TokenId, TokenText};
use quorate_proto::registry as reg;
use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;
use tempfile::TempDir;

use super::setup::{SERVICE, create_token, enforce, registration, set_role};
use crate::consul;

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn consul_clients_have_the_permissions_of_their_tokens_or_of_the_file() {
    let files = TempDir::with_prefix("quorate-test-").unwrap();
    let path = files.path().join("token");
    fs::write(&path, TokenText::new(TokenId::from_random(7), [7; 32]).reveal()).unwrap();
    let cluster = consul::start(1, &format!("consul_token_file = '{}'\n", path.display())).await;
    let admin = enforce(&cluster).await;
    for service in [SERVICE, "web"] {
        let registered = admin
            .ask("registry.v1.Registry/Register", &registration(service, "i1", 0))
            .await;
        let _: reg::RegisterResponse = registered.unwrap();
    }
    let api = consul::api(&cluster, 1);
    let web = "/v1/catalog/service/web";
    assert_eq!(api.get(web).await.status, StatusCode::FORBIDDEN, "the token is unknown");

    set_role(&admin, "reader", &["read default/web"]).await;
    let token = create_token(&admin, &["reader"], 0).await.secret;
    let reader = api.with("x-consul-token", &token);
    assert_eq!(reader.get(web).await.ok()[0]["ServiceID"], "i1");
    assert_eq!(
        api.get(&format!("{web}?token={token}")).await.ok()[0]["ServiceID"],
        "i1"
    );
    let hidden = reader.get(&format!("/v1/catalog/service/{SERVICE}")).await.ok();
    assert_eq!(hidden, json!([]));
    let refused = reader
        .send("PUT", "/v1/agent/service/register", r#"{"Name":"web"}"#)
        .await;
    let text = String::from_utf8_lossy(&refused.body);
    assert!(
        refused.status == StatusCode::FORBIDDEN && text.starts_with("Permission denied"),
        "{text}"
    );

    fs::write(&path, token).unwrap();
    eventually(
        READY_WITHIN + Duration::from_secs(4),
        "the new token is used",
        async || {
            let status = api.get(web).await.status;
            ensure(status == StatusCode::OK, status.to_string())
        },
    )
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn health_indicator_needs_no_token_and_lists_tell_that_rules_apply() {
    let cluster = consul::start(1, "").await;
    let api = consul::api(&cluster, 1);
    consul::put_ok(&api, "/v1/agent/service/register", json!({"Name": "secret"})).await;
    let admin = enforce(&cluster).await;
    assert_ne!(api.get("/v1/status/leader").await.ok(), "");
    assert_eq!(api.get("/v1/catalog/services?wait=2s").await.ok(), json!({}));
    for path in [
        "catalog/services?index=1",
        "catalog/services?token=a",
        "catalog/nodes",
        "status/peers",
    ] {
        assert_eq!(api.get(&format!("/v1/{path}")).await.status, 403, "{path}");
    }

    set_role(&admin, "reader", &["read default/web", "key-read default/web/*"]).await;
    let reader = api.with("x-consul-token", &create_token(&admin, &["reader"], 0).await.secret);
    for (path, is_filtered) in [
        ("health/service/secret", true),
        ("health/service/missing", true),
        ("health/service/web", false),
        ("catalog/services", true),
        ("kv/?recurse", true),
        ("kv/web/?recurse", false),
    ] {
        let headers = reader.get(&format!("/v1/{path}")).await.headers;
        assert_eq!(
            headers.contains_key("x-consul-results-filtered-by-acls"),
            is_filtered,
            "{path}"
        );
    }
}

#[tokio::test]
async fn reader_sees_the_nodes_of_its_services_only_and_changes_nothing() {
    let cluster = consul::start(1, "").await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "reader", &["read default/web"]).await;
    let client = async |role: &str| {
        let token = create_token(&admin, &[role], 0).await.secret;
        consul::api(&cluster, 1).with("x-consul-token", &token)
    };
    let (writer, reader) = (client("admin").await, client("reader").await);
    for name in ["web", "secret"] {
        let external = json!({ "Node": name, "Address": "10.0.0.1", "Service": { "Service": name } });
        consul::put_ok(&writer, "/v1/catalog/register", external).await;
    }
    assert_eq!(
        reader.get("/v1/catalog/service/web").await.ok()[0]["Address"],
        "10.0.0.1"
    );
    for path in [
        "catalog/services",
        "catalog/nodes",
        "catalog/node/secret",
        "health/service/secret",
    ] {
        // The first response is in the cache when the second one is requested.
        for (client, is_visible) in [(&writer, true), (&reader, false)] {
            let found = client.get(&format!("/v1/{path}")).await.ok().to_string();
            assert_eq!(found.contains("secret"), is_visible, "{path}: {found}");
        }
    }
    let web = json!({ "Name": "web", "Check": { "TTL": "1h", "Status": "passing" } }).to_string();
    consul::put_ok(&writer, "/v1/agent/service/register", &web).await;
    for (path, body) in [
        ("agent/service/register", &*web),
        ("agent/service/deregister/web", ""),
        ("agent/service/maintenance/web?enable=true", ""),
        ("agent/check/pass/service:web", ""),
        ("agent/check/deregister/service:web", ""),
        ("agent/check/register", r#"{"Name":"disk","TTL":"1h"}"#),
        ("agent/maintenance?enable=true", ""),
        ("catalog/register", r#"{"Node":"web","Address":"10.0.0.2"}"#),
        ("catalog/deregister", r#"{"Node":"web"}"#),
    ] {
        assert_eq!(
            consul::put(&reader, &format!("/v1/{path}"), body).await.0,
            403,
            "{path}"
        );
    }
}
