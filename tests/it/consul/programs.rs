//! Unmodified programs that keep their keys and locks in the Consul API, while the leader of three members is killed.
//!
//! These programs know one address. Each test runs them on two hosts: one uses a member directly, and the other through
//! a balancer. All of them have a token with the fewest rules that they need.

mod balancer;
mod export;
mod host;
mod lock;
mod nomad;
mod patroni;
mod site;
mod tofu;
mod traefik;
mod vault;

use std::time::Duration;

use http::StatusCode;
use quorate_tests::{SETTLED_WITHIN, ensure, eventually};
use tokio::time::sleep;

use crate::http::client::HttpApi;

/// The time between two samples, which leaves the processors to the programs.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// How long a session lives with the default TTL of Consul's client for Go, which is 15 s.
const DEFAULT_SESSION_LIFE: Duration = Duration::from_secs(30);

/// How long a lock is observed beyond the life of its session. By then, a session without renewals has ended.
const MARGIN: Duration = Duration::from_secs(8);

/// How long the next holder of a lock may take: the life of a session, the lock delay, and the intervals of polls.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(90);

/// The path of a configuration or a script.
fn file(name: &str) -> String {
    format!("{}/it/consul/programs/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs `sample` again and again, and never returns.
async fn repeat(mut sample: impl AsyncFnMut()) {
    loop {
        sample().await;
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// Runs `steps`, and `sample` again and again until they have ended.
async fn sampling<T>(sample: impl AsyncFnMut(), steps: impl Future<Output = T>) -> T {
    tokio::select! {
        () = repeat(sample) => unreachable!("it never returns"),
        result = steps => result,
    }
}

/// Asserts with `sample` that something stays as it is for a time.
async fn throughout(time: Duration, sample: impl AsyncFnMut()) {
    sampling(sample, sleep(time)).await;
}

/// Waits until a server listens, and responds to a path with this status.
async fn wait_for_status(api: &HttpApi, path: &str, status: StatusCode) {
    api.wait_listening(SETTLED_WITHIN).await;
    eventually(TAKEOVER_WITHIN, &format!("{path} returns {status}"), async || {
        let reply = api.get(path).await;
        if reply.status != status {
            // Each request costs the program a thread or a query.
            sleep(SAMPLE_INTERVAL).await;
        }
        ensure(reply.status == status, format!("{reply:?}"))
    })
    .await;
}
