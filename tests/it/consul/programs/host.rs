//! A host for programs.

use std::{
    cell::Cell,
    env,
    ffi::OsString,
    fs,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use quorate_tests::tree;
use quorate_tests::{Network, ProcessEnvironment, Program, SETTLED_WITHIN};

use crate::http::client::HttpApi;

/// The directories of `target` in which `.ci/long clients` installs programs.
const INSTALLED: [&str; 5] = ["consul-programs", "nomad", "tofu", "traefik", "vault"];

/// Runs a program as an ordinary user, which `PostgreSQL` requires, and kills its children with it.
const ISOLATION: [&str; 7] = [
    "unshare",
    "--map-user=postgres",
    "--map-group=postgres",
    "--ipc",
    "--pid",
    "--mount-proc",
    "--kill-child",
];

/// A network namespace without a route to the outside, and a directory.
pub(super) struct Host {
    pub(super) name: &'static str,
    pub(super) ip: IpAddr,
    pub(super) directory: PathBuf,
    /// The address of the Consul API for its programs.
    pub(super) agent: SocketAddr,
    pub(super) token: String,
    namespace: Vec<String>,
    started: Cell<u32>,
}

/// Whether a program is installed. It may be given by its path.
pub(super) fn is_installed(program: &str) -> bool {
    env::split_paths(&search_path()).any(|directory| directory.join(program).is_file())
}

fn search_path() -> OsString {
    let installed = INSTALLED.map(|name| tree::root().join("target").join(name).join("bin"));
    let inherited = env::var_os("PATH").unwrap_or_default();
    env::join_paths(installed.into_iter().chain(env::split_paths(&inherited))).unwrap()
}

// === impl Host ===

impl Host {
    pub(super) fn new(
        name: &'static str,
        place: (&Network, u64),
        files: &Path,
        agent: SocketAddr,
        token: &str,
    ) -> Self {
        let (network, number) = place;
        let directory = files.join(name);
        fs::create_dir(&directory).unwrap();
        Self {
            name,
            ip: network.addresses(number).client.ip(),
            directory,
            agent,
            token: token.to_owned(),
            namespace: network.environment(number).wrapper,
            started: Cell::new(0),
        }
    }

    /// A client of the server at this port.
    pub(super) fn api(&self, port: u16) -> HttpApi {
        HttpApi::at((self.ip, port).into())
    }

    /// Starts a program in the directory of the host, with further variables of the form `NAME=VALUE`.
    pub(super) fn start(&self, program: &str, arguments: &[&str], variables: &[String]) -> Program {
        let directory = self.directory.display();
        let mut wrapper = self.namespace.clone();
        wrapper.extend(ISOLATION.map(str::to_owned));
        wrapper.extend([
            format!("--wd={directory}"),
            "env".to_owned(),
            "--ignore-environment".to_owned(),
            format!("PATH={}", search_path().display()),
            format!("HOME={directory}"),
            format!("TMPDIR={directory}"),
            "CHECKPOINT_DISABLE=1".to_owned(),
            format!("CONSUL_HTTP_ADDR={}", self.agent),
            format!("CONSUL_HTTP_TOKEN={}", self.token),
        ]);
        wrapper.extend_from_slice(variables);
        let environment = ProcessEnvironment {
            wrapper,
            binary: Some(program.into()),
            variables: Vec::new(),
        };
        let number = self.started.replace(self.started.get() + 1);
        let name = format!("{}-{number}-{}", self.name, program.rsplit('/').next().unwrap());
        Program::start(&environment, &self.directory, &name, arguments)
    }

    /// Runs a program that must succeed, and returns its output.
    pub(super) async fn run(&self, program: &str, arguments: &[&str]) -> String {
        let mut program = self.start(program, arguments, &[]);
        let status = program.process.wait_for_exit(SETTLED_WITHIN).await;
        assert!(status.success(), "{} {arguments:?}: {status}", program.name);
        program.process.output()
    }
}
