//! A server that only checks its configuration, or that cannot listen or reach its peers.

use std::net::TcpListener;

use quorate_tests::{Cluster, Loopback, Process, READY_WITHIN, ensure, eventually, run};
use rustix::process::Signal;

use crate::deployment::single_server::SingleServer;

#[tokio::test]
#[ignore = "long: processes"]
async fn check_config_creates_no_data_directory() {
    let server = SingleServer::new();
    let good = format!("data_dir = {:?}\n", server.data().to_str().unwrap());
    server.check_config(&good).await.exited_with(0);
    assert!(
        !server.data().exists(),
        "--check-config must not create the data directory"
    );
}

#[tokio::test]
#[ignore = "long: processes"]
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
#[ignore = "long: processes"]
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
#[ignore = "long: processes"]
async fn status_without_a_quorum_names_the_silent_members() {
    let cluster = Cluster::start(3).await;
    cluster.converge(READY_WITHIN).await;
    cluster.member(1).kill();
    cluster.member(2).kill();

    eventually(READY_WITHIN, "the status names the silent members", async || {
        let silent = cluster.member(3).client().status().await.unwrap().value.silent_members;
        let silent: Vec<_> = silent.iter().map(|member| member.id).collect();
        let killed = [1, 2].map(|number| cluster.member(number).id());
        ensure(silent == killed, format!("{silent:?}"))
    })
    .await;
}
