//! A copy widens no access, undoes no change in Quorate, and claims no false success.

use std::{fs, process::Stdio};

use quorate_tests::{Loopback, SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use super::{
    CONSUL, QUORATE,
    commands::start,
    site::{SECRET, findings, names},
};
use crate::{
    consul::{self, find_consul, put_ok},
    http::client::HttpApi,
};

#[tokio::test]
async fn repeated_copy_undoes_changes_in_quorate_only_below_a_given_prefix() {
    let (source, target) = (consul::start(1, "").await, consul::start(1, "").await);
    let [from, to] = [&source, &target].map(|cluster| consul::api(cluster, 1));
    let copy = async |flags: &str, code: i32| {
        let address = consul::address(&source, 1);
        let line = format!("migrate copy consul://{address} --output json {flags}");
        let finished = target.run(&line.split_whitespace().collect::<Vec<_>>()).await;
        serde_json::from_str::<Value>(&finished.exited_with(code).stdout).unwrap()
    };
    for key in ["b/x", "vault/deleted", "vault/x"] {
        put_ok(&from, &format!("/v1/kv/{key}"), "old").await;
    }
    let query = json!({"Name": "db", "Service": {"Service": "db"}});
    let query = from.send("POST", "/v1/query", query.to_string()).await.ok();
    let query = format!("/v1/query/{}", query["ID"].as_str().unwrap());
    copy("", 0).await;
    put_ok(&to, "/v1/kv/vault/x", "new").await;
    for path in ["/v1/kv/vault/deleted", query.as_str()] {
        assert_eq!(to.send("DELETE", path, "").await.status, 200);
    }
    put_ok(&from, "/v1/kv/b/x", "new").await;

    let report = copy("--overwrite", 1).await;
    assert_eq!(names(&report, "blocks", "keys"), ["b/x"]);
    assert_eq!(names(&report, "step", "keys"), ["vault/deleted", "vault/x"]);
    assert_eq!(names(&report, "step", "queries"), ["db"]);
    let report = copy("--overwrite --prefix b/", 0).await;
    assert_eq!(names(&report, "copied", "keys"), ["b/x"]);
    assert_eq!(to.get("/v1/kv/vault/x?raw").await.body, "new");
    for path in ["/v1/kv/vault/deleted", query.as_str()] {
        assert_eq!(to.get(path).await.status, 404, "{path}");
    }
    let report = copy("--overwrite --prefix vault/ --prefix typo/", 1).await;
    assert_eq!(names(&report, "copied", "keys"), ["vault/deleted", "vault/x"]);
    assert_eq!(names(&report, "blocks", "keys"), ["typo/"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn copy_through_a_client_agent_writes_nothing() {
    let Some(site) = start().await else { return };
    put_ok(&site.consul(), "/v1/kv/a", SECRET).await;
    let (_, secret) = site.create_token(0, &[r#"key "b" { policy = "read" }"#]).await;
    for has_acls in [true, false] {
        let (host, directory) = (Loopback::claim(), TempDir::with_prefix("quorate-test-").unwrap());
        let address = host.port(8_500);
        let config = json!({
            "node_name": format!("client-{has_acls}"), "retry_join": [site.addresses[CONSUL].ip()],
            "bind_addr": address.ip(), "client_addr": address.ip(), "ports": {"dns": -1},
            "data_dir": "data", "disable_update_check": true, "acl": {"enabled": has_acls},
        });
        fs::write(directory.path().join("consul.json"), config.to_string()).unwrap();
        let _agent = Command::new(find_consul().unwrap())
            .args(["agent", "-config-file=consul.json"])
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let api = HttpApi::at(address);
        api.wait_listening(SETTLED_WITHIN).await;
        eventually(SETTLED_WITHIN, "the agent has joined", async || {
            ensure(api.get("/v1/catalog/datacenters").await.status == 200, "no server")
        })
        .await;
        let line = format!("migrate copy consul://{address} --allow-implied-rights");
        let report = site.json(&line, 1).await;
        let advice = findings(&report, "unseen", "cluster")[0]["advice"].to_string();
        assert!(advice.contains("the address of a server"), "{report:#}");
        assert_eq!(site.api(QUORATE, &secret).get("/v1/kv/a").await.status, 403);
        assert_eq!(site.keys().store().await.unwrap().value.keys, 0);
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn copy_neither_restores_a_revoked_token_nor_exposes_keys() {
    let Some(site) = start().await else { return };
    let (accessor, secret) = site.create_token(0, &[r#"key "a" { policy = "read" }"#]).await;
    site.migrate("copy --allow-implied-rights", 0).await;
    let client = site
        .cluster
        .client_builder(0)
        .token_file(site.admin_file())
        .build()
        .unwrap();
    let tokens = client.list_tokens().await.unwrap().value;
    let token = tokens.iter().find(|it| it.description.as_str().contains(&accessor));
    site.run(&format!("token revoke {}", token.unwrap().id), 0).await;
    let report = site.migrate("copy --allow-implied-rights --overwrite", 0).await;
    assert!(names(&report, "step", "tokens").contains(&accessor.as_str()));
    assert_eq!(site.api(QUORATE, &secret).get("/v1/kv/a").await.status, 403);

    put_ok(&site.consul(), "/v1/kv/a", SECRET).await;
    let open = consul::start(1, "").await;
    for (flag, code, blocked, status) in [("", 1, vec!["access"], 404), ("--allow-open-access", 0, vec![], 200)] {
        let line = format!(
            "migrate copy consul://{} --remote-token-file {} --allow-implied-rights --output json {flag}",
            site.addresses[CONSUL],
            site.admin_file().with_file_name("consul.token").display()
        );
        let finished = open.run(&line.split_whitespace().collect::<Vec<_>>()).await;
        let report: Value = serde_json::from_str(&finished.exited_with(code).stdout).unwrap();
        assert_eq!(names(&report, "blocks", "cluster"), blocked);
        assert_eq!(consul::api(&open, 1).get("/v1/kv/a").await.status, status);
    }
}
