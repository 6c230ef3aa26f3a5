//! `watch`: its output, how it resumes, and how it ends.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead as _, BufReader},
    path::PathBuf,
};

use quorate_tests::{
    Cluster, Process, ProcessEnvironment, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration,
    service,
};
use rustix::{
    fs::{CWD, Mode, mkfifoat},
    io::ioctl_fionread,
    process::Signal,
};
use serde_json::Value;
use tokio::task::spawn_blocking;

/// Registers an instance with `len` bytes of metadata.
async fn register(cluster: &Cluster, name: &str, instance: &str, len: usize) {
    let mut parts = parts(80);
    let value = "x".repeat(len).parse().expect("a value within the limits");
    let entry = ("note".parse().expect("a key"), value);
    parts.metadata = BTreeMap::from([entry]).try_into().expect("within the limits");
    let client = cluster.client();
    let registered = client
        .register(&service(name), &id(instance), registration(parts))
        .await;
    registered.expect("the registration succeeds");
}

fn arguments(cluster: &Cluster, line: &str) -> Vec<String> {
    let endpoints = format!("--endpoints={}", cluster.member(1).addresses().client);
    line.split_whitespace().map(str::to_owned).chain([endpoints]).collect()
}

/// Starts the command with a pipe as its standard output, and returns the reading end.
async fn start_with_pipe(cluster: &Cluster, line: &str) -> (Process, File) {
    let pipe: PathBuf = cluster.files().join("pipe");
    mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).expect("the directory supports named pipes");
    let redirect = [
        "sh",
        "-c",
        "exec \"$@\" >\"$0\"",
        pipe.to_str().expect("the path is valid UTF-8"),
    ];
    let environment = ProcessEnvironment {
        wrapper: redirect.map(str::to_owned).to_vec(),
        ..ProcessEnvironment::default()
    };
    let command = Process::start_in(&environment, cluster.files(), "watch", arguments(cluster, line));
    // Opening blocks until the other end is open.
    let opened = spawn_blocking(|| File::open(pipe).expect("the pipe exists")).await;
    (command, opened.expect("the task does not panic"))
}

#[tokio::test]
async fn watch_of_a_namespace_resumes_after_a_revision() {
    let cluster = Cluster::start(1).await;
    register(&cluster, "web", "a", 1).await;
    let line = "watch --count=1 -ojson";
    let mut command = Process::start(cluster.files(), "watch", arguments(&cluster, line));
    eventually(READY_WITHIN, "the initial state is printed", async || {
        ensure(command.output().lines().count() == 1, command.log())
    })
    .await;
    register(&cluster, "shop", "b", 1).await;
    assert!(
        command.wait_for_exit(SETTLED_WITHIN).await.success(),
        "{}",
        command.log()
    );
    let output = command.output();
    let printed: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(printed[0]["reset"]["instances"][0]["service"], "web");
    assert_eq!(printed[1]["batch"]["events"][0]["put"]["service"], "shop");

    let state = &printed[0]["reset"];
    let from = format!("--from={}:{}", state["epoch"], state["revision"]);
    let again = cluster.run_ok(&["watch", "--count=1", "-ojson", &from]).await;
    assert_eq!(
        Some(again.trim_end()),
        output.lines().nth(1),
        "a resumed watch starts after the given revision"
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn watch_exits_when_its_reader_closes_the_pipe() {
    let cluster = Cluster::start(1).await;
    register(&cluster, "web", "a", 1).await;
    let (mut command, pipe) = start_with_pipe(&cluster, "watch web").await;
    let first = spawn_blocking(|| BufReader::new(pipe).lines().next().unwrap().unwrap()).await;
    assert!(first.unwrap().contains("1 instance"));
    assert!(
        command.wait_for_exit(SETTLED_WITHIN).await.success(),
        "{}",
        command.log()
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn watch_stops_on_sigterm_while_its_reader_hangs() {
    let cluster = Cluster::start(1).await;
    // More than a pipe buffers.
    for number in 0..16 {
        register(&cluster, "web", &number.to_string(), 8_000).await;
    }
    let (mut command, pipe) = start_with_pipe(&cluster, "watch web -ojson").await;
    eventually(READY_WITHIN, "the first bytes are printed", async || {
        ensure(ioctl_fionread(&pipe).unwrap() > 0, command.log())
    })
    .await;
    command.signal(Signal::TERM);
    assert!(
        command.wait_for_exit(SETTLED_WITHIN).await.success(),
        "{}",
        command.log()
    );
}
