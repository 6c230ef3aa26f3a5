//! The log entries of requests, and registrations of release 1.

use quorate_tests::{Cluster, ProcessEnvironment, READY_WITHIN, Release, ensure, eventually};
use serde_json::json;

use super::{REGISTER, address, api, passing, put, put_ok, register, start};

#[tokio::test]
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
async fn shorter_of_two_ttls_of_release_one_expires_after_the_upgrade() {
    let Some(release) = Release::one() else {
        return;
    };
    let mut cluster = Cluster::empty();
    let flags = [
        "--bootstrap".to_owned(),
        format!("--listen-consul={}", address(&cluster, 1)),
    ];
    cluster
        .add_with(release.environment(), cluster.addresses(1), &flags)
        .wait_ready()
        .await;
    let (api, member) = (api(&cluster, 1), cluster.member(1));
    let service = |name: &str| {
        let check = |id: &str, ttl: &str| json!({ "CheckID": format!("{name}-{id}"), "TTL": ttl, "Status": "passing" });
        json!({ "Name": name, "Checks": [check("long", "1h"), check("short", "3s")] })
    };
    register(&api, service("old")).await;
    member.terminate().await;
    member.set_environment(ProcessEnvironment::default());
    member.start();
    member.wait_ready().await;
    register(&api, service("pending")).await;
    let post = json!({ "Name": "rpc", "Check": { "HTTP": "http://10.0.0.1/", "Method": "POST", "Interval": "1h" } });
    let (status, text) = put(&api, REGISTER, post).await;
    assert!(status == 412 && text.contains("upgrade finish"), "{status} {text}");
    cluster.run_ok(&["upgrade", "finish"]).await;
    for is_registered_again in [false, true] {
        for name in ["old", "pending"] {
            if is_registered_again {
                register(&api, service(name)).await;
            }
            eventually(READY_WITHIN, "the service passes", async || {
                put_ok(&api, &format!("/v1/agent/check/pass/{name}-short"), "").await;
                ensure(passing(&api, name).await == [name], "it is critical")
            })
            .await;
        }
        eventually(READY_WITHIN, "only the short checks expire", async || {
            let checks = api.get("/v1/agent/checks").await.ok();
            let statuses =
                ["old-long", "old-short", "pending-long", "pending-short"].map(|id| checks[id]["Status"].clone());
            ensure(
                statuses == ["passing", "critical", "passing", "critical"],
                checks.to_string(),
            )
        })
        .await;
    }
    assert!(
        !cluster.run_ok(&["lease", "list"]).await.contains("consul-check"),
        "the old timers are revoked"
    );
}

#[tokio::test]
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
