//! The second team, whose names begin with `b`. It repeats no request, and panics at its first failure.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::{sync::watch, time::sleep};

use super::{Site, call, create_token, endpoints, stored};
use crate::{consul, http::client::HttpApi};

const TTL: Duration = Duration::from_secs(2);

/// The pause between two rounds, which leaves the processors to the other team.
const PAUSE: Duration = Duration::from_millis(250);

/// The requests of a round that write.
pub(super) const WRITES_PER_ROUND: u64 = 22;

#[derive(Clone)]
pub(super) struct Neighbour {
    pub(super) token: String,
    pub(super) native: HttpApi,
    consul: HttpApi,
}

impl Neighbour {
    pub(super) async fn join(site: &Site) -> Self {
        let token = create_token(&site.admin, "b").await;
        let consul = consul::api(&site.cluster, 1).with_token(&token);
        let (line, service) = stored::checked_service("b-checked");
        call(&consul, &line, service).await;
        let native = HttpApi::at(site.client_port()).with_token(&token);
        Self { token, native, consul }
    }

    pub(super) async fn renew_forever(self) {
        let instance = json!({"endpoints": endpoints(), "ttlMs": TTL.as_millis()});
        let lease = call(&self.native, "PUT /v1/services/b-steady/instances/1", instance).await["leaseId"].take();
        loop {
            let renewed = call(&self.native, "POST /v1/leases/renew", json!({"leaseIds": [lease]})).await;
            assert_eq!(renewed["renewed"][0]["state"], "live", "the lease has lapsed");
            sleep(TTL / 8).await;
        }
    }

    /// Has at most one object of each kind at a time, so that the other team reaches its limits exactly.
    pub(super) async fn work_forever(self, completed: watch::Sender<u64>) {
        loop {
            let round = *completed.borrow() + 1;
            self.register_and_drain(round).await;
            self.lock(round).await;
            self.lock_with_sessions().await;
            let revision = self.delete_by_mistake("b/settings/").await;
            self.roll_back("b/settings/", revision).await;
            completed.send_replace(round);
            sleep(PAUSE).await;
        }
    }

    async fn register_and_drain(&self, round: u64) {
        let path = format!("/v1/services/b-web/instances/{round}");
        let instance = json!({"endpoints": endpoints(), "ttlMs": 60_000});
        call(&self.native, &format!("PUT {path}"), instance).await;
        let drain = format!("POST {path}/drain?propagate.timeoutMs=10000");
        let drained = call(&self.native, &drain, json!({})).await;
        assert_eq!(drained["propagation"]["laggardCount"], 0, "{drained}");
        call(&self.native, &format!("DELETE {path}"), json!({})).await;
    }

    async fn lock(&self, round: u64) {
        let grant = json!({"owner": "b", "incarnation": round, "ttlMs": 60_000});
        let lease = call(&self.native, "POST /v1/strict-leases", grant).await["leaseId"].take();
        let token = call(&self.native, "PUT /v1/locks/b/job", json!({"leaseId": lease})).await["token"].take();
        let release = format!("DELETE /v1/locks/b/job?token={token}&leaseId={lease}");
        call(&self.native, &release, json!({})).await;
        call(&self.native, &format!("DELETE /v1/leases/{lease}"), json!({})).await;
    }

    async fn lock_with_sessions(&self) {
        let kinds = [
            json!({"Checks": []}),
            json!({"TTL": "60s"}),
            json!({"Checks": ["b-checked"]}),
        ];
        for mut settings in kinds {
            settings["LockDelay"] = json!("0s");
            let session = call(&self.consul, "PUT /v1/session/create", settings).await;
            let id = session["ID"].as_str().unwrap();
            for key in ["b/leader", "b/further"] {
                let acquired = call(&self.consul, &format!("PUT /v1/kv/{key}?acquire={id}"), json!({})).await;
                assert_eq!(acquired, true, "{key}");
            }
            call(&self.consul, &format!("PUT /v1/session/destroy/{id}"), json!({})).await;
        }
    }

    /// Writes a key and deletes its prefix. Returns a revision at which it existed.
    pub(super) async fn delete_by_mistake(&self, prefix: &str) -> Value {
        let mut written = call(&self.native, &format!("PUT /v1/keys/{prefix}pool?raw"), json!(20)).await;
        let (line, body) = stored::delete_keys(prefix);
        assert_eq!(call(&self.native, &line, body).await["changed"], 1);
        written["header"]["revision"].take()
    }

    pub(super) async fn roll_back(&self, prefix: &str, revision: Value) {
        let rollback = json!({"prefix": prefix, "revision": revision});
        call(&self.native, "POST /v1/rollback", rollback).await;
        assert_eq!(self.native.get(&format!("/v1/keys/{prefix}pool?raw")).await.ok(), 20);
    }

    /// Creates the first object of each kind that a round does not use.
    pub(super) async fn operate(&self) {
        for (line, body) in [
            stored::disable("b-other"),
            stored::settings("b-other"),
            stored::guard("b-other"),
            stored::history_depth("b/other/"),
            stored::copy("b"),
        ] {
            let response = call(&self.native, &line, body).await;
            assert!(response["refused"][0].is_null(), "{response}");
        }
    }
}
