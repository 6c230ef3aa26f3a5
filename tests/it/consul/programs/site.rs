//! Three members that enforce access, and two hosts for programs, each in a network namespace of its own.

use std::{env, net::SocketAddr, time::Duration};

use http::StatusCode;
use quorate_tests::{Cluster, Network, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, run_with, skip};
use serde_json::Value;

use super::{
    MARGIN,
    balancer::Balancer,
    host::{Host, is_installed},
    throughout, wait_for_status,
};
use crate::{
    http::client::HttpApi,
    security::access::setup::{create_token, enforce, set_role},
};

/// The member that the balancer uses first.
pub(super) const BALANCED_MEMBER: u64 = 1;

/// The only member that the direct host knows.
pub(super) const DIRECT_MEMBER: u64 = 2;

/// The member of the test itself, which is never killed.
const OBSERVED_MEMBER: u64 = 3;

const CONSUL_PORT: u16 = 8_500;

pub(super) struct Site {
    /// Its programs use a balancer at Consul's default address.
    pub(super) balanced: Host,
    /// Its programs use [`DIRECT_MEMBER`].
    pub(super) direct: Host,
    /// The Consul API, with all rights.
    pub(super) consul: HttpApi,
    admin_token: String,
    // The order of the fields matters: processes are dropped before their files and their network.
    balancer: Balancer,
    cluster: Cluster,
    _network: Network,
}

/// The path of Consul's own binary.
pub(super) fn consul_binary() -> String {
    env::var("QUORATE_TEST_CONSUL").unwrap_or_else(|_| "consul".to_owned())
}

// === impl Site ===

impl Site {
    /// Starts a site whose hosts have a token with these rules. Reports the test as skipped if a program is missing.
    pub(super) async fn start(programs: &[&str], rules: &[&str]) -> Option<Self> {
        let mut programs = programs.iter().chain(&["haproxy", "pg_ctlcluster"]);
        let network = match programs.find(|program| !is_installed(program)) {
            Some(program) => Err(format!("{program} is not installed: run `.ci/long clients`")),
            None => Network::make(5),
        };
        let network = network.inspect_err(|problem| skip(problem)).ok()?;
        let members = [1, 2, 3].map(|number| SocketAddr::new(network.addresses(number).client.ip(), CONSUL_PORT));
        let mut cluster = Cluster::empty();
        for (number, address) in (1..).zip(members) {
            let start = match number {
                1 => "--bootstrap".to_owned(),
                _ => format!("--join={}", network.addresses(1).peer),
            };
            let flags = [start, format!("--listen-consul={address}")];
            let member = cluster.add_with(network.environment(number), network.addresses(number), &flags);
            member.wait_ready().await;
        }
        let admin = enforce(&cluster).await;
        set_role(&admin, "program", rules).await;
        let token = create_token(&admin, &["program"], 0).await.secret;
        let admin_token = create_token(&admin, &["admin"], 0).await.secret;
        let apis = members.map(|address| HttpApi::at(address).with("x-consul-token", &admin_token));
        for api in &apis {
            wait_for_status(api, "/v1/catalog/services", StatusCode::OK).await;
        }

        let ([_, direct_member, _], [_, _, consul]) = (members, apis);
        let local = ([127, 0, 0, 1], CONSUL_PORT).into();
        let balanced = Host::new("balanced", (&network, 4), cluster.files(), local, &token);
        Some(Self {
            balancer: Balancer::start(&balanced, members).await,
            balanced,
            direct: Host::new("direct", (&network, 5), cluster.files(), direct_member, &token),
            consul,
            admin_token,
            cluster,
            _network: network,
        })
    }

    pub(super) fn hosts(&self) -> [&Host; 2] {
        [&self.balanced, &self.direct]
    }

    /// Runs `quorate` with all rights, and returns its output.
    pub(super) async fn quorate(&self, arguments: &[&str]) -> String {
        let endpoint = self.cluster.member(OBSERVED_MEMBER).addresses().client.to_string();
        let variables = [("QUORATE_ENDPOINTS", &*endpoint), ("QUORATE_TOKEN", &self.admin_token)];
        run_with(arguments, &variables).await.exited_with(0).stdout
    }

    /// Kills the leader while it has all connections of the balancer, and waits for the next leader.
    pub(super) async fn kill_leader_behind_balancer(&self) {
        self.make_leader(BALANCED_MEMBER).await;
        self.balancer.use_all_members().await;
        self.kill_as_leader(BALANCED_MEMBER).await;
    }

    /// Makes a member the leader, kills it, and waits for the next leader.
    pub(super) async fn kill_as_leader(&self, number: u64) {
        self.make_leader(number).await;
        self.cluster.member(number).kill();
        eventually(READY_WITHIN, "another member is the leader", async || {
            let leader = self.leader().await?;
            ensure(leader != number, "the killed member is the leader".to_owned())
        })
        .await;
    }

    /// Starts a killed member again.
    pub(super) async fn restart(&self, number: u64) {
        let member = self.cluster.member(number);
        member.start();
        wait_for_status(&HttpApi::of(member), "/readyz", StatusCode::OK).await;
    }

    /// The entry of a key, once a session holds it.
    pub(super) async fn held(&self, key: &str) -> Value {
        eventually(READY_WITHIN, &format!("{key} is held"), async || {
            let reply = self.consul.get(&format!("/v1/kv/{key}")).await;
            let is_held = reply.status == StatusCode::OK && reply.json()[0]["Session"].is_string();
            ensure(is_held, format!("{reply:?}")).map(|()| reply.json()[0].take())
        })
        .await
    }

    /// Asserts that a held key stays unchanged for longer than its session lives without renewals.
    pub(super) async fn assert_stays_held(&self, entry: &Value, session_life: Duration) {
        let key = entry["Key"].as_str().unwrap();
        throughout(session_life + MARGIN, async || assert_eq!(&self.held(key).await, entry)).await;
    }

    /// Waits until the host has the only passing instance of a service with this tag.
    pub(super) async fn wait_for_service(&self, service: &str, tag: &str, host: &Host) {
        let path = format!("/v1/health/service/{service}?passing&tag={tag}");
        eventually(SETTLED_WITHIN, &format!("{} is {tag}", host.name), async || {
            let found = self.consul.get(&path).await.ok();
            let entries = found.as_array().unwrap().iter();
            let places = entries.map(|entry| (&entry["Node"]["Address"], &entry["Service"]["Address"]));
            let address = Value::from(host.ip.to_string());
            ensure(places.eq([(&address, &address)]), found.to_string())
        })
        .await;
    }

    async fn make_leader(&self, number: u64) {
        if eventually(READY_WITHIN, "there is a leader", async || self.leader().await).await != number {
            self.quorate(&["transfer-leader", &format!("--to={number}")]).await;
        }
    }

    async fn leader(&self) -> Result<u64, String> {
        let address = self.consul.get("/v1/status/leader").await.ok();
        let address = address.as_str().unwrap().parse::<SocketAddr>();
        let ip = address.map_err(|_| "there is no leader")?.ip();
        let leader = self.cluster.present().find(|member| member.addresses().peer.ip() == ip);
        Ok(leader.unwrap().number())
    }
}
