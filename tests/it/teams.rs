//! One team exhausts each shared limit in turn, and its neighbour notices nothing.
//!
//! Both use the same member, so that they also share its memory. The tests of the state machine reach the limits that
//! are too high for an unoptimized member, in `full_cluster.rs`.
//!
//! `TEAMS_PHASES=xds,audit` runs only these of the [`PHASES`]. Each has a member of its own.

mod connection;
mod costly_writes;
mod discovery;
mod floods;
mod lapses;
mod member;
mod neighbour;
mod stored;
mod streams;

use std::{cell::Cell, env, fs, net::SocketAddr};

use futures::FutureExt as _;
use quorate_tests::{Cluster, ProcessEnvironment, SETTLED_WITHIN, peak_resident, report_figure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{
    consul,
    dns::{DnsClient, resolvers::is_isolated_as},
    eureka,
    http::client::HttpApi,
};
use connection::Connection;
use neighbour::Neighbour;

const ADMIN_TOKEN: &str = "0123456789abcdef0123456789abcdef";

const PHASES: [&str; 8] = ["tags", "hosts", "callers", "audit", "xds", "lapses", "drains", "limits"];

/// The member crashes if it allocates more.
const MEMORY_BYTES_MAX: u64 = 2 << 30;

/// Also limits blocking queries. The default would need more file descriptors than a test may have.
const CONNECTIONS_MAX: usize = 600;

const STORE_MIB: usize = 64;

/// The quota of the careless team. The neighbour has the rest of the store.
const QUOTA_MIB: usize = 60;
const QUOTA_KEYS: usize = 20_000;
const QUOTA_INSTANCES: usize = 11_000;

/// A member that enforces access, and the careless team, whose names begin with `a`.
struct Site {
    cluster: Cluster,
    admin: HttpApi,
    token: String,
    /// The number of rounds that the neighbour has completed, if there is one.
    rounds: Option<watch::Receiver<u64>>,
    phase_began: Cell<Instant>,
    /// Contains a file for each key of the configuration that names one.
    files: TempDir,
}

/// Sends a request such as `PUT /v1/quotas`, which must succeed.
async fn call(api: &HttpApi, request: &str, body: Value) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let reply = api.send(method, path, body.to_string()).await;
    assert_eq!(reply.status, 200, "{request}: {reply:?}");
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

/// Creates a token for all names that begin with `names`.
async fn create_token(admin: &HttpApi, names: &str) -> String {
    let role = format!("team{names}");
    let rules = json!({
        "rules": [format!("register default/{names}*"), format!("operate default/{names}*")],
        "keyRules": {"rules": [format!("key-write default/{names}*")]},
        "mirrorRules": {"rules": [format!("mirror east {names}*/*")]},
    });
    call(admin, &format!("PUT /v1/roles/{role}"), rules).await;
    let created = call(admin, "POST /v1/tokens", json!({"roles": [role]})).await;
    created["secret"].as_str().unwrap().to_owned()
}

fn endpoints() -> Value {
    json!([{"address": "127.9.9.9", "port": 80}])
}

// === impl Site ===

impl Site {
    /// Starts a member, and creates the token for all names that begin with `names`.
    async fn start(environment: ProcessEnvironment, names: &str) -> Self {
        Self::start_with(environment, names, None).await
    }

    /// The same with `audit_file` or `dns_token_file`.
    async fn start_with(mut environment: ProcessEnvironment, names: &str, file_key: Option<&str>) -> Self {
        let files = TempDir::with_prefix("quorate-test-").unwrap();
        fs::write(files.path().join("admin_token_file"), ADMIN_TOKEN).unwrap();
        // The member needs a token to start, before any can be created.
        fs::write(
            files.path().join("dns_token_file"),
            "6f1c2a9e-41d7-4b0a-9c53-0e8d7b2f6a14",
        )
        .unwrap();
        let mut lines = vec![format!("client_connections_max = {CONNECTIONS_MAX}")];
        for key in file_key.into_iter().chain(["admin_token_file"]) {
            lines.push(format!("{key} = '{}'", files.path().join(key).display()));
        }
        let mut cluster = Cluster::empty_with(&lines.join("\n"));
        environment.wrapper = vec!["prlimit".to_owned(), format!("--data={MEMORY_BYTES_MAX}")];
        // The limit includes the stacks of all threads, which cargo's setting for tests would make four times as large.
        let stack = ("RUST_MIN_STACK".to_owned(), (2 << 20).to_string().into());
        environment.variables.push(stack);
        let listen = format!("--listen-consul={}", consul::address(&cluster, 1));
        let dns = format!("--listen-dns={}", DnsClient::of(&cluster, 1).0);
        let (addresses, mut flags) = (cluster.addresses(1), vec!["--bootstrap".to_owned(), listen]);
        flags.push(format!("--listen-eureka={}", eureka::address(&cluster, 1)));
        flags.extend((file_key == Some("dns_token_file")).then_some(dns));
        cluster.add_with(environment, addresses, &flags).wait_ready().await;
        let admin = HttpApi::of(cluster.member(1)).with_token(ADMIN_TOKEN);
        call(&admin, "PATCH /v1/key-store", json!({"maxBytes": STORE_MIB << 20})).await;
        let site = Self {
            token: create_token(&admin, names).await,
            cluster,
            admin,
            rounds: None,
            phase_began: Cell::new(Instant::now()),
            files,
        };
        site.enforce(true).await;
        site
    }

    async fn enforce(&self, enforced: bool) {
        let request = json!({"enforced": enforced, "peerNetworkIsPrivate": enforced});
        call(&self.admin, "PUT /v1/access", request).await;
    }

    fn client_port(&self) -> SocketAddr {
        self.cluster.addresses(1).client
    }

    /// A connection of the careless team to the native API.
    async fn native(&self) -> Connection {
        Connection::open(self.client_port(), &self.token).await
    }

    /// The same to the Consul API.
    async fn consul(&self) -> Connection {
        Connection::open(consul::address(&self.cluster, 1), &self.token).await
    }

    async fn metric(&self, name: &str) -> u64 {
        let metrics = self.admin.get("/metrics").await.body;
        let mut lines = str::from_utf8(&metrics).unwrap().lines();
        lines
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
            .unwrap()
    }

    /// Waits until the neighbour has begun and completed a round.
    async fn full_round(&self) {
        if let Some(mut rounds) = self.rounds.clone() {
            let running = *rounds.borrow() + 1;
            let completed = timeout(SETTLED_WITHIN, rounds.wait_for(|count| *count > running)).await;
            assert!(matches!(completed, Ok(Ok(_))), "the neighbour has completed no round");
        }
    }

    /// Ends a phase whose limit is exhausted now.
    async fn exhausted(&self, limit: &str) {
        self.full_round().await;
        self.report(limit);
    }

    fn report(&self, phase: &str) {
        let time = self.phase_began.replace(Instant::now()).elapsed();
        let peak = peak_resident(&self.cluster)[0] >> 10;
        report_figure(format_args!("{phase}: {time:.1?}, at most {peak} MiB so far"));
    }
}

fn is_selected(phase: &str) -> bool {
    let selected = env::var("TEAMS_PHASES").unwrap_or_else(|_| PHASES.join(","));
    assert!(
        selected.split(',').all(|it| PHASES.contains(&it)),
        "the phases are {PHASES:?}"
    );
    selected.split(',').any(|it| it == phase)
}

/// Runs one of the [`PHASES`] beside the neighbour.
async fn run(phase: &str) {
    let file_key = match phase {
        "audit" => Some("audit_file"),
        "tags" | "hosts" => Some("dns_token_file"),
        _ => None,
    };
    let instances = if phase == "limits" { QUOTA_INSTANCES } else { 60_000 };
    let mut site = Site::start_with(ProcessEnvironment::default(), "a", file_key).await;
    for (pattern, mib) in [("default/a*", QUOTA_MIB), ("default/b*", STORE_MIB - QUOTA_MIB)] {
        let quota =
            json!({"pattern": pattern, "maxInstances": instances, "maxKeys": QUOTA_KEYS, "maxBytes": mib << 20});
        call(&site.admin, "PUT /v1/quotas", quota).await;
    }
    let neighbour = Neighbour::join(&site).await;
    let (mut tasks, (completed, rounds)) = (JoinSet::new(), watch::channel(0));
    site.rounds = Some(rounds);
    tasks.spawn(neighbour.clone().renew_forever());
    tasks.spawn(neighbour.clone().work_forever(completed));

    let flood = match phase {
        "tags" => discovery::invented_tags(&site).boxed_local(),
        "hosts" => discovery::silent_hosts(&site, &neighbour).boxed_local(),
        "callers" => floods::caller_records(&site, &neighbour).boxed_local(),
        "audit" => floods::audit_queue(&site).boxed_local(),
        "xds" => floods::xds_names(&site, &neighbour).boxed_local(),
        "lapses" => lapses::mass_lapse(&site, &neighbour).boxed_local(),
        "drains" => lapses::retained_drains(&site, &neighbour).boxed_local(),
        _ => exhaust_limits(&site, &neighbour).boxed_local(),
    };
    tokio::select! {
        () = flood => {}
        ended = tasks.join_next() => panic!("the neighbour has failed in the phase {phase}: {ended:?}"),
    }
    assert!(!site.cluster.member(1).log().contains("panicked"));
    tasks.shutdown().await;
}

/// Exhausts the limits that refuse, one after the other.
async fn exhaust_limits(site: &Site, neighbour: &Neighbour) {
    let before_mistake = neighbour.delete_by_mistake("b/early/").await;
    Box::pin(member::exhaust_all(site)).await;
    stored::bytes(site, QUOTA_MIB, "the quota default/a* allows").await;
    stored::quota_of_keys(site).await;
    stored::deletions(site).await;
    Box::pin(stored::exhaust_released_limits(site)).await;
    stored::quota_of_instances(site).await;
    neighbour.roll_back("b/early/", before_mistake).await;
    neighbour.operate().await;
}

#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: limits"]
async fn neighbour_has_no_failure_while_a_team_exhausts_each_shared_limit() {
    for phase in PHASES {
        if phase != "hosts" && is_selected(phase) {
            Box::pin(run(phase)).await;
        }
    }
}

/// This phase needs a network of its own, in which the test is the name server.
#[cfg(feature = "long")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: limits"]
async fn neighbour_has_no_failure_beside_silent_host_names() {
    if is_selected("hosts") && is_isolated_as("teams::neighbour_has_no_failure_beside_silent_host_names", &[]).await {
        Box::pin(run("hosts")).await;
    }
}
