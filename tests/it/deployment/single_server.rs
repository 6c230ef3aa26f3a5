//! One server, for tests of start-up errors and of a single node.

use std::{fs, path::PathBuf};

use quorate_tests::{Finished, Loopback, MemberAddresses, Process, READY_WITHIN, ensure, eventually, run};
use tempfile::TempDir;

/// A data directory and addresses for one server.
pub(crate) struct SingleServer {
    pub(crate) files: TempDir,
    loopback: Loopback,
}

// === impl SingleServer ===

impl SingleServer {
    pub(crate) fn new() -> Self {
        Self {
            files: TempDir::with_prefix("quorate-test-").expect("a temporary directory can be made"),
            loopback: Loopback::claim(),
        }
    }

    pub(crate) fn addresses(&self) -> MemberAddresses {
        MemberAddresses {
            client: self.loopback.port(7_300),
            peer: self.loopback.port(7_400),
        }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.files.path().join("data")
    }

    /// The command line of the server.
    pub(crate) fn server_arguments(&self, flags: &[&str]) -> Vec<String> {
        let mut arguments = vec!["server".to_owned(), format!("--data-dir={}", self.data().display())];
        arguments.extend(self.addresses().flags());
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        arguments
    }

    /// Starts a server that bootstraps a cluster, and waits until it responds.
    pub(crate) async fn start(&self) -> Process {
        self.start_with(&["--bootstrap"]).await
    }

    /// Starts a server with these flags, and waits until it responds.
    pub(crate) async fn start_with(&self, flags: &[&str]) -> Process {
        let process = Process::start(self.files.path(), "server", self.server_arguments(flags));
        let endpoints = format!("--endpoints={}", self.addresses().client);
        eventually(READY_WITHIN, "the server responds", async || {
            let finished = run(["services", &endpoints, "--timeout=1s"]).await;
            ensure(finished.code() == Some(0), format!("{finished:?}\n{}", process.log()))
        })
        .await;
        process
    }

    pub(crate) async fn check_config(&self, file: &str) -> Finished {
        let path = self.files.path().join("quorate.toml");
        fs::write(&path, file).expect("the directory can be written");
        run([
            "server",
            "--check-config",
            "--config",
            path.to_str().expect("the path is valid UTF-8"),
        ])
        .await
    }
}
