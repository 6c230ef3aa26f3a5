//! The Consul API of real members.

mod blocking;
#[cfg(feature = "long")]
mod checks;
pub(crate) mod comparison;
#[cfg(feature = "long")]
mod current_fields;
#[cfg(feature = "long")]
mod discovery_programs;
#[cfg(feature = "long")]
mod entries;
#[cfg(feature = "long")]
mod hosts;
mod keys;
#[cfg(feature = "long")]
mod large;
#[cfg(feature = "long")]
mod large_changes;
#[cfg(feature = "long")]
pub(crate) mod lists;
#[cfg(feature = "long")]
mod malformed;
mod observer;
#[cfg(feature = "long")]
mod orders;
#[cfg(feature = "long")]
mod programs;
#[cfg(feature = "long")]
mod queries;
#[cfg(feature = "long")]
mod races;
#[cfg(feature = "long")]
mod recognized_errors;
#[cfg(feature = "long")]
mod renames;
mod script;
mod services;
pub(crate) mod sessions;
#[cfg(feature = "long")]
mod transactions;

use std::{env, fmt::Display, net::SocketAddr, path::PathBuf};

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use serde_json::Value;

use crate::http::client::HttpApi;

/// The first port for the API.
const PORT: u16 = 8_500;

const REGISTER: &str = "/v1/agent/service/register";

/// The path of Consul 1.8.7. Other versions respond differently.
const BINARY: &str = "QUORATE_TEST_CONSUL";

/// Starts a cluster that serves the Consul API on each member.
pub(crate) async fn start(members: u64, configuration: &str) -> Cluster {
    let mut cluster = Cluster::empty_with(configuration);
    for number in 1..=members {
        let start = match number {
            1 => "--bootstrap".to_owned(),
            _ => format!("--join={}", cluster.addresses(1).peer),
        };
        let listen = format!("--listen-consul={}", address(&cluster, number));
        let probe_local = "--probe-allow=127.0.0.0/8".to_owned();
        cluster.add(&[start, listen, probe_local]).wait_ready().await;
    }
    cluster
}

/// The address of the API on the member with this number.
pub(crate) fn address(cluster: &Cluster, number: u64) -> SocketAddr {
    let port = PORT + u16::try_from(number).unwrap();
    (cluster.addresses(number).client.ip(), port).into()
}

pub(crate) fn api(cluster: &Cluster, number: u64) -> HttpApi {
    HttpApi::at(address(cluster, number))
}

async fn register(api: &HttpApi, service: Value) {
    put_ok(api, REGISTER, service).await;
}

pub(crate) async fn put_ok(api: &HttpApi, path: &str, body: impl Display) {
    let (status, text) = put(api, path, &body).await;
    assert_eq!(status, 200, "{path} {body}: {text}");
}

/// Returns the status and the text of the response.
pub(crate) async fn put(api: &HttpApi, path: &str, body: impl Display) -> (u16, String) {
    let reply = api.send("PUT", path, body.to_string()).await;
    (reply.status.as_u16(), String::from_utf8(reply.body.to_vec()).unwrap())
}

/// The ids of the services that pass.
async fn passing(api: &HttpApi, service: &str) -> Vec<String> {
    let found = api.get(&format!("/v1/health/service/{service}?passing")).await.ok();
    let ids = found.as_array().unwrap().iter();
    ids.map(|entry| entry["Service"]["ID"].as_str().unwrap().to_owned())
        .collect()
}

async fn wait_passing(api: &HttpApi, service: &str, expected: &[&str]) {
    eventually(READY_WITHIN, &format!("{expected:?} pass"), async || {
        let found = passing(api, service).await;
        ensure(found == expected, format!("{found:?}"))
    })
    .await;
}

pub(crate) fn find_consul() -> Option<PathBuf> {
    env::var_os(BINARY).map(PathBuf::from)
}
