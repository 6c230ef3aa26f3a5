//! Starts and controls Envoy, backends and callers.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_tests::{
    Cluster, Finished, ProcessEnvironment, Program, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, run, skip,
};
use serde_json::{Value, json};

use super::{list, number};
use crate::http::client::HttpApi;

/// The programs that `.ci/long clients` installs.
const INSTALLED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/xds-programs/bin");

const GO_CALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/xds-go/caller");

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/it/xds/programs");

/// The first port of Envoy and of callers. Tests choose those of backends, from 9000.
const FIRST_PORT: u16 = 10_000;

/// The calls in one command to a caller.
const BATCH: u16 = 500;

/// The address and the network namespace of the first member, for other programs.
pub(crate) struct Host {
    ip: IpAddr,
    wrapper: Vec<String>,
    files: PathBuf,
    next_port: Cell<u16>,
    /// The number of backends that were started.
    backends: Cell<u32>,
    /// The global options of all commands.
    pub(super) options: Vec<String>,
}

pub(crate) struct Envoy {
    pub(super) program: Program,
    listen: SocketAddr,
    admin: HttpApi,
}

/// A process of `caller.py`, `caller.js` or `caller.go`.
pub(crate) struct Caller {
    program: Program,
    control: HttpApi,
}

/// The results of calls.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// By the port of the backend.
    pub(super) served: BTreeMap<u16, u32>,
    /// By the error.
    pub(super) failed: BTreeMap<String, u32>,
}

/// Whether the programs are installed. If not, the test is reported as skipped.
pub(crate) fn is_installed() -> bool {
    let is_installed = Path::new(INSTALLED).join("envoy").exists();
    if !is_installed {
        skip("Envoy and grpcio are not installed: run `.ci/long clients`");
    }
    is_installed
}

// === impl Host ===

impl Host {
    pub(crate) fn of(cluster: &Cluster) -> Self {
        let members = cluster.present().map(|member| member.addresses().client.to_string());
        Self {
            ip: cluster.member(1).addresses().client.ip(),
            wrapper: cluster.member(1).environment().wrapper,
            files: cluster.files().to_owned(),
            next_port: Cell::new(FIRST_PORT),
            backends: Cell::new(0),
            options: vec![format!("--endpoints={}", members.collect::<Vec<_>>().join(","))],
        }
    }

    pub(super) fn ip(&self) -> IpAddr {
        self.ip
    }

    pub(super) async fn run(&self, arguments: &[&str]) -> Finished {
        run(arguments.iter().copied().chain(self.options.iter().map(String::as_str))).await
    }

    pub(super) async fn run_ok(&self, arguments: &[&str]) -> String {
        self.run(arguments).await.exited_with(0).stdout
    }

    /// Starts one process that serves all these ports.
    pub(crate) async fn backend(&self, ports: impl IntoIterator<Item = u16>) -> Program {
        let ports: Vec<String> = ports.into_iter().map(|port| port.to_string()).collect();
        // The output of an earlier process with the same name would count as its own.
        let name = format!(
            "backend-{}-{}",
            ports[0],
            self.backends.replace(self.backends.get() + 1)
        );
        self.script(&name, "backend.py", &ports, None).await
    }

    /// Starts Envoy with this node id and further flags of `xds bootstrap`, and waits until it has its clusters.
    pub(crate) async fn envoy(&self, node: &str, flags: &[&str]) -> Envoy {
        let (listen, admin) = (self.free_address(), self.free_address());
        let addresses = [&*format!("--listen={listen}"), &format!("--admin={admin}")];
        let file = self.bootstrap("envoy", node, &[&addresses, flags].concat()).await;
        let config = file.to_str().unwrap();
        let arguments = [
            "-c",
            config,
            "--concurrency",
            "2",
            "--disable-hot-restart",
            "-l",
            "warn",
        ];
        let envoy = Envoy {
            program: self.start(node, "envoy", &arguments.map(str::to_owned), None),
            listen,
            admin: HttpApi::at(admin),
        };
        envoy.admin.wait_listening(READY_WITHIN).await;
        eventually(READY_WITHIN, "Envoy is ready", async || {
            let state = envoy.admin.get("/ready").await;
            ensure(state.status.is_success(), format!("{state:?}"))
        })
        .await;
        envoy
    }

    /// Starts a caller that uses `protocol`, which is `http` or `grpc`, through Envoy.
    pub(crate) async fn through(&self, envoy: &Envoy, protocol: &str) -> Caller {
        let name = format!("{protocol}-through-{}", envoy.program.name);
        self.caller(&name, &[protocol, &envoy.listen.to_string()], None).await
    }

    /// Starts a gRPC client without a proxy, with this node id and further flags of `xds bootstrap`.
    pub(super) async fn grpc(&self, node: &str, flags: &[&str]) -> Caller {
        self.grpc_with(node, &self.bootstrap("grpc", node, flags).await).await
    }

    pub(super) async fn grpc_with(&self, name: &str, bootstrap: &Path) -> Caller {
        self.caller(name, &["xds"], Some(bootstrap)).await
    }

    /// Like [`Self::grpc`], with the library of `python`, `node` or `go`. The last two only run continuous calls.
    pub(super) async fn library(&self, language: &str, node: &str, flags: &[&str]) -> Caller {
        let (binary, mut arguments) = match language {
            "go" => (GO_CALLER, Vec::new()),
            "node" => ("/usr/bin/env", vec!["node".to_owned(), format!("{SCRIPTS}/caller.js")]),
            _ => return self.grpc(node, flags).await,
        };
        let (file, control) = (self.bootstrap("grpc", node, flags).await, self.free_address());
        arguments.extend([self.ip.to_string(), control.port().to_string()]);
        let caller = Caller {
            program: self.start(node, binary, &arguments, Some(&file)),
            control: HttpApi::at(control),
        };
        caller.control.wait_listening(READY_WITHIN).await;
        caller
    }

    /// Writes the bootstrap file of a client.
    pub(super) async fn bootstrap(&self, kind: &str, node: &str, flags: &[&str]) -> PathBuf {
        let file = self.files.join(format!("{node}.json"));
        let command = ["xds", "bootstrap", kind, "--node-id", node];
        let text = self.run_ok(&[&command, flags].concat()).await;
        fs::write(&file, text).unwrap();
        file
    }

    async fn caller(&self, name: &str, route: &[&str], bootstrap: Option<&Path>) -> Caller {
        let control = self.free_address();
        let mut arguments = vec![control.port().to_string()];
        arguments.extend(route.iter().map(ToString::to_string));
        Caller {
            program: self.script(name, "caller.py", &arguments, bootstrap).await,
            control: HttpApi::at(control),
        }
    }

    async fn script(&self, name: &str, script: &str, arguments: &[String], bootstrap: Option<&Path>) -> Program {
        let arguments = [&[format!("{SCRIPTS}/{script}"), self.ip.to_string()], arguments].concat();
        let program = self.start(name, "python", &arguments, bootstrap);
        eventually(READY_WITHIN, &format!("{name} is ready"), async || {
            ensure(program.process.output().contains("ready"), "it has printed nothing")
        })
        .await;
        program
    }

    fn start(&self, name: &str, binary: &str, arguments: &[String], bootstrap: Option<&Path>) -> Program {
        let environment = ProcessEnvironment {
            wrapper: self.wrapper.clone(),
            binary: Some(Path::new(INSTALLED).join(binary)),
            variables: Vec::from_iter(bootstrap.map(|file| ("GRPC_XDS_BOOTSTRAP".to_owned(), file.into()))),
        };
        Program::start(&environment, &self.files, name, arguments)
    }

    fn free_address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.next_port.replace(self.next_port.get() + 1))
    }
}

// === impl Envoy ===

impl Envoy {
    /// The clusters that it has received, with the weight of each endpoint.
    pub(super) async fn clusters(&self) -> BTreeMap<String, BTreeMap<SocketAddr, u64>> {
        let endpoint = |status: &Value| {
            let socket = &status["address"]["socket_address"];
            let ip = socket["address"].as_str().unwrap().parse().unwrap();
            let port = number(&socket["port_value"]).try_into().unwrap();
            (SocketAddr::new(ip, port), number(&status["weight"]))
        };
        let response = self.admin.get("/clusters?format=json").await.ok();
        let clusters = list(&response["cluster_statuses"]).iter();
        let received = clusters.filter(|cluster| cluster["added_via_api"] == true);
        (received.map(|cluster| {
            let endpoints = list(&cluster["host_statuses"]).iter().map(endpoint).collect();
            (cluster["name"].as_str().unwrap().to_owned(), endpoints)
        }))
        .collect()
    }

    /// The ports of the endpoints of a cluster.
    pub(super) async fn ports(&self, cluster: &str) -> Vec<u16> {
        let endpoints = self.clusters().await.remove(cluster).unwrap_or_default();
        endpoints.keys().map(SocketAddr::port).collect()
    }

    /// The sum of the statistics whose names match a regular expression. There must be some.
    pub(super) async fn statistic(&self, pattern: &str) -> u64 {
        let response = self
            .admin
            .get(&format!("/stats?format=json&filter={pattern}"))
            .await
            .ok();
        let statistics = list(&response["stats"]);
        assert!(!statistics.is_empty(), "Envoy has no statistic {pattern}");
        statistics.iter().map(|statistic| number(&statistic["value"])).sum()
    }
}

// === impl Caller ===

impl Caller {
    pub(super) fn name(&self) -> &str {
        &self.program.name
    }

    /// Calls a service `count` times.
    pub(super) async fn send(&self, name: &str, count: u32) -> Counts {
        let mut all = Counts::default();
        // In batches, each of which ends within the timeout of a command on a busy machine.
        for sent in (0..count).step_by(BATCH.into()) {
            let request = json!({"name": name, "count": (count - sent).min(BATCH.into())});
            let Counts { served, failed } = self.command("/send", request).await;
            for (port, count) in served {
                *all.served.entry(port).or_default() += count;
            }
            for (error, count) in failed {
                *all.failed.entry(error).or_default() += count;
            }
        }
        all
    }

    /// Subscribes a gRPC client to a name.
    pub(super) async fn open(&self, name: &str) {
        self.command("/open", json!({"name": name})).await;
    }

    /// Waits until the calls of a name succeed, and reach exactly these backends.
    pub(crate) async fn wait_for_backends(&self, name: &str, ports: impl IntoIterator<Item = u16>) {
        let ports = BTreeSet::from_iter(ports);
        let what = format!("{} reaches {ports:?} as {name}", self.name());
        eventually(SETTLED_WITHIN, &what, async || {
            let counts = self.send(name, 200).await;
            let is_settled = counts.failed.is_empty() && counts.served.keys().eq(&ports);
            ensure(is_settled, format!("{counts:?}"))
        })
        .await;
    }

    /// Starts continuous calls in four threads, each of which pauses between them.
    pub(super) async fn start_load(&self, name: &str, pause: Duration) {
        self.command("/load", json!({"name": name, "pauseMs": pause.as_millis()}))
            .await;
    }

    /// The results of the load so far. Panics if a call has failed.
    pub(super) async fn load(&self) -> Counts {
        self.without_failures("/counts").await
    }

    pub(super) async fn load_with_failures(&self) -> Counts {
        self.command("/counts", json!({})).await
    }

    /// Waits until the load has reached a backend.
    pub(super) async fn wait_for_traffic(&self, port: u16) {
        eventually(SETTLED_WITHIN, &format!("{} calls {port}", self.name()), async || {
            let counts = self.load().await;
            ensure(counts.served.contains_key(&port), format!("{counts:?}"))
        })
        .await;
    }

    /// Ends the load. Panics if a call has failed.
    pub(super) async fn stop_load(&self) -> Counts {
        self.without_failures("/stop").await
    }

    async fn without_failures(&self, path: &str) -> Counts {
        let counts = self.command(path, json!({})).await;
        assert!(counts.failed.is_empty(), "calls of {} failed: {counts:?}", self.name());
        counts
    }

    async fn command(&self, path: &str, request: Value) -> Counts {
        let mut response = self.control.send("POST", path, request.to_string()).await.ok();
        Counts {
            served: serde_json::from_value(response["served"].take()).unwrap(),
            failed: serde_json::from_value(response["failed"].take()).unwrap(),
        }
    }
}

// === impl Counts ===

impl Counts {
    pub(super) fn total_served(&self) -> u32 {
        self.served.values().sum()
    }

    /// Asserts that all calls have failed, with errors that contain `text`.
    #[track_caller]
    pub(super) fn assert_all_failed(&self, text: &str) {
        let has_text = self.failed.keys().all(|error| error.contains(text));
        assert!(self.served.is_empty() && has_text, "expected {text:?}: {self:?}");
    }
}
