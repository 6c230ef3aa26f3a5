//! A command behaves under `run` and `lock run` as it does without them.

use quorate_tests::{Cluster, Process, ProcessEnvironment, SETTLED_WITHIN, run_program, skip};
use rustix::process::Signal;

use crate::agent::{line, set_mode, wait_for_end, write};

const WRAPPERS: [(&str, &str); 2] = [("run", "run --service=web --port=1"), ("lock", "lock run job --ttl=5s")];

/// Prints its process id. After SIGTERM, it needs more than the second of a forced end, and then waits for a file.
const SLOW_SERVER: &str = r#"
    trap 'sleep 1.5; echo stopping; until [ -e "$1" ]; do sleep 0.05; done; echo stopped; exit' TERM
    echo $$
    while :; do sleep 0.05; done
"#;

/// Prints the number of stop signals that it has received until the end of its cleanup, which takes `$1` seconds.
const COUNTING_SERVER: &str = r#"#!/usr/bin/perl
    $| = 1;
    $SIG{$_} = sub { $count++ } for qw(TERM INT QUIT);
    print "ready\n";
    sleep 1 until $count;
    sleep shift;
    print "$count\n";
"#;

/// Shell, stop signal and script. `$0` is [`COUNTING_SERVER`].
const SCRIPTS: [(&str, Signal, &str); 16] = [
    ("bash", Signal::TERM, "set -m; trap 'kill $!; wait' TERM; $0 1 & wait"),
    ("sh", Signal::TERM, "setsid $0 1; true"),
    ("bash", Signal::INT, "$0 1; true"),
    ("sh", Signal::INT, "$0 1; true"),
    ("bash", Signal::QUIT, "$0 1; true"),
    ("bash", Signal::QUIT, "$0 1 & wait"),
    ("bash", Signal::TERM, "trap : EXIT; $0 1; true"),
    ("bash", Signal::TERM, "$0 2 | cat"),
    ("bash", Signal::TERM, "trap 'kill $!' TERM; $0 1 & wait"),
    ("bash", Signal::TERM, "trap 'kill $!; wait' TERM; $0 7 & wait"),
    ("sh", Signal::TERM, "trap 'kill $!; wait' TERM; $0 7 & wait"),
    ("sh", Signal::TERM, "trap exit TERM; $0 1 & wait"),
    ("bash", Signal::TERM, "$0 1 < <(sleep 600); true"),
    (
        "bash",
        Signal::TERM,
        "coproc cat; $0 1 <&${COPROC[0]} 2>&${COPROC[1]}; true",
    ),
    ("sh", Signal::TERM, "trap '' TERM; sleep 600 & exec $0 1"),
    (
        "sh",
        Signal::QUIT,
        "perl -e '$SIG{QUIT} = sub {}; sleep while 1' & exec $0 1",
    ),
];

/// Starts one of [`WRAPPERS`] through a `launcher`.
fn launch(cluster: &Cluster, launcher: &[&str], (name, words): (&str, &str), command: &[&str]) -> Process {
    let environment = ProcessEnvironment {
        wrapper: launcher.iter().map(ToString::to_string).collect(),
        ..ProcessEnvironment::default()
    };
    let words = format!("{words} --endpoints={} --", cluster.addresses(1).client);
    let arguments = words.split(' ').chain(command.iter().copied());
    Process::start_in(&environment, cluster.files(), name, arguments)
}

/// Starts [`SLOW_SERVER`] in a pipeline behind two scripts, and begins its stop. It waits for the file `gate`.
async fn stopping_server(cluster: &Cluster, wrapper: (&str, &str)) -> Process {
    let gate = cluster.files().join("gate");
    let (outer, inner) = (r#"sh -c "$@" | cat; true"#, r#"trap : TERM; sh -c "$@"; true"#);
    let command = [
        "sh",
        "-c",
        outer,
        "outer",
        inner,
        "inner",
        SLOW_SERVER,
        "server",
        gate.to_str().unwrap(),
    ];
    let mut process = launch(cluster, &[], wrapper, &command);
    line(&process, 0).await;
    process.signal(Signal::TERM);
    assert_eq!(line(&process, 1).await, "stopping");
    process
}

#[tokio::test]
#[ignore = "long: processes"]
async fn script_without_interpreter_line_runs_and_gets_all_signals() {
    let cluster = Cluster::start(1).await;
    let signals = "ALRM ABRT WINCH URG CONT TSTP TTIN 30 37 64";
    let script = r#"for s in $1; do trap "echo $s" $s; done; kill -HUP $$; echo ready; while :; do sleep 0.02; done"#;
    write(cluster.files(), "job", script);
    set_mode(&cluster.files().join("job"), 0o755);
    let path = format!("PATH={}:/usr/bin:/bin", cluster.files().display());
    let launcher = ["setsid", "env", "--default-signal", "--ignore-signal=HUP", &path];
    for wrapper in WRAPPERS {
        let process = launch(&cluster, &launcher, wrapper, &["job", signals]);
        assert_eq!(line(&process, 0).await, "ready");
        for (index, signal) in signals.split(' ').enumerate() {
            let kill = format!("kill -{signal} {}", process.id());
            run_program("sh", &["-c", &kill]).await.exited_with(0);
            assert_eq!(line(&process, index + 1).await, signal);
        }
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn server_behind_scripts_completes_its_stop_and_keeps_the_lock() {
    let cluster = Cluster::start(1).await;
    let stopping = WRAPPERS.map(|wrapper| stopping_server(&cluster, wrapper));
    let processes = futures::future::join_all(stopping).await;
    assert!(cluster.run_ok(&["lock", "list"]).await.contains("job"));
    write(cluster.files(), "gate", "");
    for mut process in processes {
        process.wait_for_exit(SETTLED_WITHIN).await;
        assert_eq!(line(&process, 2).await, "stopped");
    }
    assert!(!cluster.run_ok(&["lock", "list"]).await.contains("job"));
}

#[tokio::test]
#[ignore = "long: clients"]
async fn killed_wrapper_and_lost_lock_end_a_graceful_stop() {
    let cluster = Cluster::start(1).await;
    let mut wrapper = stopping_server(&cluster, WRAPPERS[0]).await;
    wrapper.kill();
    wait_for_end(&line(&wrapper, 0).await).await;
    let mut holder = stopping_server(&cluster, WRAPPERS[1]).await;
    cluster.run_ok(&["lock", "break", "job"]).await;
    assert_eq!(holder.wait_for_exit(SETTLED_WITHIN).await.code(), Some(6));
    wait_for_end(&line(&holder, 0).await).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn first_process_of_a_container_stops_gracefully_and_needs_proc_only_for_a_lock() {
    if run_program("unshare", &["-pf", "--mount-proc", "true"]).await.code() != Some(0) {
        return skip("PID namespaces are not available");
    }
    let cluster = Cluster::start(1).await;
    let server = "trap 'sleep 1.5; echo stopped; exit' TERM; kill 1; while :; do sleep 0.05; done";
    let mounts = ["mount -t proc proc /proc", "true", "mount -t tmpfs none /proc"];
    for (index, mount) in mounts.into_iter().enumerate() {
        let setup = format!(r#"{mount} && exec "$@""#);
        let launcher = ["unshare", "-pm", "--kill-child", "sh", "-c", &setup, "setup"];
        for wrapper in WRAPPERS {
            let mut process = launch(
                &cluster,
                &launcher,
                wrapper,
                &["sh", "-c", r#"sh -c "$0"; true"#, server],
            );
            let status = process.wait_for_exit(SETTLED_WITHIN).await;
            if wrapper.0 == "lock" && mount.contains("tmpfs") {
                assert_eq!(status.code(), Some(127));
                assert!(process.log().contains("mount /proc"), "{}", process.log());
                continue;
            }
            assert_eq!(status.code(), Some(143), "{mount}: {}", process.log());
            assert_eq!(line(&process, index).await, "stopped");
        }
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn server_behind_a_script_gets_one_stop_signal_and_the_wrapper_exits() {
    let cluster = &Cluster::start(1).await;
    write(cluster.files(), "counting", COUNTING_SERVER);
    let server = cluster.files().join("counting");
    set_mode(&server, 0o755);
    let server = server.to_str().unwrap();
    let cases = SCRIPTS.into_iter().enumerate();
    let stops = cases.map(|(index, (shell, signal, script))| async move {
        let (name, words) = (format!("script-{index}"), format!("lock run job-{index}"));
        let (launcher, command) = (["setsid", "env", "--default-signal"], [shell, "-c", script, server]);
        let mut process = launch(cluster, &launcher, (name.as_str(), words.as_str()), &command);
        assert_eq!(line(&process, 0).await, "ready");
        process.signal(signal);
        assert_eq!(line(&process, 1).await, "1", "{shell}: {script}");
        process.wait_for_exit(SETTLED_WITHIN).await;
    });
    futures::future::join_all(stops).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn second_stop_signal_ends_the_processes_that_outlive_the_command() {
    let cluster = Cluster::start(1).await;
    for wrapper in WRAPPERS {
        let mut process = stopping_server(&cluster, wrapper).await;
        process.signal(Signal::TERM);
        process.wait_for_exit(SETTLED_WITHIN).await;
        wait_for_end(&line(&process, 0).await).await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn trap_protects_the_current_step_of_a_script_from_the_first_signal_only() {
    let cluster = Cluster::start(1).await;
    let script = "trap : TERM; sh -c 'echo; exec sleep 3'; echo $?; sh -c 'echo; exec sleep 600'; echo $?";
    let mut process = launch(&cluster, &[], WRAPPERS[1], &["sh", "-c", script]);
    for (started, status) in [(0, "0"), (2, "143")] {
        line(&process, started).await;
        process.signal(Signal::TERM);
        assert_eq!(line(&process, started + 1).await, status);
    }
}
