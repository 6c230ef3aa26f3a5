//! The Python client in `clients/python`.

use std::{process::Stdio, time::Duration};

use quorate_client::model::Filter;
use quorate_tests::{Cluster, READY_WITHIN, binary_under_test, ensure, eventually, service, skip};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, Command},
    time::{sleep, timeout},
};

use quorate_tests::tree;

const DIRECTORY: &str = "clients/python";

/// The TTL of registrations without another one.
const TTL: Duration = Duration::from_secs(15);

/// The longest duration of the client's own tests, on a busy machine.
const TESTS_MAX: Duration = Duration::from_secs(300);

/// Lets a program wait after each line that it prints, until it can read one.
const WAIT_AFTER_PRINT: &str = "
import sys
def print(*words):
    sys.stdout.write(' '.join(map(str, words)) + '\\n')
    sys.stdout.flush()
    sys.stdin.readline()
";

/// Starts Python in the directory of the client. Returns `None` and reports a skipped test if it is not installed.
pub(crate) fn python(arguments: &[&str], environment: &[(&str, String)]) -> Option<Child> {
    let started = Command::new("python3")
        .args(arguments)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .current_dir(tree::root().join(DIRECTORY))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    if started.is_err() {
        skip("python3 is not installed");
    }
    started.ok()
}

#[tokio::test]
#[ignore = "long: clients"]
async fn program_of_the_readme_stays_registered_when_its_member_is_killed() {
    let readme = tree::file("clients/python/README.md").text;
    let program = readme
        .split("```")
        .nth(1)
        .and_then(|block| block.strip_prefix("python\n"));
    let program = program.expect("the README begins with a program");
    let cluster = Cluster::start(3).await;
    let members = cluster
        .members()
        .iter()
        .map(|member| member.addresses().client.to_string());
    let endpoints = members.collect::<Vec<_>>().join(",");
    let arguments = ["-c", &[WAIT_AFTER_PRINT, program].concat()];
    let Some(mut process) = python(&arguments, &[("QUORATE_ENDPOINTS", endpoints)]) else {
        return;
    };
    let output = process.stdout.take().expect("the output is a pipe");
    let line = timeout(READY_WITHIN, BufReader::new(output).lines().next_line()).await;
    let line = line
        .expect("the program finds the service")
        .expect("the output is text");
    assert!(line.is_some_and(|line| line.ends_with(" 10.0.0.5 8080")));

    // The client uses the members in their order.
    cluster.member(1).kill();
    sleep(TTL + TTL / 3).await;
    let assert_registered = async |expected: usize| {
        eventually(
            READY_WITHIN,
            &format!("{expected} instances are registered"),
            async || {
                let found = cluster.client().resolve(&service("web"), Filter::default()).await;
                let count = found.map_err(|error| error.to_string())?.value.instances.len();
                ensure(count == expected, format!("{count}"))
            },
        )
        .await;
    };
    assert_registered(1).await;

    let mut input = process.stdin.take().expect("the input is a pipe");
    input.write_all(b"\n").await.expect("the program runs");
    let ended = timeout(READY_WITHIN, process.wait()).await.expect("the program ends");
    assert!(ended.expect("the program is a child").success());
    assert_registered(0).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn tests_of_the_python_client_pass() {
    let binary = binary_under_test().display().to_string();
    let Some(process) = python(
        &["-m", "unittest", "discover", "-s", "tests"],
        &[("QUORATE_BINARY", binary)],
    ) else {
        return;
    };
    let finished = timeout(TESTS_MAX, process.wait_with_output()).await;
    let finished = finished.expect("the tests end").expect("Python is a child");
    assert!(finished.status.success(), "see the output above");
}

#[tokio::test]
#[ignore = "long: clients"]
async fn recipes_work_with_uvicorn_and_gunicorn() {
    let binary = binary_under_test().display().to_string();
    let Some(process) = python(
        &["-m", "unittest", "discover", "-s", "tests", "-p", "recipes.py"],
        &[("QUORATE_BINARY", binary)],
    ) else {
        return;
    };
    let finished = timeout(TESTS_MAX, process.wait_with_output()).await;
    let finished = finished.expect("the tests end").expect("Python is a child");
    assert!(finished.status.success(), "see the output above");
}
