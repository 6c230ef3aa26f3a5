//! The Eureka API of real members.

#[cfg(feature = "long")]
mod bad_input;
#[cfg(feature = "long")]
mod members;
#[cfg(feature = "long")]
mod other_apis;
#[cfg(feature = "long")]
mod programs;
mod reads;
mod writes;

use std::net::SocketAddr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_tests::{Cluster, Member, ProcessEnvironment, READY_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use crate::{
    consul,
    dns::DnsClient,
    http::client::{HttpApi, Reply},
};

/// The port of member N is N above this.
const PORT: u16 = 8_760;

/// The `lastDirtyTimestamp` of [`instance`].
const DIRTY_AT_MS: u64 = 1_700_000_000_000;

/// A client of the API that requests JSON. Its paths are relative to `/eureka/`.
#[derive(Debug, Clone)]
pub(crate) struct Eureka(pub(crate) HttpApi);

/// Starts a cluster whose members serve all APIs.
pub(crate) async fn start(members: u64) -> Cluster {
    start_in(Cluster::empty(), members, &ProcessEnvironment::default()).await
}

pub(crate) async fn start_in(mut cluster: Cluster, members: u64, environment: &ProcessEnvironment) -> Cluster {
    for number in 1..=members {
        let flags = [
            match number {
                1 => "--bootstrap".to_owned(),
                _ => format!("--join={}", cluster.addresses(1).peer),
            },
            format!("--listen-eureka={}", address(&cluster, number)),
            format!("--listen-consul={}", consul::address(&cluster, number)),
            format!("--listen-dns={}", DnsClient::of(&cluster, number).0),
        ];
        let member = cluster.add_with(environment.clone(), cluster.addresses(number), &flags);
        member.wait_ready().await;
    }
    cluster
}

/// The address of the API on the member with this number.
pub(crate) fn address(cluster: &Cluster, number: u64) -> SocketAddr {
    let port = PORT + u16::try_from(number).unwrap();
    (cluster.addresses(number).client.ip(), port).into()
}

/// An instance of `SHOP` with the fields that Spring sends, after these changes.
pub(crate) fn instance(id: &str, changes: &Value) -> Value {
    let mut instance = json!({
        "instanceId": id, "app": "SHOP", "appGroupName": null, "ipAddr": "10.0.0.5", "sid": "na",
        "homePageUrl": "http://shop.test:8080/", "statusPageUrl": "http://shop.test:8080/actuator/info",
        "healthCheckUrl": "http://shop.test:8080/actuator/health", "secureHealthCheckUrl": null,
        "vipAddress": "shop", "secureVipAddress": "shop", "countryId": 1,
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
        "hostName": "shop.test", "status": "UP", "overriddenStatus": "UNKNOWN",
        "leaseInfo": {
            "renewalIntervalInSecs": 30, "durationInSecs": 90, "registrationTimestamp": 0,
            "lastRenewalTimestamp": 0, "evictionTimestamp": 0, "serviceUpTimestamp": 0,
        },
        "isCoordinatingDiscoveryServer": false, "lastUpdatedTimestamp": DIRTY_AT_MS, "lastDirtyTimestamp": DIRTY_AT_MS,
        "actionType": null, "asgName": null, "metadata": {"management.port": "8080"},
        "port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "false"},
    });
    for (name, value) in changes.as_object().unwrap() {
        instance[name] = value.clone();
    }
    json!({"instance": instance})
}

/// The instances in a response with `applications`, as sorted lines with the values at these JSON pointers.
#[track_caller]
pub(crate) fn lines(response: &Value, pointers: &[&str]) -> Vec<String> {
    let applications = response["applications"]["application"].as_array().unwrap().iter();
    let instances = applications.flat_map(|application| application["instance"].as_array().unwrap());
    let mut lines: Vec<String> = instances.map(|instance| line(instance, pointers)).collect();
    lines.sort();
    lines
}

/// The values at these JSON pointers, separated by spaces.
pub(crate) fn line(item: &Value, pointers: &[&str]) -> String {
    let words = pointers.iter().map(|pointer| match item.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        other => other.unwrap_or(&Value::Null).to_string(),
    });
    words.collect::<Vec<_>>().join(" ")
}

pub(crate) fn text(reply: &Reply) -> &str {
    str::from_utf8(&reply.body).unwrap()
}

/// Registers an instance over the HTTP API, with these further fields.
pub(crate) async fn register_natively(api: &HttpApi, service: &str, id: &str, address: SocketAddr, mut fields: Value) {
    fields["endpoints"] = json!([{"address": address.ip(), "port": address.port()}]);
    let path = format!("/v1/services/{service}/instances/{id}");
    api.send("PUT", &path, fields.to_string()).await.ok();
}

async fn log_entries(member: &Member) -> u64 {
    member.status().await.unwrap().value.last_log_index.get()
}

// === impl Eureka ===

impl Eureka {
    pub(crate) fn of(cluster: &Cluster, number: u64) -> Self {
        Self(HttpApi::at(address(cluster, number)).with("accept", "application/json"))
    }

    /// The same client with basic authentication.
    pub(crate) fn with_password(&self, token: &str) -> Self {
        let credentials = STANDARD.encode(format!("user:{token}"));
        Self(self.0.with("authorization", &format!("Basic {credentials}")))
    }

    pub(crate) async fn send(&self, method: &str, path: &str, body: String) -> Reply {
        let api = self.0.with("content-type", "application/json");
        api.send(method, &format!("/eureka/{path}"), body).await
    }

    /// The status of the response to a request without a body.
    pub(crate) async fn status(&self, method: &str, path: &str) -> u16 {
        self.send(method, path, String::new()).await.status.as_u16()
    }

    pub(crate) async fn get(&self, path: &str) -> Value {
        self.send("GET", path, String::new()).await.ok()
    }

    /// Registers an [`instance`].
    pub(crate) async fn register(&self, id: &str, changes: Value) {
        let body = instance(id, &changes);
        let path = format!("apps/{}", body["instance"]["app"].as_str().unwrap());
        let reply = self.send("POST", &path, body.to_string()).await;
        assert_eq!((reply.status.as_u16(), text(&reply)), (204, ""), "{body}");
    }

    /// Waits until the [`lines`] of a list are as expected, and returns that response.
    pub(crate) async fn wait_for(&self, path: &str, pointers: &[&str], expected: &[&str]) -> Value {
        eventually(READY_WITHIN, &format!("{path} has {expected:?}"), async || {
            let reply = self.send("GET", path, String::new()).await;
            ensure(reply.status == 200, format!("{reply:?}"))?;
            let found = lines(&reply.json(), pointers);
            ensure(found == expected, format!("{found:?}")).map(|()| reply.json())
        })
        .await
    }

    /// Waits until the catalog consists of these instances, each as `APP ID STATUS`.
    pub(crate) async fn wait_for_catalog(&self, expected: &[&str]) -> Value {
        self.wait_for("apps", &["/app", "/instanceId", "/status"], expected)
            .await
    }
}
