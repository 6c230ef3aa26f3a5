//! Two servers of Vault with `storage "consul"`.

use std::collections::BTreeMap;

use http::StatusCode;
use quorate_tests::{Program, SETTLED_WITHIN, report_figure};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    DEFAULT_SESSION_LIFE, file,
    host::Host,
    sampling,
    site::{BALANCED_MEMBER, DIRECT_MEMBER, Site},
    wait_for_status,
};
use crate::http::client::HttpApi;

const RULES: &[&str] = &["key-write default/vault/*", "register default/vault"];

const LOCK_KEY: &str = "vault/core/lock";

const PORT: u16 = 8_200;

/// The path whose status shows the state of a server.
const HEALTH: &str = "/v1/sys/health";
const ACTIVE: StatusCode = StatusCode::OK;
const STANDBY: StatusCode = StatusCode::TOO_MANY_REQUESTS;

/// A secret near the largest that fits into a transaction of Consul.
const LARGE_SECRET_BYTES: usize = 300_000;

/// What an operator knows of an initialized Vault.
struct Vault {
    unseal_key: Value,
    root_token: String,
    /// The secrets whose writes were acknowledged, by name.
    secrets: BTreeMap<String, Value>,
}

async fn start_server(host: &Host) -> Program {
    let variables = [format!("VAULT_API_ADDR=http://{}:{PORT}", host.ip)];
    let program = host.start("vault", &["server", "-config", &file("vault.hcl")], &variables);
    host.api(PORT).wait_listening(SETTLED_WITHIN).await;
    program
}

/// Starts both servers, and asserts that the active one keeps its lock when the leader dies during its writes.
async fn start_and_kill_leader(site: &Site, active: &Host, standby: &Host) -> ([Program; 2], Vault) {
    let servers = [start_server(active).await, start_server(standby).await];
    let mut vault = Vault::initialize(active).await;
    vault.unseal(standby, STANDBY).await;
    assert!(vault.write(active, "large", &"x".repeat(LARGE_SECRET_BYTES)).await);
    site.wait_for_service("vault", "active", active).await;
    site.wait_for_service("vault", "standby", standby).await;
    let lock = site.held(LOCK_KEY).await;

    let (mut sent, mut failed) = (0, 0);
    let write = async || {
        sent += 1;
        failed += u32::from(
            !vault
                .write(active, &format!("secret-{sent}"), &format!("välue {sent}"))
                .await,
        );
    };
    let steps = async {
        site.kill_leader_behind_balancer().await;
        site.assert_stays_held(&lock, DEFAULT_SESSION_LIFE).await;
    };
    sampling(write, steps).await;
    report_figure(format_args!("{failed} of {sent} writes of secrets failed"));
    assert!(vault.write(active, "last", "after the election").await);
    assert_eq!(standby.api(PORT).get(HEALTH).await.status, STANDBY);
    (servers, vault)
}

#[tokio::test]
#[ignore = "long: clients"]
async fn active_server_behind_a_balancer_outlives_the_leader_and_is_replaced_when_it_is_killed() {
    let Some(site) = Site::start(&["vault"], RULES).await else {
        return;
    };
    let (active, standby) = (&site.balanced, &site.direct);
    let ([mut first, _second], mut vault) = start_and_kill_leader(&site, active, standby).await;

    first.process.kill();
    vault.assert_takeover(&site, standby, "the active server").await;

    let _restarted = start_server(active).await;
    vault.unseal(active, STANDBY).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn active_server_on_one_member_outlives_the_leader_and_is_replaced_without_its_member() {
    let Some(site) = Site::start(&["vault"], RULES).await else {
        return;
    };
    let (active, standby) = (&site.direct, &site.balanced);
    let (_servers, mut vault) = start_and_kill_leader(&site, active, standby).await;

    site.restart(BALANCED_MEMBER).await;
    site.kill_as_leader(DIRECT_MEMBER).await;
    vault.assert_takeover(&site, standby, "its member").await;

    site.restart(DIRECT_MEMBER).await;
    wait_for_status(&active.api(PORT), HEALTH, STANDBY).await;
    site.wait_for_service("vault", "standby", active).await;
}

// === impl Vault ===

impl Vault {
    /// Initializes and unseals a server, and mounts a store for secrets.
    async fn initialize(host: &Host) -> Self {
        let shares = json!({"secret_shares": 1, "secret_threshold": 1});
        let mut keys = host
            .api(PORT)
            .send("PUT", "/v1/sys/init", shares.to_string())
            .await
            .ok();
        let vault = Self {
            unseal_key: keys["keys"][0].take(),
            root_token: keys["root_token"].as_str().unwrap().to_owned(),
            secrets: BTreeMap::new(),
        };
        vault.unseal(host, ACTIVE).await;
        let mount = json!({"type": "kv"}).to_string();
        let mounted = vault.api(host).send("POST", "/v1/sys/mounts/secret", mount).await;
        assert!(mounted.status.is_success(), "{mounted:?}");
        vault
    }

    fn api(&self, host: &Host) -> HttpApi {
        host.api(PORT).with_token(&self.root_token)
    }

    async fn unseal(&self, host: &Host, state: StatusCode) {
        let key = json!({"key": self.unseal_key}).to_string();
        host.api(PORT).send("PUT", "/v1/sys/unseal", key).await.ok();
        wait_for_status(&host.api(PORT), HEALTH, state).await;
    }

    /// Returns whether the write was acknowledged.
    async fn write(&mut self, host: &Host, name: &str, value: &str) -> bool {
        let (path, secret) = (format!("/v1/secret/{name}"), json!({"value": value}));
        let reply = self.api(host).send("PUT", &path, secret.to_string()).await;
        if reply.status.is_success() {
            self.secrets.insert(name.to_owned(), secret);
        }
        reply.status.is_success()
    }

    /// Waits until the standby is active, and asserts that it has all secrets and can write.
    async fn assert_takeover(&mut self, site: &Site, standby: &Host, killed: &str) {
        let killed_at = Instant::now();
        wait_for_status(&standby.api(PORT), HEALTH, ACTIVE).await;
        report_figure(format_args!(
            "the standby took over {:.1?} after the death of {killed}, with {} secrets",
            killed_at.elapsed(),
            self.secrets.len()
        ));
        let api = self.api(standby);
        let listed = api.get("/v1/secret?list=true").await.ok();
        let listed = listed["data"]["keys"].as_array().unwrap();
        for (name, secret) in &self.secrets {
            let found = api.get(&format!("/v1/secret/{name}")).await.ok();
            assert!(found["data"] == *secret, "{name} has another value");
            assert!(listed.contains(&json!(name)), "{name} is not listed");
        }
        assert!(self.write(standby, "new", "after the takeover").await);
        site.wait_for_service("vault", "active", standby).await;
    }
}
