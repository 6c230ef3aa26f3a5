//! Comparisons: runs that need no installation, one of which is continued, and short runs with the installed
//! registries.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use quorate_tests::{Finished, binary_under_test, missing, skip};
use serde_json::Value;
use tempfile::TempDir;

use crate::run;

/// A file that only Debian's ZooKeeper package installs.
const ZOOKEEPER: &str = "/usr/share/java/zookeeper.jar";

async fn compare(directory: &TempDir, flags: &[&str]) -> Finished {
    compare_all("quorate,etcd", directory, flags).await
}

async fn compare_all(peers: &str, directory: &TempDir, flags: &[&str]) -> Finished {
    let data_dir = format!("--data-dir={}", directory.path().display());
    let peers = format!("--peers={peers}");
    let quorate = format!("--quorate={}", binary_under_test().display());
    let line = ["run", &peers, &quorate, "--seconds=1", "--json", &data_dir];
    run(&[&line, flags].concat()).await
}

/// Returns the stage and the registry of each row, and checks that its value is positive.
fn stages_and_peers(rows: &[Value]) -> Vec<(&str, &str)> {
    let names = rows.iter().map(|row| {
        assert!(row["value"].as_f64().is_some_and(|value| value > 0.0), "{row}");
        let name = |field: &str| row[field].as_str().expect("the field is a string");
        (name("stage"), name("peer"))
    });
    names.collect()
}

/// Also compares with ZooKeeper. It takes long to install and to start, so `.ci/long` leaves it out.
const ALL_PEERS: &str = "QUORATE_TEST_ALL_PEERS";

/// The registries to compare that are installed on this machine.
fn installed() -> Vec<&'static str> {
    let mut peers = vec!["quorate"];
    if is_installed("etcd") {
        peers.push("etcd");
    } else {
        skip("etcd is not installed");
    }
    // A Java virtual machine may be installed for something else.
    if is_wanted("ZooKeeper", || Path::new(ZOOKEEPER).exists()) {
        peers.push("zookeeper");
    }
    peers
}

/// Whether a registry that needs [`ALL_PEERS`] is enabled and installed.
fn is_wanted(name: &str, is_installed: impl Fn() -> bool) -> bool {
    if std::env::var_os(ALL_PEERS).is_none() {
        return false;
    }
    let is_installed = is_installed();
    if !is_installed {
        skip(&format!("{name} is not installed"));
    }
    is_installed
}

/// Whether a program that `deploy/bench/install` installs is present.
fn is_installed(program: &str) -> bool {
    let mut command = Command::new(program);
    command.args(["--version"]).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok()
}

fn figure(value: &Value) -> f64 {
    value.as_f64().expect("the figure is a number")
}

fn rows(finished: &Finished) -> Vec<Value> {
    assert_eq!(finished.code(), Some(0), "{finished:#?}");
    let compared: Value = serde_json::from_str(&finished.stdout).expect("the output is JSON");
    compared["rows"].as_array().expect("the output has rows").clone()
}

#[tokio::test]
async fn continued_run_keeps_its_results_and_measures_the_rest() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let first = rows(&compare(&directory, &["--stages=resolve-10", "--repeats=1"]).await);
    let [own, etcd] = &first[..] else {
        panic!("expected two rows: {first:?}");
    };
    assert_eq!((&own["peer"], &etcd["peer"]), (&"quorate".into(), &"etcd".into()));
    let ratio = own["value"].as_f64().unwrap_or_default() / etcd["value"].as_f64().unwrap_or_default();
    assert!(
        etcd["ratio"]
            .as_f64()
            .is_some_and(|reported| (reported - ratio).abs() < 0.01),
        "{first:?}"
    );

    let again = compare(&directory, &["--stages=resolve-10", "--repeats=1"]).await;
    assert_eq!(rows(&again), first);
    assert!(
        !again.stderr.contains("starting"),
        "a complete run must not start a registry: {}",
        again.stderr
    );

    let more = rows(&compare(&directory, &["--stages=resolve-10,failover", "--repeats=2"]).await);
    let runs: Vec<_> = more.iter().map(|row| (&row["stage"], &row["runs"])).collect();
    let two = Value::from(2);
    let (resolve, failover) = (Value::from("resolve-10"), Value::from("failover"));
    assert_eq!(
        runs,
        [(&resolve, &two), (&resolve, &two), (&failover, &two), (&failover, &two)]
    );
    let of_round = |round| figure(&more[0]["windows"][round]["value"]) / figure(&more[1]["windows"][round]["value"]);
    let [a, b] = [0, 1].map(of_round);
    for (end, expected) in [a.min(b), a.max(b)].into_iter().enumerate() {
        assert!(
            (figure(&more[1]["ratioRange"][end]) - expected).abs() < 0.01,
            "{more:?}"
        );
    }

    for other in ["--loaded=100", "--members=5"] {
        let other = compare(&directory, &["--stages=resolve-10", other]).await;
        assert_eq!(other.code(), Some(2), "{other:#?}");
        other.assert_stderr_line(&["3 members", "0 instances", "--data-dir"]);
    }
}

#[tokio::test]
async fn registries_report_all_stages_that_they_support() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let stages = ["reregister-64", "pick", "mixed"];
    let flag = format!("--stages={}", stages.join(","));
    // One registry at a time, because each takes a while to start. All use one journal.
    for peer in installed() {
        let rows = rows(&compare_all(peer, &directory, &[&flag, "--repeats=1"]).await);
        let supported = stages.iter().filter(|stage| peer == "quorate" || **stage != "pick");
        let expected: Vec<_> = supported.map(|stage| (*stage, peer)).collect();
        let of_peer: Vec<_> = stages_and_peers(&rows)
            .into_iter()
            .filter(|(_, name)| *name == peer)
            .collect();
        assert_eq!(of_peer, expected, "{rows:?}");
    }
}

#[tokio::test]
async fn consul_is_measured_in_the_stages_that_it_supports() {
    if !is_installed("consul") {
        return skip("Consul is not installed");
    }
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let stages = ["register-persistent-64", "resolve-linearizable-10", "watch-100"];
    let flag = format!("--stages=register-64,{}", stages.join(","));
    let rows = rows(&compare_all("consul", &directory, &[&flag, "--repeats=1"]).await);
    assert_eq!(stages_and_peers(&rows), stages.map(|stage| (stage, "consul")));
}

/// A stage fails if its puts change nothing, its gets find nothing, or its watchers receive nothing.
#[tokio::test]
async fn keys_are_measured_in_quorate_and_etcd() {
    let stages = ["put-1", "get", "get-linearizable", "watch-key-1000", "large-values"];
    let flag = format!("--stages={}", stages.join(","));
    for peer in installed().into_iter().filter(|peer| *peer != "zookeeper") {
        let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
        let rows = rows(&compare_all(peer, &directory, &[&flag, "--repeats=1"]).await);
        assert_eq!(stages_and_peers(&rows), stages.map(|stage| (stage, peer)));
        let large = &rows[4];
        assert!(large["details"]["puts"].as_f64() > Some(0.0), "{large}");
        assert!(large["details"]["max"].as_f64() >= large["value"].as_f64(), "{large}");
    }
}

/// A stage fails unless the followers have replaced the leader.
#[tokio::test]
async fn silent_leader_is_replaced_and_its_cluster_is_removed() {
    let stages = |peer| ["failover-stop", "failover-drop"].map(|stage| (stage, peer));
    for (stage, peer) in installed().into_iter().flat_map(stages) {
        let flag = format!("--stages={stage}");
        let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
        let rows = rows(&compare_all(peer, &directory, &[&flag, "--repeats=1"]).await);
        assert_eq!(stages_and_peers(&rows), [(stage, peer)]);
        let path = directory.path().display().to_string();
        let processes = procfs::process::all_processes().expect("the processes can be listed");
        let commands = processes.filter_map(|process| Some(process.ok()?.cmdline().ok()?.join(" ")));
        // The supervisor of Quorate has been killed, but not waited for.
        let left: Vec<_> = commands.filter(|line| line.contains(&path)).collect();
        assert!(left.is_empty(), "members are left: {left:?}");
    }
}

/// The first stage fails unless its firewall has dropped packets.
#[tokio::test]
async fn partial_failures_affect_packets_and_syncs() {
    if let Some(problem) = missing(&["nft", "strace"]) {
        return skip(&problem);
    }
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let rows = rows(&compare(&directory, &["--stages=partial-link,partial-slow-disks", "--repeats=1"]).await);
    let slow = rows.iter().find(|row| row["stage"] == "partial-slow-disks");
    assert!(slow.and_then(|row| row["value"].as_f64()) >= Some(1_000.0), "{rows:?}");
}

#[tokio::test]
#[ignore = "takes over a minute; run it with QUORATE_TEST_ALL_PEERS=1 after deploy/bench/install"]
async fn restart_and_catch_up_of_a_killed_member_are_measured() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    // One registry at a time, because each takes a while to start. All use one journal.
    for peer in installed() {
        for stage in ["restart", "catch-up"] {
            let flag = format!("--stages={stage}");
            let rows = rows(&compare_all(peer, &directory, &[&flag, "--repeats=1", "--loaded=200"]).await);
            assert!(stages_and_peers(&rows).contains(&(stage, peer)), "{rows:?}");
            assert!(rows.iter().all(|row| row["unit"] == "ms"), "{rows:?}");
        }
    }
}

#[tokio::test]
async fn clusters_have_the_requested_number_of_members() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    for (number, peer) in (1..).zip(installed()) {
        let flags = ["--stages=register-64", "--repeats=1", "--members=5"];
        let compared = compare_all(peer, &directory, &flags).await;
        assert_eq!(stages_and_peers(&rows(&compared)).len(), number, "{compared:#?}");
        let files = std::fs::read_dir(directory.path().join(peer)).expect("the registry has a directory");
        let files = files.filter_map(|file| Some(file.ok()?.path()));
        let logs = files
            .filter(|file| file.extension().is_some_and(|end| end == "log"))
            .count();
        assert_eq!(logs, 5, "{peer}");
    }
}

/// Runs a stage once with the smallest fleet, and returns its details.
async fn details_of(peer: &str, directory: &TempDir, flags: &[&str]) -> Value {
    let flags = [flags, &["--repeats=1", "--clients=100"]].concat();
    rows(&compare_all(peer, directory, &flags).await)[0]["details"].take()
}

/// The stage fails if a write needs no token, or unless all watchers have all instances after each phase.
#[tokio::test]
async fn fleet_becomes_current_after_a_deployment_a_hanging_leader_and_a_restart() {
    for peer in installed().into_iter().filter(|peer| *peer != "zookeeper") {
        let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
        let details = details_of(peer, &directory, &["--stages=fleet", "--members=5"]).await;
        assert_eq!(details["deployment-changes"], 2.0, "{peer}: {details}");
        assert_eq!(details["deployment-lapses"], 0.0, "{peer}: {details}");
        for name in [
            "idle-cpu",
            "start-cpu",
            "steady-memory",
            "hang-retries",
            "restart-current",
            "restart-retries",
        ] {
            assert!(figure(&details[name]) > 0.0, "{peer}, {name}: {details}");
        }
        // A client that still pauses after a timeout of the earlier phase has no connection to lose in the restart.
        let retries = figure(&details["hang-retries"]) + figure(&details["restart-retries"]);
        assert!(retries >= 100.0, "{peer}: {details}");
    }
}

#[tokio::test]
async fn leader_is_measured_while_a_learner_serves_the_fleet() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let details = details_of("quorate", &directory, &["--stages=learners-1"]).await;
    assert_eq!(details["deployment-changes"], 2.0, "{details}");
    let leader = figure(&details["start-leader-cpu"]);
    assert!(0.0 < leader && leader < figure(&details["start-cpu"]), "{details}");
}

#[tokio::test]
async fn churn_reports_each_quarter_and_is_not_continued_with_another_size() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let details = details_of("quorate", &directory, &["--stages=churn"]).await;
    for name in ["memory", "disk", "puts"] {
        assert!(
            (1..=4).all(|quarter| figure(&details[format!("{name}-{quarter}")]) > 0.0),
            "{details}"
        );
    }
    for (flag, reason) in [
        ("--clients=200", "for 100 clients"),
        ("--clients=150", "multiple of 100"),
        ("--loaded=1", "do not support --loaded"),
    ] {
        let refused = compare(&directory, &["--stages=churn", flag]).await;
        assert_eq!(refused.code(), Some(2), "{refused:#?}");
        refused.assert_stderr_line(&[reason]);
    }
}

#[tokio::test]
async fn directory_with_other_files_is_rejected_and_left_alone() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let existing = directory.path().join("quorate");
    std::fs::create_dir(&existing).expect("the directory is writable");
    let refused = compare(&directory, &["--stages=resolve-10"]).await;
    assert_eq!(refused.code(), Some(2), "{refused:#?}");
    refused.assert_stderr_line(&["the directory is not empty", "--data-dir"]);
    assert!(existing.exists());
}

#[tokio::test]
async fn unknown_stage_is_rejected_with_the_list_of_stages() {
    let directory = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
    let refused = compare(&directory, &["--stages=everything"]).await;
    assert_eq!(refused.code(), Some(2), "{refused:#?}");
    refused.assert_stderr_line(&["register-64", "watch-1000", "failover"]);
}
