//! Usage and quotas of a running cluster.

use quorate_tests::{Cluster, Finished, Process, SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use super::setup::{create_token, enforce, set_role};
use crate::{
    consul::{self, put, put_ok},
    http::client::HttpApi,
};

async fn quorate(cluster: &Cluster, line: &str, code: i32) -> Finished {
    cluster
        .run(&line.split(' ').collect::<Vec<_>>())
        .await
        .exited_with(code)
}

#[tokio::test]
async fn full_quota_refuses_its_team_and_allows_maintenance() {
    let cluster = consul::start(1, "").await;
    let (api, http) = (consul::api(&cluster, 1), HttpApi::of(cluster.member(1)));
    put_ok(
        &api,
        "/v1/agent/service/register",
        json!({ "Name": "shop", "Port": 80 }),
    )
    .await;
    put_ok(&api, "/v1/kv/shop/a", "1").await;
    let set = quorate(&cluster, "quota set default/shop* --bytes 10", 0).await;
    set.assert_stderr_line(&["warning", "above its limit of 10"]);

    for path in ["/v1/kv/shop/b", "/v1/agent/service/register"] {
        let (code, text) = put(&api, path, json!({ "Name": "shop-2" })).await;
        assert_eq!(code, 422, "{text}");
        assert!(
            text.contains("default/shop* allows 10 bytes") && !text.contains("too large"),
            "{text}"
        );
    }
    assert_eq!(
        http.send("PUT", "/v1/keys/shop/b?raw", "1").await.reason(),
        "LIMIT_EXCEEDED"
    );
    put_ok(&api, "/v1/kv/other/a", "1").await;
    put_ok(&api, "/v1/agent/service/maintenance/shop?enable=true&reason=repair", "").await;

    for (command, path) in [("usage -ojson", "/v1/usage"), ("quota list -ojson", "/v1/quotas")] {
        let mut printed: Value = serde_json::from_str(&quorate(&cluster, command, 0).await.stdout).unwrap();
        let served = http.get(path).await.ok();
        assert_eq!(served["quotas"][0]["usage"]["keys"], 1);
        printed["header"] = served["header"].clone();
        assert_eq!(printed, served);
    }
    assert!(
        quorate(&cluster, "key store", 0)
            .await
            .stdout
            .contains("default/shop/*")
    );
    quorate(&cluster, "quota clear default/shop*", 0).await;
    quorate(&cluster, "quota clear default/shop*", 3).await;
    put_ok(&api, "/v1/kv/shop/b", "1").await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn usage_and_metrics_name_only_readable_keys() {
    let cluster = Cluster::start(1).await;
    let http = HttpApi::of(cluster.member(1));
    for team in ["own", "secret"] {
        http.send("PUT", &format!("/v1/keys/{team}/a/b?raw"), "1").await.ok();
        let quota = json!({ "pattern": format!("default/{team}/*"), "maxKeys": 2 });
        http.send("PUT", "/v1/quotas", quota.to_string()).await.ok();
    }
    for pattern in ["default/secret*", "default/*"] {
        let quota = json!({ "pattern": pattern, "maxKeys": 9, "maxInstances": 9 });
        http.send("PUT", "/v1/quotas", quota.to_string()).await.ok();
    }
    let admin = enforce(&cluster).await;
    set_role(&admin, "team", &["key-write default/own/*", "read */*"]).await;
    set_role(&admin, "monitor", &["cluster-read"]).await;
    let team = http.with_token(&create_token(&admin, &["team"], 0).await.secret);
    let monitor = http.with_token(&create_token(&admin, &["team", "monitor"], 0).await.secret);

    let usage = team.get("/v1/usage").await.ok();
    assert!(!usage.to_string().contains("secret"), "{usage}");
    assert_eq!(usage["total"], json!({ "instances": 0, "keys": 1, "bytes": 8 }));
    assert_eq!(usage["limits"], json!([]));
    assert_eq!(usage["quotas"][0]["pattern"], "default/own/*");
    let nothing = json!({ "instances": 0, "keys": 0, "bytes": 0 });
    assert_eq!(usage["quotas"][1]["usage"], nothing);
    assert_eq!(usage["quotas"][0]["keysHidden"], false);
    assert_eq!(usage["quotas"][1]["keysHidden"], true);
    let below = team.get("/v1/usage?pattern=default/own/*").await.ok();
    assert_eq!(below["namespaces"][0]["name"], "default/own/*");
    assert_eq!(below["prefixes"][0]["name"], "default/own/a/*");

    let metrics = String::from_utf8(monitor.get("/metrics").await.body.to_vec()).unwrap();
    for pattern in ["default/own/*", "hidden"] {
        let line = format!("quorate_quota_used_ratio{{pattern=\"{pattern}\",resource=\"keys\"}} 0.5\n");
        assert!(metrics.contains(&line) && !metrics.contains("secret/"), "{metrics}");
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn full_quota_lets_a_holder_release_and_a_standby_wait() {
    let cluster = consul::start(1, "").await;
    let api = consul::api(&cluster, 1);
    let session: Value = serde_json::from_str(&put(&api, "/v1/session/create", r#"{"Checks": []}"#).await.1).unwrap();
    let id = session["ID"].as_str().unwrap();
    put_ok(&api, &format!("/v1/kv/held?acquire={id}"), "old").await;
    quorate(&cluster, "quota set default/* --bytes 1", 0).await;
    let (code, text) = put(&api, &format!("/v1/kv/held?release={id}"), "x".repeat(2_000)).await;
    assert!(code == 422 && text.contains("released without"), "{code} {text}");
    assert_eq!(quorate(&cluster, "key get held", 0).await.stdout.trim(), "old");
    for (key, code) in [("held", 0), ("job", 1)] {
        let line = format!(
            "lock run {key} --no-wait --endpoints={} -- true",
            cluster.addresses(1).client
        );
        quorate_tests::run(line.split(' ')).await.exited_with(code);
    }

    let line = format!("lock run job --endpoints={} -- true", cluster.addresses(1).client);
    let mut standby = Process::start(cluster.files(), "standby", line.split(' '));
    eventually(SETTLED_WITHIN, "the standby warns", async || {
        ensure(standby.log().contains("retrying"), standby.log())
    })
    .await;
    quorate(&cluster, "quota clear default/*", 0).await;
    assert_eq!(standby.wait_for_exit(SETTLED_WITHIN).await.code(), Some(0));
}
