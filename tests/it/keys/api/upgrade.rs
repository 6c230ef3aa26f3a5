//! Keys in a cluster that was created by a release without them, and the clients of that release.

use quorate_proto::cluster as cl;
use quorate_tests::{Cluster, ProcessEnvironment, Release, run_program};
use serde_json::json;

use crate::{
    http::client::HttpApi,
    keys::calls::{LONG_TTL_MS, Store, get, grant, list, outcome, put, start},
    security::access::setup::{create_token, enforce, set_role},
};

#[tokio::test]
async fn keys_need_a_finished_upgrade_which_stops_no_backup() {
    let Some(release) = Release::one() else { return };
    let mut cluster = Cluster::empty();
    cluster.add_with(release.environment(), cluster.addresses(1), &["--bootstrap".to_owned()]);
    let member = cluster.member(1);
    member.wait_ready().await;
    let open = Store::of(member).await;
    set_role(&open.0, "backup", &["cluster-read", "read */*"]).await;
    let old = create_token(&open.0, &["backup"], 0).await;
    member.terminate().await;
    member.set_environment(ProcessEnvironment::default());
    member.start();
    member.wait_ready().await;

    let (store, http) = (Store::of(member).await, HttpApi::of(member));
    let role = json!({"rules": [], "keyRules": ["key-read */*"]}).to_string();
    let outcomes = [
        outcome(store.put_key(put("a", "1")).await),
        outcome(store.get_key(get("a")).await),
        outcome(store.list_keys(list("")).await),
        outcome(store.watch(start("")).await),
        outcome(store.grant_strict_lease(grant(1, LONG_TTL_MS)).await),
        http.send("PUT", "/v1/roles/reader", role).await.reason(),
    ];
    assert_eq!(outcomes, ["UPGRADE_PENDING"; 6]);
    http.send("PUT", "/v1/roles/reader", r#"{"rules": []}"#).await.ok();

    let finished = store
        .0
        .ask("cluster.v1.Cluster/FinishUpgrade", &cl::FinishUpgradeRequest {})
        .await;
    let finished: cl::FinishUpgradeResponse = finished.unwrap();
    assert_eq!(finished.backup_token_ids, [old.token.unwrap().id]);
    store.put("a", "1").await;
    let new = create_token(&enforce(&cluster).await, &["backup"], 0).await;
    for (token, status) in [(old.secret, 200), (new.secret, 403)] {
        assert_eq!(http.with_token(&token).get("/v1/snapshot").await.status, status);
    }
}

#[tokio::test]
async fn released_client_lists_and_changes_roles_without_losing_their_rules_for_keys() {
    let Some(release) = Release::one() else { return };
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    set_role(
        &Store::of(member).await.0,
        "app",
        &["read default/web", "key-read default/app/*", "mirror east default/*"],
    )
    .await;
    let endpoints = format!("--endpoints={}", member.addresses().client);
    let run = async |arguments: &[&str]| {
        let arguments = [arguments, &[endpoints.as_str()]].concat();
        run_program(release.binary.to_str().unwrap(), &arguments)
            .await
            .exited_with(0)
            .stdout
    };
    let listed = run(&["role", "list"]).await;
    assert!(listed.contains("read default/web"), "{listed}");
    run(&["role", "set", "app", "read default/db"]).await;

    let roles = HttpApi::of(member).get("/v1/roles").await.ok();
    let expected = json!({
        "name": "app",
        "rules": ["read default/db"],
        "keyRules": {"rules": ["key-read default/app/*"]},
        "mirrorRules": {"rules": ["mirror east default/*"]},
    });
    assert!(roles["roles"].as_array().unwrap().contains(&expected), "{roles}");
}
