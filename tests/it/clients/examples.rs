//! The example programs of the manual, in other languages.

use std::{process::Stdio, time::Duration};

use quorate_client::model::Filter;
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, service, skip};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{Child, Command},
    time::{sleep, timeout},
};

const SERVICE: &str = "hello";

/// The TTL of the registrations. Elections and slow machines leave enough time for renewals.
const TTL: Duration = Duration::from_secs(6);

/// Starts an example, with a follower as its first member. Returns `None` and reports a skipped test if the interpreter
/// is not installed.
async fn start(cluster: &Cluster, interpreter: &str, program: &str, arguments: &[&str]) -> Option<Child> {
    let leader = cluster.leader().await.number();
    let mut members: Vec<_> = cluster.members().iter().collect();
    members.sort_by_key(|member| member.number() == leader);
    let endpoints: Vec<String> = members
        .iter()
        .map(|member| member.addresses().client.to_string())
        .collect();
    let started = Command::new(interpreter)
        .arg(format!("{}/../docs/examples/{program}", env!("CARGO_MANIFEST_DIR")))
        .args(arguments)
        .env("QUORATE_ENDPOINTS", endpoints.join(","))
        .env("QUORATE_TTL_MS", TTL.as_millis().to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    if started.is_err() {
        skip(&format!("{interpreter} is not installed"));
    }
    started.ok()
}

async fn assert_found(cluster: &Cluster, count: usize) {
    eventually(READY_WITHIN, "the service has this many instances", async || {
        let found = cluster.client().resolve(&service(SERVICE), Filter::default()).await;
        let found = found.map(|found| found.value.instances.len());
        ensure(
            matches!(found, Ok(found) if found == count),
            format!("{found:?}, not {count}"),
        )
    })
    .await;
}

/// Checks that a service is registered exactly as long as it runs, even if the member that it uses ends.
async fn check_service(interpreter: &str, program: &str) {
    let cluster = Cluster::start(3).await;
    let Some(mut process) = start(&cluster, interpreter, program, &[SERVICE]).await else {
        return;
    };
    let output = process.stdout.take().expect("the output is a pipe");
    let line = timeout(READY_WITHIN, BufReader::new(output).lines().next_line()).await;
    let line = line.expect("the program registers").expect("the output is text");
    assert!(line.is_some_and(|line| line.starts_with("registered hello ")));
    assert_found(&cluster, 1).await;

    let leader = cluster.leader().await.number();
    let used = cluster.members().iter().find(|member| member.number() != leader);
    used.expect("there are followers").kill();
    sleep(TTL + TTL / 2).await;
    assert_found(&cluster, 1).await;

    let id = process.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    kill_process(id.expect("the program runs"), Signal::TERM).expect("the program runs");
    let ended = timeout(READY_WITHIN, process.wait()).await.expect("the program ends");
    assert_eq!(ended.expect("the program is a child").code(), Some(0));
    assert_found(&cluster, 0).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn python_service_is_registered_while_it_runs() {
    check_service("python3", "service.py").await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn node_service_is_registered_while_it_runs() {
    check_service("node", "service.mjs").await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn shell_service_is_registered_while_it_runs() {
    if Command::new("curl").arg("--version").output().await.is_err() {
        return skip("curl is not installed");
    }
    check_service("sh", "service.sh").await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn simple_calls_return_the_documented_responses() {
    let cluster = Cluster::start_with(3, "allow_invoke = true").await;
    for (program, calls) in [("simple_register.py", 4), ("simple_calls.py", 6)] {
        let Some(process) = start(&cluster, "python3", program, &[]).await else {
            return;
        };
        let finished = timeout(READY_WITHIN, process.wait_with_output()).await;
        let finished = finished.expect("the program ends").expect("the program is a child");
        let output = String::from_utf8_lossy(&finished.stdout);
        assert!(finished.status.success(), "{program}: {output}");
        assert_eq!(
            output.lines().filter(|line| line.starts_with("ok ")).count(),
            calls,
            "{output}"
        );
    }
}
