//! Invalid command lines, configurations and addresses are rejected with a one-line error that suggests the fix.

use std::{net::TcpListener, time::Duration};

use quorate_model::Consistency;
use quorate_tests::{
    Cluster, Loopback, Process, READY_WITHIN, ensure, eventually, id, parts, registration, run, run_with, service,
};
use rustix::process::Signal;

use crate::deployment::single_server::SingleServer;

#[tokio::test]
async fn invalid_command_line_exits_with_2_and_one_error_line() {
    let register = |rest: &[&str]| -> Vec<String> {
        let words = ["register", "s", "--id=i", "--address=10.0.0.1"].iter().chain(rest);
        words.map(ToString::to_string).collect()
    };
    let words = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
    let long = "x".repeat(129);
    for (arguments, expected) in [
        (words(&[]), vec!["--help"]),
        (words(&["no-such-verb"]), vec!["no-such-verb"]),
        (register(&[]), vec!["--port"]),
        (register(&["--port=0"]), vec!["--port", "1–65535"]),
        (register(&["--port=65536"]), vec!["--port", "1–65535"]),
        (register(&["--port=80", "--no-such-flag"]), vec!["--no-such-flag"]),
        (register(&["--port=80", "--meta=novalue"]), vec!["--meta", "KEY=VALUE"]),
        (
            words(&["register", "s", "--id=i", "--port=80", "--address=a..b"]),
            vec!["--address"],
        ),
        (words(&["resolve", ""]), vec!["SERVICE"]),
        (words(&["resolve", &long]), vec!["SERVICE", "128"]),
        (words(&["resolve", "ä ö"]), vec!["SERVICE"]),
        (words(&["services", "--timeout=5"]), vec!["--timeout", "5s"]),
        (
            words(&["services", "--endpoints=nowhere:x"]),
            vec!["--endpoints", "port"],
        ),
        (words(&["services", "--endpoints="]), vec!["--endpoints"]),
    ] {
        let finished = run(&arguments).await.exited_with(2);
        finished.assert_stderr_line(&expected);
        assert_eq!(finished.stderr.lines().count(), 1, "{finished:#?}");
        assert_eq!(finished.stdout, "");
    }
}

#[tokio::test]
async fn command_without_a_server_exits_with_4_and_names_the_endpoint() {
    let server = SingleServer::new();
    let address = server.addresses().client.to_string();
    let endpoints = format!("--endpoints={address}");
    let verbs: [&[&str]; 4] = [
        &["services"],
        &["status"],
        &["resolve", "s", "--consistency=stale"],
        &["register", "s", "--id=i", "--address=10.0.0.1", "--port=80"],
    ];
    for verb in verbs {
        let arguments = verb.iter().copied().chain([endpoints.as_str(), "--timeout=2s"]);
        let finished = run(arguments).await.exited_with(4);
        finished.assert_stderr_line(&[&address]);
        assert_eq!(finished.stderr.lines().count(), 1, "{finished:#?}");
    }
}

#[tokio::test]
async fn invalid_configuration_is_rejected_with_key_and_location() {
    let server = SingleServer::new();
    let good = format!("data_dir = {:?}\n", server.data().to_str().unwrap());
    server.check_config(&good).await.exited_with(0);
    assert!(
        !server.data().exists(),
        "--check-config must not create the data directory"
    );
    for (line, expected) in [
        (
            "listen_cleint = \"127.0.0.1:1\"",
            vec!["unknown key", "listen_cleint", "quorate.toml", "listen_client"],
        ),
        (
            "listen_client = \"127.0.0.1:65536\"",
            vec!["listen_client", "quorate.toml", "127.0.0.1:65536"],
        ),
        (
            "listen_client = \"nowhere\"",
            vec!["listen_client", "nowhere", "IP address"],
        ),
        ("listen_client = \"127.0.0.1:0\"", vec!["listen_client", "1–65535"]),
        (
            "listen_client = \"0.0.0.0:7300\"",
            vec!["listen_client", "--advertise-client"],
        ),
        ("listen_peer = \"127.0.0.1:7300\"", vec!["listen_peer", "listen_client"]),
        ("bootstrap = true\njoin = [\"127.0.0.1:1\"]", vec!["bootstrap", "join"]),
        ("heartbeat_ms = \"fast\"", vec!["heartbeat_ms", "number"]),
        ("heartbeat_ms = 400", vec!["election_timeout_min_ms"]),
        ("log_format = \"xml\"", vec!["log_format", "json"]),
        ("this is no TOML", vec!["quorate.toml:2", "TOML"]),
    ] {
        let finished = server.check_config(&format!("{good}{line}\n")).await.exited_with(2);
        finished.assert_stderr_line(&expected);
    }
    let missing = server.files.path().join("missing.toml");
    let finished = run(["server", "--check-config", "--config", missing.to_str().unwrap()])
        .await
        .exited_with(2);
    finished.assert_stderr_line(&["missing.toml"]);
    let finished = run_with(
        server.server_arguments(&["--check-config"]),
        &[("QUORATE_HEARTBEAT_MS", "x")],
    )
    .await
    .exited_with(2);
    finished.assert_stderr_line(&["QUORATE_HEARTBEAT_MS"]);
}

#[tokio::test]
async fn node_without_bootstrap_or_join_is_rejected() {
    let server = SingleServer::new();
    let finished = run(server.server_arguments(&[])).await.exited_with(1);
    finished.assert_stderr_line(&["--bootstrap", "--join"]);
}

#[tokio::test]
async fn listen_address_in_use_is_named_in_the_error() {
    for flag in ["--listen-client", "--listen-peer"] {
        let server = SingleServer::new();
        let addresses = server.addresses();
        let taken = if flag == "--listen-client" {
            addresses.client
        } else {
            addresses.peer
        };
        let holder = TcpListener::bind(taken).expect("the address is free");
        let finished = run(server.server_arguments(&["--bootstrap"])).await.exited_with(1);
        finished.assert_stderr_line(&[&taken.to_string(), flag, "in use"]);
        drop(holder);
        // The failed start leaves nothing that prevents the next one.
        server.start().await.kill();
    }
}

#[tokio::test]
async fn node_logs_an_unreachable_peer_and_stops_on_sigterm() {
    let server = SingleServer::new();
    let unreachable = Loopback::claim().port(7_400).to_string();
    let join = format!("--join={unreachable}");
    let mut process = Process::start(server.files.path(), "server", server.server_arguments(&[&join]));
    eventually(READY_WITHIN, "the log names the peer", async || {
        let log = process.log();
        ensure(log.contains(&unreachable) && log.contains("--join"), log)
    })
    .await;
    process.signal(Signal::TERM);
    assert_eq!(process.wait_for_exit(READY_WITHIN).await.code(), Some(0));
}

#[tokio::test]
async fn without_a_quorum_writes_fail_and_stale_reads_succeed() {
    let cluster = Cluster::start(3).await;
    cluster
        .client()
        .register(&service("s"), &id("i"), registration(parts(80)))
        .await
        .unwrap();
    cluster.converge(READY_WITHIN).await;
    cluster.member(1).kill();
    cluster.member(2).kill();
    let survivor = cluster.client_builder(2);
    let client = survivor.deadline(Duration::from_secs(3)).build().unwrap();
    eventually(READY_WITHIN, "the status names the silent members", async || {
        let silent = cluster.member(3).client().status().await.unwrap().value.silent_members;
        let silent: Vec<_> = silent.iter().map(|member| member.id).collect();
        let killed = [1, 2].map(|number| cluster.member(number).id());
        ensure(silent == killed, format!("{silent:?}"))
    })
    .await;
    client
        .register(&service("s"), &id("j"), registration(parts(80)))
        .await
        .expect_err("a write needs a quorum");
    client
        .with_consistency(Consistency::Linearizable)
        .list_services()
        .await
        .expect_err("a linearizable read needs a quorum");
    let stale = cluster
        .member(3)
        .client()
        .with_consistency(Consistency::Stale)
        .list_instances(&service("s"))
        .await
        .unwrap();
    assert_eq!(stale.value.instances.len(), 1);
    assert_eq!(stale.header.member_id, cluster.member(3).id());

    cluster.member(1).start();
    cluster.member(2).start();
    cluster.converge(READY_WITHIN).await;
}
