//! One team exhausts each shared limit in turn, and its neighbour notices nothing.
//!
//! Both use the same member, so that they also share its memory. The tests of the state machine reach the limits that
//! are too high for an unoptimized member, in `full_cluster.rs`.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod connection;
mod discovery;
mod member;
mod neighbour;
mod stored;

use std::{cell::Cell, fs, net::SocketAddr};

use quorate_tests::{Cluster, ProcessEnvironment, Release, SETTLED_WITHIN, peak_resident, report_figure};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{consul, http::client::HttpApi};
use connection::Connection;
use neighbour::Neighbour;

const ADMIN_TOKEN: &str = "0123456789abcdef0123456789abcdef";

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
    _token_file: NamedTempFile,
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
    async fn start(mut environment: ProcessEnvironment, names: &str) -> Self {
        let token_file = NamedTempFile::with_prefix("quorate-test-").unwrap();
        fs::write(token_file.path(), ADMIN_TOKEN).unwrap();
        let mut cluster = Cluster::empty_with(&format!(
            "admin_token_file = '{}'\nclient_connections_max = {CONNECTIONS_MAX}",
            token_file.path().display()
        ));
        environment.wrapper = vec!["prlimit".to_owned(), format!("--data={MEMORY_BYTES_MAX}")];
        let listen = format!("--listen-consul={}", consul::address(&cluster, 1));
        let (addresses, flags) = (cluster.addresses(1), ["--bootstrap".to_owned(), listen]);
        cluster.add_with(environment, addresses, &flags).wait_ready().await;
        let admin = HttpApi::of(cluster.member(1)).with_token(ADMIN_TOKEN);
        call(&admin, "PATCH /v1/key-store", json!({"maxBytes": STORE_MIB << 20})).await;
        let site = Self {
            token: create_token(&admin, names).await,
            cluster,
            admin,
            rounds: None,
            phase_began: Cell::new(Instant::now()),
            _token_file: token_file,
        };
        site.enforce(true).await;
        site
    }

    async fn enforce(&self, enforced: bool) {
        let request = json!({"enforced": enforced, "peerNetworkIsPrivate": enforced});
        call(&self.admin, "PUT /v1/access", request).await;
    }

    /// Restarts the member with the binary under test, and raises the feature level.
    async fn upgrade(&self) {
        // The harness has no token.
        self.enforce(false).await;
        let member = self.cluster.member(1);
        member.terminate().await;
        member.set_environment(ProcessEnvironment {
            binary: None,
            ..member.environment()
        });
        member.start();
        member.wait_ready().await;
        call(&self.admin, "POST /v1/upgrade/finish", json!({})).await;
        self.enforce(true).await;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: teams"]
async fn neighbour_has_no_failure_while_a_team_exhausts_each_shared_limit() {
    let mut site = Site::start(ProcessEnvironment::default(), "a").await;
    for (pattern, mib) in [("default/a*", QUOTA_MIB), ("default/b*", STORE_MIB - QUOTA_MIB)] {
        let quota =
            json!({"pattern": pattern, "maxInstances": QUOTA_INSTANCES, "maxKeys": QUOTA_KEYS, "maxBytes": mib << 20});
        call(&site.admin, "PUT /v1/quotas", quota).await;
    }
    let neighbour = Neighbour::join(&site).await;
    let before_mistake = neighbour.delete_by_mistake("b/early/").await;
    let (mut tasks, (completed, rounds)) = (JoinSet::new(), watch::channel(0));
    site.rounds = Some(rounds);
    tasks.spawn(neighbour.clone().renew_forever());
    tasks.spawn(neighbour.clone().work_forever(completed));

    let phases = Box::pin(async {
        Box::pin(member::exhaust_all(&site)).await;
        stored::bytes(&site, QUOTA_MIB, "the quota default/a* allows").await;
        stored::quota_of_keys(&site).await;
        stored::deletions(&site).await;
        Box::pin(stored::exhaust_released_limits(&site)).await;
        stored::quota_of_instances(&site).await;
        neighbour.roll_back("b/early/", before_mistake).await;
        neighbour.operate().await;
    });
    tokio::select! {
        () = phases => {}
        ended = tasks.join_next() => panic!("the neighbour has failed: {ended:?}"),
    }
    assert!(!site.cluster.member(1).log().contains("panicked"));
}

#[tokio::test]
#[ignore = "long: teams"]
async fn single_token_reaches_the_same_limits_before_and_after_an_upgrade() {
    let Some(release) = Release::two() else { return };
    for is_upgraded in [false, true] {
        let site = Site::start(release.environment(), "").await;
        if is_upgraded {
            site.upgrade().await;
        }
        site.report(if is_upgraded { "upgrade" } else { release.version });
        stored::bytes(&site, STORE_MIB, "the keys would exceed their limit").await;
        Box::pin(stored::exhaust_released_limits(&site)).await;
    }
}

#[tokio::test]
#[ignore = "long: teams"]
async fn sessions_from_before_an_upgrade_do_not_lower_the_limit_of_their_token() {
    let Some(release) = Release::two() else { return };
    let site = Site::start(release.environment(), "").await;
    let endless = |_: usize| stored::session(json!({}));
    site.consul().await.call_all(0..9_000, endless).await;
    site.upgrade().await;
    site.consul().await.call_all(9_000..10_000, endless).await;
}
