//! The compose file: its services run without a container engine, with directories as volumes and loopback addresses
//! as host names.

use std::{ffi::OsStr, fs, path::PathBuf};

use quorate_tests::tree;
use quorate_tests::{Finished, Loopback, Process, READY_WITHIN, ensure, eventually, run, run_with};
use serde_json::Value;
use tempfile::TempDir;

use crate::deployment::single_server::SingleServer;

const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];

struct Compose {
    services: Value,
    volumes: TempDir,
    hosts: [Loopback; 3],
    /// The value of `QUORATE_INSECURE` in `.env`.
    insecure: Option<&'static str>,
}

// === impl Compose ===

impl Compose {
    fn new() -> Self {
        let file: Value = serde_saphyr::from_str(&tree::file("deploy/compose.yaml").text).unwrap();
        let volumes = TempDir::with_prefix("quorate-test-").unwrap();
        for name in file["volumes"].as_object().unwrap().keys() {
            fs::create_dir(volumes.path().join(name)).unwrap();
        }
        Self {
            services: file["services"].clone(),
            volumes,
            hosts: NODES.map(|_| Loopback::claim()),
            insecure: None,
        }
    }

    fn secret(&self) -> PathBuf {
        self.volumes.path().join("secret/quorate.secret")
    }

    /// Translates an argument or a variable of a service for this machine.
    fn translate(&self, service: &str, text: &Value) -> String {
        let text = text.as_str().unwrap();
        for volume in self.services[service]["volumes"].as_array().unwrap() {
            let parts: Vec<&str> = volume.as_str().unwrap().split(':').collect();
            if let Some(rest) = text.strip_prefix(parts[1]) {
                return format!("{}{rest}", self.volumes.path().join(parts[0]).display());
            }
        }
        let text = text.replace("${QUORATE_INSECURE:-false}", self.insecure.unwrap_or("false"));
        let mut text = text.replace("0.0.0.0", service);
        for (name, host) in NODES.iter().zip(&self.hosts) {
            for port in [7_300, 7_400] {
                text = text.replace(&format!("{name}:{port}"), &host.port(port).to_string());
            }
        }
        text
    }

    fn command(&self, service: &str) -> Vec<String> {
        let words = self.services[service]["command"].as_array().unwrap();
        words.iter().map(|word| self.translate(service, word)).collect()
    }

    fn variables(&self, service: &str) -> Vec<(&str, String)> {
        let variables = self.services[service]["environment"].as_object().unwrap().iter();
        variables
            .map(|(name, value)| (name.as_str(), self.translate(service, value)))
            .collect()
    }

    async fn create_secret(&self) -> Finished {
        run_with(self.command("secret"), &borrowed(&self.variables("secret"))).await
    }

    fn start(&self, node: &str) -> Process {
        let condition = &self.services[node]["depends_on"]["secret"]["condition"];
        assert_eq!(condition, "service_completed_successfully");
        let variables = self.variables(node);
        let variables: Vec<_> = variables
            .iter()
            .map(|(name, value)| (*name, OsStr::new(value)))
            .collect();
        Process::start_with(self.volumes.path(), node, self.command(node), &variables)
    }

    /// Runs the health check of a node, with its variables.
    async fn check(&self, node: &str, endpoint: &str) -> Finished {
        let check: Vec<String> = serde_json::from_value(self.services[node]["healthcheck"]["test"].clone()).unwrap();
        assert_eq!(check[..2], ["CMD", "quorate"]);
        let mut variables = self.variables(node);
        variables.push(("QUORATE_ENDPOINTS", endpoint.to_owned()));
        run_with(&check[2..], &borrowed(&variables)).await
    }
}

fn borrowed<'a>(variables: &'a [(&str, String)]) -> Vec<(&'a str, &'a str)> {
    variables.iter().map(|(name, value)| (*name, value.as_str())).collect()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn services_form_a_healthy_closed_cluster_and_keep_their_secret() {
    let compose = Compose::new();
    compose.create_secret().await.exited_with(0);
    let secret = fs::read(compose.secret()).unwrap();
    let processes = NODES.map(|node| compose.start(node));
    for ((node, host), process) in NODES.iter().zip(&compose.hosts).zip(&processes) {
        eventually(READY_WITHIN, "the container is healthy", async || {
            let finished = compose.check(node, &host.port(7_300).to_string()).await;
            ensure(finished.code() == Some(0), format!("{finished:?}\n{}", process.log()))
        })
        .await;
        assert!(!process.log().contains("has no effect"), "{}", process.log());
    }

    let endpoints = format!("--endpoints={}", compose.hosts[0].port(7_300));
    let administrator = format!("--secret-file={}", compose.secret().display());
    run(["services", &endpoints, &administrator]).await.exited_with(0);
    let ca = compose.volumes.path().join("ca.pem");
    fs::write(&ca, run(["secret", "ca", &administrator]).await.stdout).unwrap();
    let stranger = run(["services", &endpoints, &format!("--tls-ca-file={}", ca.display())]).await;
    stranger.assert_stderr_line(&["UNAUTHENTICATED"]);

    compose.create_secret().await.exited_with(0);
    assert_eq!(fs::read(compose.secret()).unwrap(), secret);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn data_of_an_open_cluster_gets_a_secret_only_after_a_choice() {
    let open = SingleServer::new();
    open.start().await.kill();
    let mut compose = Compose::new();
    fs::rename(open.data(), compose.volumes.path().join("node-1")).unwrap();

    let refused = compose.create_secret().await.exited_with(2);
    refused.assert_stderr_line(&["QUORATE_INSECURE", "secret create"]);
    assert!(!compose.secret().exists());

    compose.insecure = Some("true");
    compose.create_secret().await.exited_with(0);
    assert!(compose.secret().exists());
}
