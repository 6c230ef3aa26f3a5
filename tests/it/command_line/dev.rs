//! `quorate dev` starts a cluster for the commands of the README, and can keep its data.

use std::{
    ffi::OsStr,
    fs,
    net::TcpListener,
    path::Path,
    sync::atomic::{AtomicU32, Ordering},
};

use quorate_client::Client;
use quorate_model::Consistency;
use quorate_tests::tree;
use quorate_tests::{Process, READY_WITHIN, ensure, eventually, id, parts, registration, run_with, service};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::http::client::HttpApi;

/// A `quorate dev` process with its own ports and its own directory for temporary files.
struct Dev {
    // Dropped in this order: the process before its files.
    process: Process,
    files: TempDir,
    base_port: u16,
}

// === impl Dev ===

impl Dev {
    /// Starts the process and waits until it prints `ready`.
    async fn start(flags: &[&str]) -> Self {
        let files = TempDir::with_prefix("quorate-test-").expect("a temporary directory can be made");
        let base_port = free_base_port();
        let dev = Self {
            process: launch(files.path(), base_port, flags),
            files,
            base_port,
        };
        dev.ready().await
    }

    async fn ready(mut self) -> Self {
        eventually(READY_WITHIN, "dev is ready", async || {
            let ended = self.process.exit_status();
            assert!(ended.is_none(), "dev has ended: {ended:?}\n{}", self.process.log());
            ensure(self.process.output().contains("ready"), self.process.log())
        })
        .await;
        assert_eq!(self.process.output(), "ready\n", "the output is exactly one line");
        self
    }

    fn client(&self) -> Client {
        let addresses = (1..=3).map(|number| {
            format!("127.0.0.1:{}", self.base_port + number)
                .parse()
                .expect("an address")
        });
        Client::builder()
            .endpoints(addresses)
            .build()
            .expect("a client with endpoints")
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn dev_runs_three_voters_and_the_commands_of_the_readme_succeed() {
    let dev = Dev::start(&[]).await;
    let status = dev.client().status().await.unwrap().value;
    assert!(status.ready);
    assert_eq!(status.members.iter().filter(|member| member.voter).count(), 3);
    for member in &status.members {
        let number = u16::try_from(member.id.get()).unwrap();
        assert_eq!(member.client_address.port().get(), dev.base_port + number);
        assert_eq!(member.peer_address.port().get(), dev.base_port + 100 + number);
        let eureka = HttpApi::at(([127, 0, 0, 1], dev.base_port + 1_460 + number).into());
        assert_eq!(eureka.get("/eureka/apps").await.status, 200);
    }
    let endpoints: Vec<String> = (1..=3)
        .map(|number| format!("127.0.0.1:{}", dev.base_port + number))
        .collect();
    let commands = readme_commands();
    assert!(commands.len() >= 5, "{commands:?}");
    for command in commands {
        let here = command.replace("127.0.0.1:730", &format!("127.0.0.1:{}", dev.base_port / 10));
        let words = words(&here);
        let finished = run_with(&words[1..], &[("QUORATE_ENDPOINTS", &endpoints.join(","))]).await;
        assert_eq!(finished.code(), Some(0), "{here}: {finished:#?}");
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn dev_cluster_with_a_data_directory_keeps_its_data_across_restarts() {
    let data = TempDir::with_prefix("quorate-test-").expect("a temporary directory can be made");
    let flag = format!("--data-dir={}", data.path().join("dev").display());
    let mut dev = Dev::start(&[&flag]).await;
    dev.client()
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await
        .unwrap();
    let before = dev.client().status().await.unwrap().header.cluster_id;
    dev.process.signal(Signal::TERM);
    assert_eq!(
        dev.process.wait_for_exit(READY_WITHIN).await.code(),
        Some(0),
        "{}",
        dev.process.log()
    );

    let Dev { files, base_port, .. } = dev;
    fs::remove_file(files.path().join("dev.out")).expect("the output of the first run");
    let process = launch(files.path(), base_port, &[&flag]);
    let dev = Dev {
        process,
        files,
        base_port,
    }
    .ready()
    .await;
    assert_eq!(dev.client().status().await.unwrap().header.cluster_id, before);
    let listed = dev
        .client()
        .with_consistency(Consistency::Linearizable)
        .list_instances(&service("s"))
        .await
        .unwrap();
    assert_eq!(listed.value.instances.len(), 1);
}

fn launch(files: &Path, base_port: u16, flags: &[&str]) -> Process {
    let temporary = files.join("tmp");
    fs::create_dir_all(&temporary).expect("a directory can be made");
    let base = format!("--base-port={base_port}");
    let arguments = ["dev", &base].into_iter().chain(flags.iter().copied());
    let environment: [(&str, &OsStr); 1] = [("TMPDIR", temporary.as_os_str())];
    Process::start_with(files, "dev", arguments, &environment)
}

/// A base port with six free ports above it, another one for each call. It is below the kernel's range for outgoing
/// connections. The distances are such that the ports of clusters do not overlap, with those for DNS.
fn free_base_port() -> u16 {
    const SLOTS: u32 = 70;
    static CALLS: AtomicU32 = AtomicU32::new(0);
    let slot = || (std::process::id() + CALLS.fetch_add(1, Ordering::Relaxed)) % SLOTS;
    let mut bases = (0..SLOTS).map(|_| 10_000 + 250 * u16::try_from(slot()).expect("all slots fit"));
    bases
        .find(|base| ports(*base).all(is_free))
        .expect("one of the port ranges is free")
}

fn ports(base: u16) -> impl Iterator<Item = u16> {
    (1..=3).flat_map(move |number| [base + number, base + 100 + number])
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

/// The lines of the README that run `quorate`.
fn readme_commands() -> Vec<String> {
    let readme = tree::file("README.md");
    let blocks = readme
        .text
        .split("```sh\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let lines = blocks.flat_map(str::lines).filter(|line| line.starts_with("quorate "));
    lines.map(ToOwned::to_owned).collect()
}

/// Splits a command into words, some of which are in single quotes.
fn words(command: &str) -> Vec<String> {
    let quoted = command.split('\'').enumerate();
    quoted
        .flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().map(ToOwned::to_owned).collect(),
            _ => vec![part.to_owned()],
        })
        .collect()
}
