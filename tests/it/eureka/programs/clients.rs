//! Starts the clients, and reads their caches.

use std::{env, fs, net::SocketAddr, path::Path, time::Duration};

use quorate_tests::{Cluster, ProcessEnvironment, Program, READY_WITHIN, ensure, eventually, skip};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{eureka::line, http::client::HttpApi};

/// The interpreter with the packages that `.ci/long clients` installs.
const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/eureka-programs/bin/python");

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/it/eureka/programs");

const PROMETHEUS: &str = "/usr/bin/prometheus";

/// One of 20 deltas repairs a wrong cache. This time is enough for 300 deltas.
const CACHED_WITHIN: Duration = Duration::from_secs(180);

/// The time between two samples, which leaves the processors to the programs.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The TTL of the leases of the clients, which is twice their `durationInSecs`. They send a heartbeat each second.
pub(super) const DURATION_S: u64 = 10;

/// How the clients reach the members.
#[derive(Default)]
pub(super) struct Settings<'a> {
    pub(super) members: Vec<SocketAddr>,
    /// The address that the Python client uses instead of `members`.
    pub(super) python_proxy: Option<SocketAddr>,
    pub(super) token: Option<&'a str>,
    /// The file with the certificate authority, if they use TLS.
    pub(super) authority: Option<&'a Path>,
    /// Whether the Python client registers as `ORDERS` with the port 9001, and the Node.js client as `WEB` with 9002.
    pub(super) registers: bool,
}

/// One client of each kind.
pub(super) struct Clients {
    pub(super) python: Program,
    pub(super) node: Program,
    _prometheus: Program,
    prometheus_api: HttpApi,
}

/// Whether the programs are installed. If not, the test is reported as skipped.
pub(super) fn is_installed() -> bool {
    let files = [PYTHON, PROMETHEUS, &format!("{SCRIPTS}/node_modules/eureka-js-client")];
    let is_installed = files.iter().all(|file| Path::new(file).exists());
    if !is_installed {
        skip("the clients of Eureka are not installed: run `.ci/long clients`");
    }
    is_installed
}

// === impl Settings ===

impl Settings<'_> {
    fn urls(&self, credentials: &str, proxy: Option<SocketAddr>) -> Vec<String> {
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        let url = |member| format!("{scheme}://{credentials}{member}/eureka");
        proxy.map_or_else(
            || self.members.iter().copied().map(url).collect(),
            |proxy| vec![url(proxy)],
        )
    }

    fn start(&self, cluster: &Cluster, name: &str, binary: &str, arguments: &[String]) -> Program {
        // The clients would use a proxy that the environment names.
        let mut wrapper = vec!["env".to_owned(), "--ignore-environment".to_owned()];
        wrapper.push(format!("PATH={}", env::var("PATH").unwrap()));
        if let Some(file) = self.authority {
            let names = ["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"];
            wrapper.extend(names.map(|name| format!("{name}={}", file.display())));
        }
        let environment = ProcessEnvironment {
            wrapper,
            binary: Some(binary.into()),
            variables: Vec::new(),
        };
        Program::start(&environment, cluster.files(), name, arguments)
    }

    fn start_prometheus(&self, cluster: &Cluster, listen: SocketAddr) -> Program {
        let basic_auth = self.token.map(|token| json!({"username": "any", "password": token}));
        let source = |url| json!({"server": url, "refresh_interval": "1s", "basic_auth": basic_auth});
        // Targets with equal labels would be merged.
        let relabel = json!([
            {"target_label": "instance", "source_labels": ["__meta_eureka_app_name", "__meta_eureka_app_instance_id"]},
            {"target_label": "__address__", "replacement": listen},
        ]);
        let sources: Vec<Value> = self.urls("", None).into_iter().map(source).collect();
        let job = json!({
            "job_name": "eureka", "scrape_interval": "1h", "eureka_sd_configs": sources, "relabel_configs": relabel,
        });
        let file = cluster.files().join("prometheus.yml");
        fs::write(&file, json!({"scrape_configs": [job]}).to_string()).unwrap();
        let arguments = [
            format!("--config.file={}", file.display()),
            format!("--storage.tsdb.path={}", cluster.files().join("tsdb").display()),
            format!("--web.listen-address={listen}"),
        ];
        self.start(cluster, "prometheus", PROMETHEUS, &arguments)
    }
}

// === impl Clients ===

impl Clients {
    pub(super) async fn start(cluster: &Cluster, settings: &Settings<'_>) -> Self {
        let ip = cluster.addresses(1).client.ip();
        let credentials = settings.token.map_or(String::new(), |token| format!("any:{token}@"));
        let arguments = |script, proxy| {
            let urls = settings.urls(&credentials, proxy);
            let options = json!({"urls": urls, "ip": ip, "registers": settings.registers, "durationS": DURATION_S / 2});
            [format!("{SCRIPTS}/{script}"), options.to_string()]
        };
        let clients = Self {
            python: settings.start(
                cluster,
                "python",
                PYTHON,
                &arguments("client.py", settings.python_proxy),
            ),
            node: settings.start(cluster, "node", "node", &arguments("client.js", None)),
            _prometheus: settings.start_prometheus(cluster, (ip, 9_090).into()),
            prometheus_api: HttpApi::at((ip, 9_090).into()),
        };
        clients.prometheus_api.wait_listening(READY_WITHIN).await;
        clients
    }

    /// The instances with the status `UP` in the cache of a client, as lines `APP ID HOST PORT`.
    async fn cache(&self, client: &str) -> Result<Vec<String>, String> {
        match client {
            "python" => printed_cache(&self.python),
            "node" => printed_cache(&self.node),
            _ => self.targets().await,
        }
    }

    /// Waits until the caches of these clients consist of the expected lines.
    pub(super) async fn wait_for(&self, clients: &[&str], expected: &[String]) {
        let expected = comparable(expected);
        for client in clients {
            eventually(CACHED_WITHIN, &format!("{client} has {expected:?}"), async || {
                sleep(SAMPLE_INTERVAL).await;
                let cache = comparable(&self.cache(client).await?);
                ensure(cache == expected, format!("{cache:?}"))
            })
            .await;
        }
    }

    pub(super) async fn wait_for_all(&self, expected: &[String]) {
        self.wait_for(&["python", "node", "prometheus"], expected).await;
    }

    async fn targets(&self) -> Result<Vec<String>, String> {
        let reply = self.prometheus_api.get("/api/v1/targets").await;
        ensure(reply.status == 200, format!("{reply:?}"))?;
        let names = ["name", "instance_id", "instance_hostname", "instance_port"];
        let pointers = names.map(|name| format!("/discoveredLabels/__meta_eureka_app_{name}"));
        let response = reply.json();
        let targets = response["data"]["activeTargets"].as_array().unwrap().iter();
        let up = targets.filter(|target| target["discoveredLabels"]["__meta_eureka_app_instance_status"] == "UP");
        Ok(up
            .map(|target| line(target, &pointers.each_ref().map(String::as_str)))
            .collect())
    }
}

/// Sorts lines, and replaces the characters that XML cannot contain, as a member does in that format.
fn comparable(lines: &[String]) -> Vec<String> {
    let replace = |line: &String| line.replace(['\u{1}', '\u{fffe}', '\u{ffff}'], "\u{fffd}");
    let mut lines: Vec<String> = lines.iter().map(replace).collect();
    lines.sort();
    lines
}

/// The scripts print their cache as a line of JSON whenever it changes.
fn printed_cache(program: &Program) -> Result<Vec<String>, String> {
    let output = program.process.output();
    let last = output.lines().last().ok_or("it has printed nothing")?;
    serde_json::from_str(last).map_err(|error| format!("{error}: {last}"))
}
