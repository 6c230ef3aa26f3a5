//! Programs that were written for Consul.

use std::{ffi::OsStr, process::Stdio};

use quorate_tests::{Cluster, READY_WITHIN, skip};
use tokio::{process::Command, time::timeout};

use super::{address, find_consul, start};
use quorate_tests::tree;

/// Debian's Python, which has the package for Consul.
const PYTHON: &str = "/usr/bin/python3";

/// Runs a program with the first member as its agent, and returns its output.
async fn run(cluster: &Cluster, program: impl AsRef<OsStr>, arguments: &str) -> String {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(tree::root());
    command
        .env_clear()
        .env("CONSUL_HTTP_ADDR", address(cluster, 1).to_string());
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(3 * READY_WITHIN, command.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
#[ignore = "long: clients"]
async fn python_program_registers_and_finds_a_service() {
    // Version 0.7 sends requests that Consul refuses as well.
    let import = "import consul; assert not consul.__version__.startswith('0.7')";
    let found = Command::new(PYTHON).args(["-c", import]).output().await;
    if !found.is_ok_and(|output| output.status.success()) {
        return skip("python3-consul2 is not installed");
    }
    let output = run(&start(1, "").await, PYTHON, "docs/examples/consul/client.py").await;
    assert_eq!(output, "web-1 10.0.0.5 8080\n".repeat(3));
}

#[tokio::test]
#[ignore = "long: clients"]
async fn command_line_of_consul_manages_services() {
    let Some(consul) = find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let cluster = start(1, "").await;
    for (arguments, expected) in [
        (
            "services register -name=web -address=10.0.0.5 -port=8080 -tag=blue",
            "Registered service: web",
        ),
        ("catalog services -tags", "blue"),
        ("catalog nodes -service=web", "dc1"),
        ("watch -type=service -service=web -passingonly=true", "10.0.0.5"),
        ("maint -enable -service=web -reason=upgrade", "enabled"),
        ("maint", "upgrade"),
        ("members", "alive"),
        ("info", "leader = true"),
        ("operator raft list-peers", "leader"),
        ("services deregister -id=web", "Deregistered service: web"),
    ] {
        let output = run(&cluster, &consul, arguments).await;
        assert!(output.contains(expected), "{arguments}: {output}");
    }
}
