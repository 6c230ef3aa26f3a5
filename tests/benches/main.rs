//! Measurements with real processes. They print figures, and have no threshold: `docs/benchmarks.md` lists them.
//!
//! ```console
//! $ cargo bench -p quorate-tests -- NAME…
//! ```

mod catalog;
mod consul;
mod eureka;
mod http_api;
#[path = "../it/http/client.rs"]
#[expect(dead_code, reason = "the tests use the rest")]
mod http_client;
mod leases;
mod mirror;
mod timeline;
mod tls;
mod xds;
#[path = "../it/xds/client.rs"]
#[expect(dead_code, reason = "the tests use the rest")]
mod xds_client;

use std::{env, time::Duration};

use futures::future::LocalBoxFuture;
use quorate_tests::Member;
use tonic::transport::Channel;

/// Longer than any step takes on a slow machine.
const LONG: Duration = Duration::from_mins(15);

type Measurement = fn() -> LocalBoxFuture<'static, ()>;

const MEASUREMENTS: &[(&str, Measurement)] = &[
    ("consul-lists", || Box::pin(consul::lists())),
    ("election", || Box::pin(leases::election())),
    ("eureka", || Box::pin(eureka::clients())),
    ("growth", || Box::pin(catalog::growth::costs())),
    ("http-requests", || Box::pin(http_api::requests())),
    ("http-watches", || Box::pin(http_api::watches())),
    ("mass-lapse", || Box::pin(leases::mass_lapse())),
    ("million", || Box::pin(catalog::million())),
    ("mirror", || Box::pin(mirror::changes_and_restart())),
    ("timeline", || Box::pin(timeline::costs())),
    ("tls", || Box::pin(tls::rates())),
    ("xds", || Box::pin(xds::changes())),
];

/// Runs the named measurements, or all.
#[tokio::main]
async fn main() {
    // `cargo test --all-targets` starts this program without the flag.
    if !env::args().any(|argument| argument == "--bench") {
        return;
    }
    let known: Vec<_> = MEASUREMENTS.iter().map(|(name, _)| *name).collect();
    let names: Vec<_> = env::args().skip(1).filter(|name| !name.starts_with('-')).collect();
    for name in &names {
        assert!(known.contains(&name.as_str()), "{name} is not one of {known:?}");
    }
    for (name, measure) in MEASUREMENTS {
        if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            measure().await;
        }
    }
}

/// The number in an environment variable.
fn number(variable: &str, default: usize) -> usize {
    env::var(variable).map_or(default, |count| count.parse().expect("a number"))
}

/// A gRPC connection to the client listener of `member`.
async fn channel(member: &Member) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", member.addresses().client));
    endpoint.unwrap().connect().await.unwrap()
}
