//! `/v1/session`, and the locks of sessions.

use std::time::Duration;

use futures::future::join_all;
use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    api,
    blocking::wait_for_queries,
    keys::{entry, next_change, write},
    put, put_ok, register, start,
};
use crate::http::client::HttpApi;

pub(crate) async fn create(api: &HttpApi, session: Value) -> String {
    let created = api.send("PUT", "/v1/session/create", session.to_string()).await.ok();
    created["ID"].as_str().unwrap().to_owned()
}

async fn acquire(api: &HttpApi, key: &str, id: &str) -> bool {
    write(api, "PUT", &format!("{key}?acquire={id}"), "held").await
}

pub(super) async fn renew(api: &HttpApi, id: &str) -> u16 {
    put(api, &format!("/v1/session/renew/{id}"), "").await.0
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn holder_keeps_its_lock_when_the_leader_is_killed() {
    let cluster = start(3, "").await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let [own, other] = [0, 1].map(|index| api(&cluster, followers[index].number()));
    let id = create(
        &api(&cluster, leader.number()),
        json!({ "TTL": "10s", "LockDelay": "0s" }),
    )
    .await;
    let rival = create(&other, json!({ "TTL": "10s" })).await;
    assert!(acquire(&own, "leader", &id).await);
    let held = entry(&own, "leader").await;
    let failover = async {
        wait_for_queries(&own, 1).await;
        leader.kill();
        eventually(READY_WITHIN, "the session is renewed", async || {
            let status = renew(&own, &id).await;
            assert!([200, 500].contains(&status), "{status}");
            ensure(status == 200, status.to_string())
        })
        .await;
        assert!(!acquire(&other, "leader", &rival).await);
        assert_eq!(entry(&other, "leader").await, held);
        put_ok(&other, &format!("/v1/session/destroy/{id}"), "").await;
    };
    // The holder watches its key, and would give it up at an error.
    let (freed, ()) = tokio::join!(next_change(&own, "/v1/kv/leader?consistent&"), failover);
    assert_eq!(freed.ok()[0]["Session"], Value::Null);
    assert!(renew(&own, &id).await == 404 && acquire(&other, "leader", &rival).await);
    assert_eq!(entry(&own, "leader").await["LockIndex"], 2);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn results_of_conditional_writes_are_true_while_the_leader_is_killed() {
    let cluster = start(3, "").await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let writers = (0..16).map(async |number| {
        let (api, key) = (
            api(&cluster, followers[number % 2].number()),
            format!("counter/{number}"),
        );
        for round in 0..10 {
            if (number, round) == (0, 3) {
                leader.kill();
            }
            // No other client writes the key, so only a repetition within the cluster could make this fail.
            let known = entry(&api, &key).await["ModifyIndex"].as_u64().unwrap_or(0);
            let (status, text) = put(&api, &format!("/v1/kv/{key}?cas={known}"), round).await;
            if status == 500 {
                assert!(text.contains("may or may not take effect"), "{text}");
                return;
            }
            assert_eq!((status, text.as_str()), (200, "true"), "{key}, round {round}");
            assert_eq!(api.get(&format!("/v1/kv/{key}?raw")).await.body, round.to_string());
        }
    });
    join_all(writers).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn failed_or_removed_check_ends_its_sessions() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1).with_source([127, 0, 0, 71]);
    let check = json!({ "Name": "disk", "TTL": "1h", "Status": "warning" });
    let external = json!({ "Node": "db", "Address": "10.0.0.1" });
    let web = |ttl| json!({ "Name": "web", "Check": { "TTL": ttl, "Status": "passing" } });
    let of_service = json!({ "ServiceChecks": [{ "ID": "service:web" }] });
    for (mut session, end) in [
        (
            of_service.clone(),
            Some(("/v1/agent/check/fail/service:web", json!(null))),
        ),
        (
            of_service.clone(),
            Some(("/v1/agent/service/deregister/web", json!(null))),
        ),
        (
            json!({ "Checks": ["disk"] }),
            Some(("/v1/agent/check/deregister/disk", json!(null))),
        ),
        (
            json!({ "Node": "db", "Checks": [] }),
            Some(("/v1/catalog/deregister", json!({ "Node": "db" }))),
        ),
        (of_service.clone(), None),
    ] {
        put_ok(&api, "/v1/agent/check/register", &check).await;
        put_ok(&api, "/v1/catalog/register", &external).await;
        register(&api, web("1h")).await;
        put_ok(&api, "/v1/agent/check/pass/service:web", "").await;
        (session["Behavior"], session["LockDelay"]) = (json!("delete"), json!(0));
        let id = create(&api, session.clone()).await;
        assert!(acquire(&api, "job", &id).await);
        let info = format!("/v1/session/info/{id}?");
        let ending = async {
            wait_for_queries(&api, 1).await;
            let Some((path, body)) = end else {
                // The check expires.
                return register(&api, web("2s")).await;
            };
            put_ok(&api, path, body).await;
            assert_eq!(entry(&api, "job").await, Value::Null, "{session}");
        };
        assert_eq!(
            tokio::join!(next_change(&api, &info), ending).0.ok(),
            json!([]),
            "{session}"
        );
    }
    for (session, expected) in [
        (of_service, "Check 'service:web' is in critical state"),
        (json!({ "NodeChecks": ["other"] }), "Missing check 'other' registration"),
        (json!({ "Node": "db" }), "Missing check 'serfHealth' registration"),
        (json!({ "Node": "other" }), "Missing node registration"),
        (
            json!({ "TTL": "9s" }),
            "Invalid Session TTL '9000000000', must be between [10s=24h0m0s]",
        ),
    ] {
        assert_eq!(
            put(&api, "/v1/session/create", session).await,
            (500, expected.to_owned())
        );
    }
    assert_eq!(api.get("/v1/session/list").await.ok(), json!([]));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn session_that_only_the_failure_of_an_agent_would_end_is_refused() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    for body in ["", r#"{"TTL": "0s", "Checks": ["serfHealth"]}"#] {
        let (status, text) = put(&api, "/v1/session/create", body).await;
        assert!(status == 400 && text.contains("set a TTL"), "{body}: {status} {text}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn operators_find_and_break_the_locks_of_sessions_that_never_end() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let endless = create(&api, json!({ "LockDelay": "1m", "Checks": [] })).await;
    let limited = create(&api, json!({ "TTL": "24h" })).await;
    assert!(acquire(&api, "abandoned", &endless).await && acquire(&api, "limited", &limited).await);
    assert_eq!(renew(&api, &endless).await, 200);
    let listed = cluster.run_ok(&["lock", "list", "-o", "wide"]).await;
    let flagged = listed
        .lines()
        .filter(|line| line.contains("never ends"))
        .collect::<Vec<_>>();
    assert!(matches!(flagged[..], [line] if line.contains(&endless)), "{listed}");
    let leases = cluster.run_ok(&["lease", "list"]).await;
    assert_eq!(leases.matches("consul-session").count(), 2, "{leases}");
    let metrics = HttpApi::of(cluster.member(1)).get("/metrics").await.body;
    for line in ["quorate_consul_sessions 2", "quorate_consul_sessions_endless 1"] {
        assert!(String::from_utf8_lossy(&metrics).lines().any(|it| it == line), "{line}");
    }
    cluster.run_ok(&["lock", "break", "abandoned"]).await;
    assert_eq!(renew(&api, &endless).await, 404);
    assert!(!acquire(&api, "abandoned", &limited).await, "the lock delay applies");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: limits"]
async fn session_lives_twice_its_ttl_after_its_last_renewal() {
    let cluster = start(1, "").await;
    let api = api(&cluster, 1);
    let (id, endless) = (
        create(&api, json!({ "TTL": "10s" })).await,
        create(&api, json!({ "Checks": [] })).await,
    );
    assert!(acquire(&api, "job", &id).await);
    let index = entry(&api, "job").await["ModifyIndex"].take();
    assert_eq!(
        api.get(&format!("/v1/kv/job?index={index}&wait=3s")).await.ok()[0]["Session"],
        id
    );
    let renewed = Instant::now();
    assert_eq!(renew(&api, &id).await, 200);
    assert_eq!(next_change(&api, "/v1/kv/job?").await.ok()[0]["Session"], Value::Null);
    assert!(renewed.elapsed() >= Duration::from_secs(20), "{:?}", renewed.elapsed());
    assert_eq!((renew(&api, &id).await, renew(&api, &endless).await), (404, 200));
}
