//! The uses and the expiry of tokens, and the last way to administer a cluster.

use std::fs;

use futures::{StreamExt as _, stream};
use quorate_proto::{cluster as pb, registry as reg};
use quorate_tests::{Cluster, ProcessEnvironment, READY_WITHIN, ensure, eventually};
use serde_json::json;

use super::{
    rights::subscribe_to_all,
    setup::{create_token, enforce, registration, revoke, set_role},
};
use crate::{
    grpc_api::wire::{Api, reason},
    http::client::HttpApi,
};

const HOUR_MS: u64 = 3_600_000;

fn id_of(created: &pb::CreateTokenResponse) -> String {
    created.token.clone().unwrap().id
}

async fn listed(admin: &Api, created: &pb::CreateTokenResponse) -> pb::Token {
    let request = pb::ListTokensRequest::default();
    let list: pb::ListTokensResponse = admin.ask("cluster.v1.Access/ListTokens", &request).await.unwrap();
    list.tokens.into_iter().find(|it| it.id == id_of(created)).unwrap()
}

async fn token_problems(api: &HttpApi) -> Vec<String> {
    let status = api.get("/v1/status").await.ok();
    let problems = status["problems"].as_array().unwrap().iter();
    let of_tokens = problems.filter(|problem| problem["kind"] == "token-expires");
    of_tokens.map(|problem| problem["message"].to_string()).collect()
}

async fn try_revoke(api: &Api, created: &pb::CreateTokenResponse, force: bool) -> Result<(), String> {
    let id = id_of(created);
    let request = pb::RevokeTokenRequest { id, force };
    let revoked: Result<pb::RevokeTokenResponse, _> = api.ask("cluster.v1.Access/RevokeToken", &request).await;
    revoked.map(drop).map_err(|status| reason(&status).to_owned())
}

/// Enforces access, and returns the only token.
async fn enforce_with_one_token(cluster: &Cluster) -> (Api, pb::CreateTokenResponse) {
    let first = enforce(cluster).await;
    let token = create_token(&first, &["admin"], 0).await;
    let request = pb::CheckAccessRequest {};
    let own: pb::CheckAccessResponse = first.ask("cluster.v1.Access/CheckAccess", &request).await.unwrap();
    let http = HttpApi::of(cluster.member(1)).with_token(&token.secret);
    let path = format!("/v1/tokens/{}", own.token_id);
    http.send("DELETE", &path, String::new()).await.ok();
    (first.with_token(&token.secret), token)
}

#[tokio::test]
#[ignore = "long: processes"]
async fn expiring_token_with_a_stream_at_another_member_is_a_problem_until_it_is_revoked() {
    let cluster = Cluster::start(3).await;
    let (admin, admin_token) = enforce_with_one_token(&cluster).await;
    set_role(&admin, "orders", &["read default/*"]).await;
    set_role(&admin, "monitor", &["cluster-read"]).await;
    let expiring = create_token(&admin, &["orders"], HOUR_MS).await;
    let unused = create_token(&admin, &["orders"], HOUR_MS).await;
    let lasting = create_token(&admin, &["monitor"], 8 * 24 * HOUR_MS).await;
    let watcher = Api::of(cluster.member(2)).await.with_token(&expiring.secret);
    let _stream = watcher
        .watch(stream::iter([subscribe_to_all()]).chain(stream::pending()))
        .await;

    let http = HttpApi::of(cluster.member(1));
    let monitor = http.with_token(&lasting.secret);
    eventually(READY_WITHIN, "the status names the token", async || {
        ensure(!token_problems(&monitor).await.is_empty(), "no problem")
    })
    .await;
    let id = id_of(&expiring);
    let expected = format!("\"token {id} is in use, and expires within 1 h\"");
    assert_eq!(token_problems(&monitor).await, [expected]);
    assert!(token_problems(&http.with_token(&admin_token.secret)).await[0].contains("with orders"));
    assert_eq!(token_problems(&http).await, [""; 0]);
    let metrics = String::from_utf8_lossy(&monitor.get("/metrics").await.body).into_owned();
    assert!(metrics.contains(&format!("quorate_token_expiry_seconds{{token_id=\"{id}\"}} 35")));

    let before = listed(&admin, &expiring).await.last_used_at_ms.unwrap();
    eventually(READY_WITHIN, "the open stream is a use", async || {
        ensure(
            listed(&admin, &expiring).await.last_used_at_ms > Some(before),
            "no later use",
        )
    })
    .await;
    let token = listed(&admin, &unused).await;
    assert_eq!(token.last_used_at_ms, None);
    assert_eq!(token.observed_since_ms, Some(token.created_at_ms));

    cluster.member(2).kill();
    cluster.leader().await;
    let token = listed(&admin, &expiring).await;
    assert!(token.last_used_at_ms.is_some() && token.observed_since_ms.is_none());
    revoke(&admin, &expiring).await;
    eventually(READY_WITHIN, "the problem ends", async || {
        ensure(token_problems(&monitor).await.is_empty(), "it remains")
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn last_use_stops_with_the_last_request() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "nothing", &[]).await;
    let token = create_token(&admin, &["nothing"], 0).await;
    // The member keeps a record of a refused caller, which is no open request.
    let refused = registration("web", "a", 0);
    let caller = admin.with_token(&token.secret);
    let result: Result<reg::RegisterResponse, _> = caller.ask("registry.v1.Registry/Register", &refused).await;
    result.unwrap_err();
    let used_ms = listed(&admin, &token).await.last_used_at_ms.unwrap();
    eventually(READY_WITHIN, "time passes", async || {
        let later = create_token(&admin, &["nothing"], 0).await.token.unwrap();
        ensure(later.created_at_ms > used_ms + 10, "too early")
    })
    .await;
    assert_eq!(listed(&admin, &token).await.last_used_at_ms, Some(used_ms));
}

#[tokio::test]
#[ignore = "long: processes"]
async fn timeline_names_an_expired_token_once_and_without_an_author() {
    let cluster = Cluster::start(1).await;
    let (admin, admin_token) = enforce_with_one_token(&cluster).await;
    let http = HttpApi::of(cluster.member(1)).with_token(&admin_token.secret);
    let expiries = async || {
        let page = http.get("/v1/events").await.ok();
        let events = page["events"].as_array().unwrap().iter();
        events
            .filter(|it| it.to_string().contains(" expired: "))
            .cloned()
            .collect::<Vec<_>>()
    };
    let idle = create_token(&admin, &["admin"], 500).await;
    eventually(READY_WITHIN, "an idle cluster has the event", async || {
        ensure(!expiries().await.is_empty(), "no event")
    })
    .await;
    let busy = create_token(&admin, &["admin"], 500).await;
    eventually(READY_WITHIN, "a busy cluster has the event", async || {
        set_role(&admin, "other", &[]).await;
        ensure(expiries().await.len() > 1, "no event")
    })
    .await;
    cluster.member(1).restart();
    cluster.member(1).wait_ready().await;
    let events = expiries().await;
    assert_eq!(events.len(), 2, "{events:?}");
    let text = json!(events).to_string();
    assert!(text.contains(&id_of(&idle)) && text.contains(&id_of(&busy)), "{text}");
    assert!(!text.contains(&id_of(&admin_token)), "{text}");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn removing_the_last_way_to_administer_needs_force() {
    let cluster = Cluster::start(1).await;
    let (admin, token) = enforce_with_one_token(&cluster).await;
    let expired = create_token(&admin, &["admin"], 1).await;
    eventually(READY_WITHIN, "the token expires", async || {
        ensure(listed(&admin, &expired).await.expired, "it is valid")
    })
    .await;
    assert_eq!(
        try_revoke(&admin, &token, false).await.unwrap_err(),
        "ACCESS_CHANGE_REFUSED"
    );
    set_role(&admin, "keeper", &["access-manage"]).await;
    let keeper = create_token(&admin, &["keeper"], 0).await;
    try_revoke(&admin, &token, false).await.unwrap();

    let file = cluster.files().join("keeper.token");
    fs::write(&file, &keeper.secret).unwrap();
    let run = async |line: &str| {
        let mut arguments = vec!["--token-file", file.to_str().unwrap()];
        arguments.extend(line.split(' '));
        cluster.run(&arguments).await
    };
    for line in [
        "role set keeper cluster-read",
        &format!("token revoke {}", id_of(&keeper)),
    ] {
        run(line).await.exited_with(1).assert_stderr_line(&["--force"]);
    }
    run("role set keeper access-manage").await.exited_with(0);
    run("role set keeper cluster-read --force").await.exited_with(0);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn concurrent_revocations_leave_one_administrator() {
    let cluster = Cluster::start(1).await;
    let (admin, one) = enforce_with_one_token(&cluster).await;
    let other = create_token(&admin, &["admin"], 0).await;
    let other_admin = admin.with_token(&other.secret);
    let (first, second) = tokio::join!(try_revoke(&admin, &one, false), try_revoke(&other_admin, &other, false));
    assert!(first.is_ok() != second.is_ok(), "{first:?}, {second:?}");
    let (api, last) = if first.is_ok() {
        (other_admin, other)
    } else {
        (admin, one)
    };
    try_revoke(&api, &last, true).await.unwrap();
}

#[tokio::test]
#[ignore = "long: processes"]
async fn administrator_token_of_another_member_is_a_way_to_administer() {
    let mut cluster = Cluster::start(1).await;
    let file = cluster.files().join("admin.token");
    fs::write(&file, "0123456789abcdef0123456789abcdef").unwrap();
    let flags = [format!("--join={}", cluster.member(1).addresses().peer)];
    let addresses = cluster.addresses(2);
    let environment = ProcessEnvironment {
        variables: vec![("QUORATE_ADMIN_TOKEN_FILE".to_owned(), file.into_os_string())],
        ..ProcessEnvironment::default()
    };
    cluster.add_with(environment, addresses, &flags).wait_ready().await;
    let (admin, token) = enforce_with_one_token(&cluster).await;
    try_revoke(&admin, &token, false).await.unwrap();
}
