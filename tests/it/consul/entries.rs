//! The log entries of requests, and registrations of release 1.

use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;

use super::{api, put_ok, register, start};

#[tokio::test]
#[ignore = "long: processes"]
async fn each_request_is_at_most_one_log_entry() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let ttl = |id: &str, ttl: &str| json!({ "CheckID": id, "TTL": ttl, "Status": "passing" });
    let web = |name: &str| json!({ "Name": name, "ID": "web", "Checks": [ttl("a", "1h"), ttl("b", "2h")] });
    let external = json!({ "Node": "db", "Address": "10.0.0.1", "Service": { "Service": "db" },
        "Checks": [{ "CheckID": "n", "Status": "passing" }, { "CheckID": "s", "ServiceID": "db", "Status": "passing" }] });
    let revision = async || cluster.member(1).status().await.unwrap().header.revision.get();
    for (path, body, entries) in [
        ("agent/service/register", web("web"), 1),
        ("agent/service/register", web("web"), 0),
        ("agent/check/pass/a", json!({}), 0),
        ("agent/check/fail/a", json!({}), 1),
        ("agent/check/fail/a", json!({}), 0),
        (
            "agent/check/register",
            json!({ "Name": "c", "ServiceID": "web", "TTL": "3h", "Status": "passing" }),
            1,
        ),
        ("agent/service/maintenance/web?enable=true", json!({}), 1),
        ("agent/maintenance?enable=true", json!({}), 1),
        ("agent/service/register", web("renamed"), 1),
        ("agent/maintenance?enable=false", json!({}), 1),
        ("agent/service/deregister/web", json!({}), 1),
        ("catalog/register", external, 1),
        ("catalog/deregister", json!({ "Node": "db" }), 1),
    ] {
        let before = revision().await;
        put_ok(&api, &format!("/v1/{path}"), body).await;
        assert_eq!(revision().await - before, entries, "{path}");
    }
    assert_eq!(cluster.member(1).status().await.unwrap().value.instances, 0);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn request_for_a_large_node_changes_all_its_services() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source([127, 0, 0, 71]);
    for number in 0..30 {
        register(
            &api,
            json!({ "Name": "web", "ID": format!("w{number}"), "Meta": { "text": "x".repeat(6_000) } }),
        )
        .await;
    }
    for (enable, available) in [(true, 0), (false, 30)] {
        put_ok(&api, &format!("/v1/agent/maintenance?enable={enable}"), "").await;
        let resolved = cluster.run_ok(&["resolve", "web"]).await;
        assert_eq!(resolved.matches("127.0.0.71:w").count(), available);
    }
    put_ok(
        &api,
        "/v1/catalog/register",
        json!({ "Node": "127.0.0.71", "Address": "10.9.9.9" }),
    )
    .await;
    assert_eq!(
        cluster.run_ok(&["resolve", "web"]).await.matches("10.9.9.9").count(),
        30
    );
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn shorter_of_two_ttls_expires_in_a_registration_that_was_stored_without_options() {
    use quorate_client::{Lifetime, RegisterOptions};
    use quorate_model::{InstanceSpec, Takeover};

    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let check = |id: &str, ttl: &str| json!({ "CheckID": id, "TTL": ttl, "Status": "passing" });
    let definition = json!({ "Name": "old", "Checks": [check("long", "1h"), check("short", "3s")] });
    register(&api, definition.clone()).await;
    let client = cluster.client();
    let listed = client.list_instances(&quorate_tests::service("old")).await.unwrap();
    let instance = &listed.value.instances[0];
    let mut parts = instance.spec().clone().into_parts();
    parts.checks = parts.checks.as_slice().to_vec().try_into().unwrap();
    let options = RegisterOptions {
        spec: InstanceSpec::new(parts).unwrap(),
        takeover: Takeover::Allowed,
        lifetime: Lifetime::Lease(instance.lease().unwrap()),
    };
    client
        .register(&instance.key().service, &instance.key().id, options)
        .await
        .unwrap();
    for id in ["long", "short"] {
        put_ok(&api, &format!("/v1/agent/check/pass/{id}"), "").await;
    }
    assert!(cluster.run_ok(&["lease", "list"]).await.contains("consul-check"));
    eventually(READY_WITHIN, "only the short check expires", async || {
        let checks = api.get("/v1/agent/checks").await.ok();
        let statuses = ["long", "short"].map(|id| checks[id]["Status"].clone());
        ensure(statuses == ["passing", "critical"], checks.to_string())
    })
    .await;
    register(&api, definition).await;
    assert!(!cluster.run_ok(&["lease", "list"]).await.contains("consul-check"));
}

#[tokio::test]
#[ignore = "long: processes"]
async fn request_that_needs_two_new_leases_ends() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source([127, 0, 0, 71]);
    register(
        &api,
        json!({ "Name": "a", "Check": { "TTL": "1h", "DeregisterCriticalServiceAfter": "1h" } }),
    )
    .await;
    register(
        &api,
        json!({ "Name": "b", "Check": { "TTL": "2s", "Status": "passing" } }),
    )
    .await;
    super::wait_passing(&api, "b", &[]).await;
    let both = json!({ "Node": "127.0.0.71", "SkipNodeUpdate": true, "Service": { "Service": "a" },
        "Check": { "CheckID": "added", "ServiceID": "b" } });
    put_ok(&api, "/v1/catalog/register", both).await;
    assert_eq!(api.get("/v1/agent/checks").await.ok()["added"]["ServiceID"], "b");
}
