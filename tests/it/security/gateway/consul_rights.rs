//! A token for one service neither disturbs nor observes others through the Consul API.

use quorate_tests::{READY_WITHIN, eventually};
use serde_json::json;

use super::{ADMIN_TOKEN, Fixture};
use crate::consul::{lists::compare_after_random_changes, put, put_ok};

const CATALOG_REGISTER: &str = "/v1/catalog/register";

#[tokio::test]
#[ignore = "long: processes"]
async fn ids_that_another_service_uses_on_the_same_node_do_not_block_its_owner() {
    let fixture = Fixture::enforcing("").await;
    let db = fixture.token("db", &["register default/db", "read default/*"]).await;
    let ads = fixture.token("ads", &["register default/ads"]).await;
    let [db, ads] = [db, ads].map(|token| fixture.consul().with_token(&token).with_source([127, 0, 0, 7]));
    let service = |name| json!({"Name": name, "ID": "db-1", "Port": 5432, "Check": {"TTL": "60s"}});
    for (first, second) in [((&db, "db"), (&ads, "ads")), ((&ads, "ads"), (&db, "db"))] {
        for (api, name) in [first, second] {
            put_ok(api, "/v1/agent/service/register", service(name)).await;
        }
        put_ok(&db, "/v1/agent/check/pass/service:db-1", "").await;
        put_ok(&ads, "/v1/agent/check/fail/service:db-1", "").await;
        put_ok(&ads, "/v1/agent/service/deregister/db-1", "").await;
        let passing = db.get("/v1/health/service/db?passing").await.ok();
        assert_eq!(passing.as_array().unwrap().len(), 1);
        put_ok(&db, "/v1/agent/service/deregister/db-1", "").await;
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn index_does_not_reveal_which_services_and_nodes_exist() {
    let fixture = Fixture::enforcing("").await;
    let admin = fixture.consul().with_token(ADMIN_TOKEN);
    let nobody = fixture.consul().with_token(&fixture.token("nobody", &[]).await);
    for name in ["vault", "later"] {
        let node = json!({"Node": name, "Address": "10.0.0.1", "Service": {"Service": name}});
        put_ok(&admin, CATALOG_REGISTER, node).await;
    }
    for route in [
        "health/service",
        "health/checks",
        "catalog/service",
        "health/node",
        "catalog/node",
    ] {
        let existing = nobody.get(&format!("/v1/{route}/vault")).await;
        let absent = nobody.get(&format!("/v1/{route}/absent")).await;
        assert_eq!(
            existing.headers["x-consul-index"], absent.headers["x-consul-index"],
            "{route}"
        );
        assert_eq!(existing.body, absent.body, "{route}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn registration_on_a_node_of_others_needs_a_rule_for_nodes() {
    let fixture = Fixture::enforcing("").await;
    let node =
        json!({"Node": "ext", "Address": "10.0.0.1", "NodeMeta": {"rack": "r42"}, "Service": {"Service": "vault"}});
    put_ok(&fixture.consul().with_token(ADMIN_TOKEN), CATALOG_REGISTER, node).await;
    let web = fixture.token("web", &["register default/web"]).await;
    let web = fixture.consul().with_token(&web);
    let service = json!({"Node": "ext", "SkipNodeUpdate": true, "Service": {"Service": "web"}});
    let (status, text) = put(&web, CATALOG_REGISTER, service).await;
    assert!(status == 403 && text.contains("consul/nodes"), "{status} {text}");

    // The native API accepts any address, also the name of a node.
    let token = fixture.token("web", &["register default/web"]).await;
    let native = json!({"endpoints": [{"address": "ext", "port": 80}]}).to_string();
    let path = "/v1/services/web/instances/a";
    fixture.http().with_token(&token).send("PUT", path, native).await.ok();
    for path in [
        "/v1/health/service/web",
        "/v1/catalog/service/web",
        "/v1/catalog/nodes",
        "/v1/catalog/node/ext",
    ] {
        let found = web.get(path).await.ok().to_string();
        assert!(!found.contains("r42"), "{path}: {found}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn deregistration_does_not_reveal_whether_a_node_exists() {
    let fixture = Fixture::enforcing("").await;
    let owner = fixture.token("owner", &["register consul/nodes"]).await;
    let node = json!({"Node": "hidden", "Address": "10.0.0.1"});
    put_ok(&fixture.consul().with_token(&owner), "/v1/catalog/register", node).await;
    let ads = fixture
        .consul()
        .with_token(&fixture.token("ads", &["register default/ads"]).await);
    for node in ["hidden", "missing"] {
        let reply = ads
            .send("PUT", "/v1/catalog/deregister", json!({"Node": node}).to_string())
            .await;
        assert_eq!(reply.status, 403, "{node}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn leases_that_measure_several_ttl_checks_cannot_be_taken_first() {
    let fixture = Fixture::enforcing("").await;
    let ads = fixture.token("ads", &["register default/ads"]).await;
    let lease = json!({"owner": "consul-check", "incarnation": 7, "ttlMs": 60_000}).to_string();
    let refused = fixture.http().with_token(&ads).send("POST", "/v1/leases", lease).await;
    assert_eq!(refused.reason(), "PERMISSION_DENIED");
    let ads = fixture.consul().with_token(&ads);
    let service = json!({"Name": "ads", "Checks": [{"TTL": "60s"}, {"TTL": "30s"}]});
    put_ok(&ads, "/v1/agent/service/register", service).await;
    put_ok(&ads, "/v1/agent/check/pass/service:ads:2", "").await;
}

#[tokio::test]
#[ignore = "long: limits"]
async fn updated_lists_of_restricted_tokens_equal_newly_rendered_ones() {
    let fixture = Fixture::enforcing("").await;
    let tokens = [
        fixture.token("reader", &["read default/web"]).await,
        fixture
            .token("owner", &["register default/web", "read default/db"])
            .await,
    ];
    let readers = tokens.map(|token| fixture.consul().with_token(&token));
    compare_after_random_changes(&fixture.consul().with_token(ADMIN_TOKEN), &readers, 40).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn writes_have_their_usual_results_while_a_restarted_member_fills_its_index() {
    // A member that starts from a snapshot compares all services, in the order of their names.
    let fixture = Fixture::enforcing("snapshot_every_entries = 100").await;
    let nodes = fixture.token("nodes", &["register consul/nodes"]).await;
    let reader = fixture.token("reader", &["read default/*"]).await;
    let [admin, nodes, reader] = [ADMIN_TOKEN, &nodes, &reader].map(|token| fixture.consul().with_token(token));
    put_ok(&admin, "/v1/agent/service/register", json!({"Name": "z-agent"})).await;
    register_many_services(&fixture, 30_000).await;
    fixture.member().restart();
    admin.wait_listening(READY_WITHIN).await;

    let failure = json!({"Node": "10.0.0.2", "SkipNodeUpdate": true, "Check": {"Name": "up", "Status": "critical"}});
    let (failed, removed) = tokio::join!(
        put(&nodes, CATALOG_REGISTER, failure),
        put(&reader, "/v1/agent/service/deregister/z-agent", "")
    );
    assert_eq!([failed.0, removed.0], [200, 403], "{failed:?} {removed:?}");
    assert_eq!(admin.get("/v1/health/service/z-native?passing").await.ok(), json!([]));
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn short_ttl_outlasts_the_time_in_which_a_restarted_member_fills_its_index() {
    let fixture = Fixture::enforcing("snapshot_every_entries = 100").await;
    register_many_services(&fixture, 100_000).await;
    let admin = fixture.consul().with_token(ADMIN_TOKEN);
    let service = json!({"Name": "z-agent", "Check": {"TTL": "2s", "Status": "passing"}});
    put_ok(&admin, "/v1/agent/service/register", service).await;
    fixture.member().restart();
    admin.wait_listening(READY_WITHIN).await;

    // Behind a balancer, the first report follows the readiness.
    eventually(READY_WITHIN, "the member is ready", async || {
        let status = fixture.http().get("/readyz").await.status;
        if status == 200 { Ok(()) } else { Err(status) }
    })
    .await;
    let passing = admin.get("/v1/health/service/z-agent?passing").await.ok();
    assert_eq!(passing.as_array().unwrap().len(), 1);
}

/// Registers `z-native` on the node `10.0.0.2`, and services that an index compares before it on another node.
async fn register_many_services(fixture: &Fixture, count: usize) {
    let register = |service: &str, address: &str| {
        let endpoints = json!([{"address": address, "port": 80}]);
        json!({"register": {"service": service, "id": "0", "endpoints": endpoints}})
    };
    let others = (0..count).map(|number| register(&format!("a-{number}"), "10.0.0.1"));
    let items: Vec<_> = [register("z-native", "10.0.0.2")].into_iter().chain(others).collect();
    for items in items.chunks(250) {
        let batch = json!({"items": items}).to_string();
        fixture.admin().send("POST", "/v1/batch", batch).await.ok();
    }
}
