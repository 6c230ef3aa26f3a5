//! `quorate run`. The commands are shell scripts, and the tests listen on their ports for them.

#[cfg(feature = "long")]
mod transparency;

use std::{net::TcpListener, os::unix::process::ExitStatusExt as _, process::Stdio};

use quorate_model::Filter;
use quorate_tests::{
    Cluster, Loopback, Process, SETTLED_WITHIN, binary_under_test, ensure, eventually, missing, service, skip,
};
use rustix::process::Signal;
use tokio::io::AsyncWriteExt as _;

use super::{instances, line, start, states, wait_for_end, wait_for_log, wait_for_states};

const PORT: u16 = 8_080;

/// Prints its process id, and then the signals that it receives.
const SERVER: &str =
    "trap 'echo reload' HUP; trap 'echo stop; exit 7' TERM; echo $$; sleep 600 & while :; do wait; done";

const ENABLED: &[&str] = &["web passing enabled"];
const DRAINING: &[&str] = &["web passing draining"];

/// Starts a wrapper, and returns it with the first line of its command.
async fn wrap(cluster: &Cluster, host: &Loopback, name: &str, flags: &str, script: &str) -> (Process, String) {
    let flags = format!(
        "run --service=web --port={PORT} --address={} {flags}",
        host.port(PORT).ip()
    );
    let wrapper = start(cluster, name, &flags, &["--", "sh", "-c", script]);
    let first = line(&wrapper, 0).await;
    (wrapper, first)
}

fn listen(host: &Loopback) -> TcpListener {
    TcpListener::bind(host.port(PORT)).unwrap()
}

#[tokio::test]
async fn stop_signal_reaches_the_command_after_watchers_have_seen_the_drain() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let flags = "--check-tcp --stop-delay=0 --wait-timeout=5m";
    let (mut wrapper, _) = wrap(&cluster, &host, "web", flags, SERVER).await;
    assert!(states(&cluster).await.unwrap().is_empty(), "the port is closed");
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    let id = instances(&cluster).await.unwrap()[0].key().id.to_string();
    assert!(id.ends_with("-8080"), "{id}");
    let client = cluster.client();
    let mut watcher = client
        .watch(&service("web"), Filter::default())
        .acknowledge_by_hand()
        .open();
    watcher.next().await.unwrap();
    watcher.acknowledge();

    wrapper.signal(Signal::HUP);
    assert_eq!(line(&wrapper, 1).await, "reload");
    assert_eq!(states(&cluster).await.unwrap(), ENABLED);
    wrapper.signal(Signal::TERM);
    wait_for_states(&cluster, DRAINING).await;
    wrapper.signal(Signal::HUP);
    assert_eq!(line(&wrapper, 2).await, "reload", "the command runs during the drain");
    watcher.close().await;
    assert_eq!(line(&wrapper, 3).await, "stop");
    assert_eq!(wrapper.wait_for_exit(SETTLED_WITHIN).await.code(), Some(7));
    assert_eq!(states(&cluster).await.unwrap(), [""; 0]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn command_that_goes_to_the_background_is_ended_with_a_message() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let (wrapper, daemon) = wrap(&cluster, &host, "web", "", "sleep 600 & echo $!").await;
    wait_for_log(&wrapper, "run it in the foreground").await;
    wait_for_end(&daemon).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn unconfirmed_drain_names_the_watcher() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let (mut wrapper, _) = wrap(&cluster, &host, "web", "--stop-delay=0 --wait-timeout=300ms", SERVER).await;
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    let client = cluster.client();
    let mut watcher = client
        .watch(&service("web"), Filter::default())
        .acknowledge_by_hand()
        .open();
    watcher.next().await.unwrap();
    watcher.acknowledge();
    wrapper.signal(Signal::TERM);
    wait_for_log(&wrapper, " at member 1: ").await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn second_signal_skips_the_delay_and_the_wrapper_ends_like_its_command() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let (mut wrapper, _) = wrap(&cluster, &host, "web", "--stop-delay=1h", "echo; exec sleep 600").await;
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    wrapper.signal(Signal::TERM);
    wait_for_states(&cluster, DRAINING).await;
    wrapper.signal(Signal::TERM);
    let status = wrapper.wait_for_exit(SETTLED_WITHIN).await;
    assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
    assert_eq!(states(&cluster).await.unwrap(), [""; 0]);
    for (script, code) in [("exit 0", 0), ("exit 42", 42), ("exec /nowhere", 127)] {
        let mut wrapper = start(
            &cluster,
            "code",
            "run --service=web --port=1",
            &["--", "sh", "-c", script],
        );
        assert_eq!(wrapper.wait_for_exit(SETTLED_WITHIN).await.code(), Some(code));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn crashed_command_is_deregistered_without_waiting_for_its_ttl() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let script = "sleep 600 & echo $$ $!; wait";
    let (mut wrapper, ids) = wrap(&cluster, &host, "web", "--ttl=1h --stop-delay=1h", script).await;
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    let (command, child) = ids.split_once(' ').unwrap();
    let command = rustix::process::Pid::from_raw(command.parse().unwrap()).unwrap();
    rustix::process::kill_process(command, Signal::KILL).unwrap();
    let status = wrapper.wait_for_exit(SETTLED_WITHIN).await;
    assert_eq!(status.signal(), Some(Signal::KILL.as_raw()));
    assert_eq!(states(&cluster).await.unwrap(), [""; 0]);
    wait_for_end(child).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn killed_wrapper_leaves_no_command_and_its_successor_is_enabled() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let stubborn = "trap '' TERM; setsid sleep 600 & echo $$ $!; wait";
    let (mut wrapper, ids) = wrap(&cluster, &host, "old", "--ttl=1h --stop-delay=1h", stubborn).await;
    let listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    wrapper.signal(Signal::TERM);
    wait_for_states(&cluster, DRAINING).await;
    wrapper.kill();
    for id in ids.split(' ') {
        wait_for_end(id).await;
    }
    drop(listener);
    let _successor = wrap(&cluster, &host, "new", "", SERVER).await;
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn command_runs_while_the_registry_is_down_or_the_id_is_taken() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let taken = "register web --id=one --address=10.0.0.1 --port=1 --owner=other";
    cluster.run_ok(&taken.split(' ').collect::<Vec<_>>()).await;
    cluster.member(1).kill();
    let (wrapper, _) = wrap(&cluster, &host, "web", "--id=one", SERVER).await;
    let _listener = listen(&host);
    wait_for_log(&wrapper, "cannot update the registry").await;
    cluster.member(1).start();
    wait_for_log(&wrapper, "ALREADY_EXISTS").await;
    wait_for_log(&wrapper, "choose another id, or have an operator remove").await;
    cluster.run_ok(&["deregister", "web", "--id=one"]).await;
    wait_for_states(&cluster, ENABLED).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn command_stops_although_the_registry_hangs() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let (mut wrapper, _) = wrap(&cluster, &host, "web", "--wait-timeout=5m --timeout=5m", SERVER).await;
    let _listener = listen(&host);
    wait_for_log(&wrapper, "registered default/web/").await;
    cluster.member(1).pause_and_wait().await;
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.wait_for_exit(SETTLED_WITHIN).await.code(), Some(7));
    assert!(wrapper.log().contains("cannot drain"), "{}", wrapper.log());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn port_of_an_earlier_process_does_not_count_as_ready() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let earlier = listen(&host);
    let (wrapper, _) = wrap(&cluster, &host, "web", "", SERVER).await;
    wait_for_log(&wrapper, "another process has listened").await;
    assert_eq!(states(&cluster).await.unwrap(), [""; 0]);
    drop(earlier);
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn command_has_the_terminal_and_gets_each_interrupt_once() {
    if let Some(problem) = missing(&["script"]) {
        return skip(&problem);
    }
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let script = "trap 'echo interrupted' INT; trap 'echo reloaded' HUP\n\
                  read a; read b </dev/tty; [ -t 0 ] && [ -t 1 ] && echo \"got $a $b from $WRAPPER.\"\n\
                  while [ -t 1 ]; do sleep 0.05; done";
    let command = format!(
        "export WRAPPER=$$; exec \"$BINARY\" run --service=web --port={PORT} --address={} --endpoints={} -- sh -c \"$SCRIPT\"",
        host.port(PORT).ip(),
        cluster.addresses(1).client,
    );
    let path = cluster.files().join("terminal");
    // A shell starts background jobs, such as these tests, with SIGINT ignored, and nohup ignores SIGHUP.
    let mut terminal = tokio::process::Command::new("env");
    terminal.args(["--default-signal=INT,HUP", "script"]);
    terminal.args(["-qfec", &command, "/dev/null"]).kill_on_drop(true);
    terminal
        .env("SHELL", "/bin/sh")
        .env("BINARY", binary_under_test())
        .env("SCRIPT", script);
    terminal
        .stdin(Stdio::piped())
        .stdout(std::fs::File::create(&path).unwrap());
    let mut terminal = terminal.spawn().unwrap();
    let mut keys = terminal.stdin.take().unwrap();
    let screen_with = async |text: &str, count: usize| {
        eventually(SETTLED_WITHIN, text, async || {
            let screen = std::fs::read_to_string(&path).unwrap();
            ensure(screen.matches(text).count() == count, screen.clone()).map(|()| screen)
        })
        .await
    };
    keys.write_all(b"one\ntwo\n").await.unwrap();
    let screen = screen_with("got one two from", 1).await;
    let wrapper = screen
        .split(" from ")
        .nth(1)
        .and_then(|it| it.split('.').next())
        .unwrap();
    let wrapper = rustix::process::Pid::from_raw(wrapper.parse().unwrap()).unwrap();
    let signal = |signal| rustix::process::kill_process(wrapper, signal).unwrap();
    keys.write_all(b"\x03").await.unwrap();
    screen_with("interrupted", 1).await;
    // The kernel merges equal signals that a process has not handled yet.
    signal(Signal::HUP);
    screen_with("reloaded", 1).await;
    // The terminal sends no signal to the command here, so the wrapper has to.
    signal(Signal::INT);
    screen_with("interrupted", 2).await;
    signal(Signal::HUP);
    assert_eq!(screen_with("reloaded", 2).await.matches("interrupted").count(), 2);
    signal(Signal::TERM);
    assert_eq!(terminal.wait().await.unwrap().code(), Some(143));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn stopping_command_is_drained_after_an_outage_and_after_an_enable() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let script = SERVER.replace("; exit 7", "");
    let (mut wrapper, _) = wrap(&cluster, &host, "web", "--ttl=10m --stop-delay=0", &script).await;
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    cluster.member(1).kill();
    wrapper.signal(Signal::TERM);
    assert_eq!(line(&wrapper, 1).await, "stop");
    cluster.member(1).start();
    wait_for_states(&cluster, DRAINING).await;
    cluster
        .run_ok(&["enable", &format!("--address={}", host.port(PORT).ip())])
        .await;
    wait_for_states(&cluster, DRAINING).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn instance_that_is_enabled_during_the_stop_delay_is_drained_again() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let (mut wrapper, _) = wrap(&cluster, &host, "web", "--stop-delay=10m", SERVER).await;
    let _listener = listen(&host);
    wait_for_states(&cluster, ENABLED).await;
    wrapper.signal(Signal::TERM);
    // The first change may precede the end of the propagation.
    for _ in 0..2 {
        wait_for_states(&cluster, DRAINING).await;
        let address = format!("--address={}", host.port(PORT).ip());
        cluster.run_ok(&["enable", &address]).await;
    }
    wait_for_states(&cluster, DRAINING).await;
    assert!(!wrapper.output().contains("stop"), "{}", wrapper.output());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn wrapper_ends_leftovers_and_exits_while_its_stderr_is_full() {
    let mut command = tokio::process::Command::new(binary_under_test());
    let endpoints = format!("--endpoints={}", Loopback::claim().port(1));
    command.args([
        "run",
        "--service=web",
        "--port=1",
        &endpoints,
        "--",
        "sh",
        "-c",
        "yes >&2 & exit 7",
    ]);
    let mut wrapper = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let status = tokio::time::timeout(SETTLED_WITHIN, wrapper.wait()).await.unwrap();
    assert_eq!(status.unwrap().code(), Some(7));
}
