//! Only callers that may register a service see the headers, queries and bodies of its checks.

use quorate_client::Client;
use quorate_model::{Filter, MemberAddress, Policy, Probe};
use quorate_tests::service;
use serde_json::{Value, json};

use super::{ADMIN_TOKEN, Fixture};
use crate::http::client::HttpApi;

const SECRET: &str = "not-for-others";

const INSTANCE: &str = "/v1/services/web/instances/a";

const INSTANCES: &str = "/v1/services/web";

/// Reads whose responses are the same for all callers.
const SHARED_READS: [&str; 5] = [
    "/v1/services/web/instances",
    "/v1/services/web/instances?include=all",
    "/v1/services/web/pick",
    "/v1/services/web/explain",
    "/v1/instances",
];

/// Registers an instance with these checks, at an address that members refuse to probe.
fn registration(checks: &[Value]) -> String {
    json!({"endpoints": [{"address": "10.9.8.7", "port": 80}], "checks": checks}).to_string()
}

/// A member with an instance that has a secret in each part of a check, and the caller that has registered it.
async fn registered() -> (Fixture, HttpApi) {
    let fixture = Fixture::enforcing("probe_refuse = ['0.0.0.0/0']").await;
    let owner = fixture.token("owner", &["register default/web"]).await;
    let owner = fixture.http().with_token(&owner);
    let mut checks = [
        json!({"name": "header", "http": {"headers": {"authorization": SECRET}}}),
        json!({"name": "query", "http": {"path": format!("/health?key={SECRET}")}}),
        json!({"name": "body", "http": {}, "options": {"method": "POST", "body": SECRET}}),
    ];
    for check in &mut checks {
        check["options"]["initialHealth"] = json!("passing");
        check["intervalMs"] = json!(3_600_000);
    }
    owner.send("PUT", INSTANCE, registration(&checks)).await.ok();
    (fixture, owner)
}

fn client(fixture: &Fixture, token: &str) -> Client {
    let builder = Client::builder().endpoints([fixture.client_port().to_string().parse::<MemberAddress>().unwrap()]);
    builder.token(token).build().unwrap()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn secrets_of_checks_are_returned_only_to_callers_that_may_register() {
    let (fixture, owner) = registered().await;
    let token = fixture
        .token("reader", &["operate default/*", "register default/other"])
        .await;
    let reader = fixture.http().with_token(&token);
    for path in [INSTANCE, INSTANCES].into_iter().chain(SHARED_READS) {
        let own = owner.get(path).await.ok().to_string();
        let expected = if SHARED_READS.contains(&path) { 0 } else { 3 };
        assert_eq!(own.matches(SECRET).count(), expected, "{path}: {own}");
        let other = reader.get(path).await.ok().to_string();
        assert_eq!(other.matches(r#""redacted":true"#).count(), 3, "{path}: {other}");
        assert!(
            !other.contains(SECRET) && other.contains(r#""/health""#),
            "{path}: {other}"
        );
    }
    for path in ["/v1/health/service/web", "/v1/health/checks/web", "/v1/agent/checks"] {
        let shown = fixture.consul().with_token(&token).get(path).await.ok().to_string();
        assert!(!shown.contains(SECRET), "{path}: {shown}");
    }
    let cache = client(&fixture, &token)
        .cache(&service("web"), Filter::default())
        .open();
    cache.ready().await.unwrap();
    let watched = cache.pick(&Policy::Random).unwrap();
    assert!(!format!("{watched:?}").contains(SECRET), "{watched:?}");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn redacted_checks_cannot_be_registered() {
    let (fixture, owner) = registered().await;
    let complete = owner.get(INSTANCE).await.ok()["instance"].take();
    let redacted = owner.get("/v1/services/web/instances").await.ok()["instances"][0].take();
    let write_back = async |instance: &Value| {
        let states = instance["checks"].as_array().unwrap().iter();
        let checks: Vec<Value> = states.map(|state| state["check"].clone()).collect();
        owner.send("PUT", INSTANCE, registration(&checks)).await
    };
    assert_eq!(write_back(&redacted).await.reason(), "INVALID_ARGUMENT");
    write_back(&complete).await.ok();

    let client = client(&fixture, ADMIN_TOKEN);
    let found = client
        .resolve(&service("web"), Filter::default())
        .await
        .unwrap()
        .value
        .instances
        .remove(0);
    let is_redacted = |probe: &Probe| matches!(probe, Probe::Http(http) if http.is_redacted());
    assert!(found.spec().checks().iter().all(|check| is_redacted(&check.probe)));
    let key = found.key();
    let refused = client
        .register(&key.service, &key.id, found.spec().clone().into())
        .await;
    assert!(refused.unwrap_err().to_string().contains("GetInstance"));

    let after = owner.get(INSTANCE).await.ok().to_string();
    assert_eq!(after.matches(SECRET).count(), 3, "{after}");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn snapshot_with_secrets_of_checks_needs_the_permission_to_read_all_keys() {
    let (fixture, _) = registered().await;
    let token = fixture.token("metrics", &["cluster-read", "read */*"]).await;
    let refused = client(&fixture, &token).save_snapshot().await.map(drop).unwrap_err();
    assert!(refused.to_string().contains("key-read"), "{refused}");
}
