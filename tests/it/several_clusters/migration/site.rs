//! A datacenter of a real Consul with ACLs, and the cluster that it moves to.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
};

use quorate_client::keys::Keys;
use quorate_model::NamespaceName;
use quorate_tests::{Cluster, Loopback, Process, ProcessEnvironment, SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{consul, consul::put_ok, http::client::HttpApi};

/// The beginning of all secrets and of the values of keys. No output may contain it.
pub(super) const SECRET: &str = "5ec2e700";

const MANAGEMENT_TOKEN: &str = "5ec2e700-0000-4000-8000-ffffffffffff";
const ADMIN_TOKEN: &str = "5ec2e700-administrator-of-the-new-cluster";

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// The Consul APIs of Consul and of Quorate.
    pub(super) addresses: [SocketAddr; 2],
    pub(super) server: Child,
    directory: TempDir,
    _host: Loopback,
}

/// The names in the findings of a report with this verdict and subject.
pub(super) fn names<'a>(report: &'a Value, verdict: &str, subject: &str) -> Vec<&'a str> {
    let items = findings(report, verdict, subject)
        .into_iter()
        .flat_map(|it| it["items"].as_array().unwrap());
    let mut names: Vec<_> = items.map(|item| item["name"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

pub(super) fn findings<'a>(report: &'a Value, verdict: &str, subject: &str) -> Vec<&'a Value> {
    let all = report["findings"].as_array().unwrap().iter();
    all.filter(|it| it["verdict"] == verdict && it["subject"] == subject)
        .collect()
}

impl Site {
    /// Starts `dc1`, or `dc2` beside it.
    pub(super) async fn start(binary: &Path, primary: Option<&Self>) -> Self {
        let (host, directory) = (Loopback::claim(), TempDir::with_prefix("quorate-test-").unwrap());
        let (address, name) = (host.port(8_500), primary.map_or("dc1", |_| "dc2"));
        let peers: Vec<_> = primary.iter().map(|it| it.addresses[0].ip()).collect();
        let tokens = json!({"master": MANAGEMENT_TOKEN, "agent": MANAGEMENT_TOKEN, "replication": MANAGEMENT_TOKEN});
        let config = json!({
            "datacenter": name, "primary_datacenter": "dc1", "node_name": "server", "retry_join_wan": peers,
            "bind_addr": address.ip(), "client_addr": address.ip(), "ports": {"dns": -1},
            "server": true, "bootstrap": true, "data_dir": "data", "disable_update_check": true,
            "performance": {"raft_multiplier": 1},
            "acl": {"enabled": true, "default_policy": "deny", "enable_token_replication": true, "tokens": tokens},
        });
        let admin_file = directory.path().join("admin.token");
        fs::write(&admin_file, ADMIN_TOKEN).unwrap();
        fs::write(directory.path().join("consul.json"), config.to_string()).unwrap();
        let server = Command::new(binary)
            .args(["agent", "-config-file=consul.json"])
            .current_dir(directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let config = format!("datacenter = '{name}'\nadmin_token_file = '{}'", admin_file.display());
        let cluster = consul::start(1, &config).await;
        let site = Self {
            addresses: [address, consul::address(&cluster, 1)],
            cluster,
            server,
            directory,
            _host: host,
        };
        site.use_token(None);
        site.run("access enforce --peer-network-is-private", 0).await;
        site.consul().wait_listening(SETTLED_WITHIN).await;
        site.wait_for(0, "/v1/acl/tokens", "Anonymous").await;
        site.wait_for(0, "/v1/acl/policies", "global-management").await;
        site
    }

    /// Consul, with the management token.
    pub(super) fn consul(&self) -> HttpApi {
        self.api(0, MANAGEMENT_TOKEN)
    }

    pub(super) fn api(&self, registry: usize, token: &str) -> HttpApi {
        HttpApi::at(self.addresses[registry]).with("x-consul-token", token)
    }

    pub(super) fn keys(&self) -> Keys {
        let builder = self.cluster.client_builder(0).token_file(self.admin_file());
        builder.build().unwrap().keys(NamespaceName::default())
    }

    pub(super) fn admin_file(&self) -> PathBuf {
        self.directory.path().join("admin.token")
    }

    /// Sets the token that commands send to Consul. The default is the management token.
    pub(super) fn use_token(&self, token: Option<&str>) {
        fs::write(
            self.directory.path().join("consul.token"),
            token.unwrap_or(MANAGEMENT_TOKEN),
        )
        .unwrap();
    }

    /// Creates a token with a policy for each text, and returns its accessor and its secret.
    pub(super) async fn create_token(&self, number: usize, rules: &[&str]) -> (String, String) {
        let mut policies = Vec::new();
        for (index, rules) in rules.iter().enumerate() {
            let name = format!("policy-{number}-{index}");
            put_ok(&self.consul(), "/v1/acl/policy", json!({"Name": name, "Rules": rules})).await;
            policies.push(json!({"Name": name}));
        }
        let [accessor, secret] = ["acce5502", SECRET].map(|start| format!("{start}-0000-4000-8000-{number:012}"));
        let token = json!({"AccessorID": accessor, "SecretID": secret, "Policies": policies, "ExpirationTTL": "2h"});
        put_ok(&self.consul(), "/v1/acl/token", token).await;
        (accessor, secret)
    }

    /// Waits until a response to an administrator contains a text.
    pub(super) async fn wait_for(&self, registry: usize, path: &str, text: &str) {
        let api = self.api(registry, [MANAGEMENT_TOKEN, ADMIN_TOKEN][registry]);
        eventually(SETTLED_WITHIN, &format!("{path} has {text}"), async || {
            let body = String::from_utf8_lossy(&api.get(path).await.body).into_owned();
            ensure(body.contains(text), body)
        })
        .await;
    }

    /// Starts a command with the tokens of both sides.
    pub(super) fn spawn(&self, line: &str, wrapper: &[&str]) -> Process {
        let directory = self.directory.path();
        let mut words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        words.push(format!("--endpoints={}", self.cluster.addresses(1).client));
        words.push(format!("--token-file={}", self.admin_file().display()));
        if line.contains("consul://") {
            words.push(format!("--remote-token-file={}/consul.token", directory.display()));
        }
        let environment = ProcessEnvironment {
            wrapper: wrapper.iter().map(ToString::to_string).collect(),
            ..ProcessEnvironment::default()
        };
        let name = format!("command-{}", fs::read_dir(directory).unwrap().count());
        Process::start_in(&environment, directory, &name, words)
    }

    /// Runs a command that must have this exit code and print no secret, and returns its output.
    pub(super) async fn run(&self, line: &str, code: i32) -> String {
        let mut process = self.spawn(line, &[]);
        let status = process.wait_for_exit(SETTLED_WITHIN).await;
        let all = format!("{}{}", process.output(), process.log());
        assert_eq!(status.code(), Some(code), "{line}: {all}");
        assert!(!all.contains(SECRET) && !all.contains('\u{1b}'), "{line}: {all:?}");
        process.output()
    }

    pub(super) async fn json(&self, line: &str, code: i32) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"), code).await).unwrap()
    }

    pub(super) async fn migrate(&self, words: &str, code: i32) -> Value {
        self.json(&format!("migrate {words} consul://{}", self.addresses[0]), code)
            .await
    }
}
