//! `quorate lock` with real processes: the life of the command, and fencing while holders are paused.

use std::{
    cell::{Cell, RefCell},
    ffi::OsStr,
    fs,
    path::Path,
};

use futures::future::join_all;
use quorate_tests::{
    Cluster, Finished, Process, READY_WITHIN, SETTLED_WITHIN, binary_under_test, ensure, eventually, report_figure,
    run_program, run_with,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::sync::Mutex;

/// Starts a child that has left the session and ignores SIGTERM, prints its process id, and waits.
const STUBBORN: &str = r#"(setsid sh -c 'trap "" TERM; echo $$; exec sleep 600' &); sleep 600; true"#;

/// Increases the counter, and appends the token to its value. With `GATE`, it hangs between its read and its write
/// until that file exists, and writes the process id of its supervisor to `GATE.pid`. It prints the token, and then the
/// exit code of the write.
const INCREMENT: &str = r#"
    value=$("$BINARY" key get counter) || exit
    set -- $value
    count=$(($1 + 1))
    shift
    [ -z "$GATE" ] || echo $PPID >"$GATE.pid"
    echo "$QUORATE_LOCK_TOKEN"
    while [ -n "$GATE" ] && [ ! -e "$GATE" ]; do sleep 0.05; done
    "$BINARY" key put counter "$count $* $QUORATE_LOCK_TOKEN" --timeout 30s \
        --lock "$QUORATE_LOCK_KEY" --token "$QUORATE_LOCK_TOKEN" >/dev/null
    echo $?
"#;

/// The exit code of `lock run` after the loss of its lock.
const LOST: i32 = 6;

/// Runs shell scripts under the lock `job`.
struct Runner<'a> {
    cluster: &'a Cluster,
    endpoints: String,
    /// Keeps new competitors away while `start` waits for the lock. Waiters have no order, so it could starve.
    starting: Mutex<()>,
}

impl<'a> Runner<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let addresses = cluster.present().map(|member| member.addresses().client.to_string());
        let endpoints = addresses.collect::<Vec<_>>().join(",");
        Self {
            cluster,
            endpoints,
            starting: Mutex::new(()),
        }
    }

    fn variables(&self) -> [(&str, &str); 2] {
        let binary = binary_under_test().to_str().expect("the path is valid UTF-8");
        [("QUORATE_ENDPOINTS", &self.endpoints), ("BINARY", binary)]
    }

    async fn run(&self, flags: &str, script: &str) -> Finished {
        drop(self.starting.lock().await);
        let words = ["lock", "run", "job"].into_iter().chain(flags.split(' '));
        run_with(words.chain(["--", "sh", "-c", script]), &self.variables()).await
    }

    /// Starts a script, and waits for the first line that it prints. `GATE` is the path of the file `name`.
    async fn start(&self, name: &str, flag: &str, script: &str) -> (Process, String) {
        let _starting = self.starting.lock().await;
        let gate = self.cluster.files().join(name);
        let mut variables = self.variables().map(|(name, value)| (name, OsStr::new(value))).to_vec();
        variables.push(("GATE", gate.as_os_str()));
        let arguments = ["lock", "run", "job", flag, "--", "sh", "-c", script];
        let process = Process::start_with(self.cluster.files(), name, arguments, &variables);
        let first = line(&process, 0).await;
        (process, first)
    }

    async fn locks(&self) -> Vec<Value> {
        let listed = self.cluster.run_ok(&["lock", "list", "-ojson"]).await;
        let listed: Value = serde_json::from_str(&listed).expect("the output is JSON");
        listed["entries"].as_array().expect("a list").clone()
    }
}

/// Waits for a line of the output.
async fn line(process: &Process, index: usize) -> String {
    eventually(SETTLED_WITHIN, "the command prints a line", async || {
        let output = process.output();
        let line = output
            .split_inclusive('\n')
            .nth(index)
            .and_then(|line| line.strip_suffix('\n'));
        line.map(str::to_owned).ok_or_else(|| process.log())
    })
    .await
}

async fn assert_exit(process: &mut Process, code: i32) {
    let status = process.wait_for_exit(SETTLED_WITHIN).await;
    assert_eq!(status.code(), Some(code), "{}", process.log());
}

fn exists(process_id: &str) -> bool {
    Path::new("/proc").join(process_id).exists()
}

#[tokio::test]
async fn exit_code_of_the_command_is_returned_and_the_lock_released() {
    let cluster = Cluster::start(1).await;
    let runner = Runner::new(&cluster);
    let script = r#""$BINARY" key put "$QUORATE_LOCK_KEY" mine --token "$QUORATE_LOCK_TOKEN" && exit 42"#;
    assert_eq!(runner.run("--no-wait", script).await.exited_with(42).stderr, "");
    runner.run("--no-wait", "kill -KILL $$").await.exited_with(137);
    let missing = run_with(
        ["lock", "run", "job", "--no-wait", "--", "/nowhere"],
        &runner.variables(),
    )
    .await;
    missing.exited_with(127).assert_stderr_line(&["/nowhere"]);
    assert_eq!(runner.locks().await.len(), 0);
    cluster.run(&["lock", "break", "job"]).await.exited_with(3);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lock_of_consul_with_the_same_name_causes_a_warning() {
    let cluster = Cluster::start(1).await;
    let runner = Runner::new(&cluster);
    cluster.run_ok(&["key", "put", "job/.lockinfo", "x"]).await;
    assert_eq!(runner.run("--no-wait", "true").await.exited_with(0).stderr, "");
    cluster.run_ok(&["key", "put", "job/.lock", "x"]).await;
    let warned = runner.run("--no-wait", "exit 42").await.exited_with(42).stderr;
    let expected = r#"warning: the key "job/.lock" of `consul lock` exists"#;
    assert!(warned.contains(expected), "{warned}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn held_lock_keeps_others_out_and_signals_reach_the_command() {
    let cluster = Cluster::start(1).await;
    let runner = Runner::new(&cluster);
    let script = "trap 'echo reload' USR1; trap 'exit 9' TERM; sleep 600 & echo $!; while true; do wait; done";
    let (mut holder, child) = runner.start("holder", "--value=me", script).await;
    assert_eq!(cluster.run_ok(&["key", "get", "job"]).await, "me");
    let lease = runner.locks().await[0]["holder"]["leaseId"].to_string();
    let shown = cluster.run_ok(&["lease", "show", &lease]).await;
    assert!(
        shown.contains(&format!(":{} ", holder.id())) && shown.contains("strict, 1 lock"),
        "{shown}"
    );
    assert_eq!(cluster.run_ok(&["key", "export"]).await, "[]\n");
    cluster.run(&["key", "put", "job", "you"]).await.exited_with(1);
    for flag in ["--no-wait", "--wait-timeout=100ms"] {
        let refused = runner.run(flag, "echo ran").await.exited_with(1);
        refused.assert_stderr_line(&["ALREADY_EXISTS"]);
        assert_eq!(refused.stdout, "");
    }
    holder.signal(Signal::USR1);
    assert_eq!(line(&holder, 1).await, "reload");
    holder.signal(Signal::TERM);
    assert_exit(&mut holder, 9).await;
    assert!(
        !exists(&child),
        "a child of the interrupted command runs without the lock"
    );
    runner.run("--no-wait", "true").await.exited_with(0);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn broken_lock_ends_the_command_and_its_children() {
    let cluster = Cluster::start(1).await;
    let (mut holder, child) = Runner::new(&cluster).start("holder", "--ttl=3s", STUBBORN).await;
    assert!(exists(&child));
    cluster.run_ok(&["lock", "break", "job"]).await;
    assert_exit(&mut holder, LOST).await;
    assert!(!exists(&child), "a child of the command runs without the lock");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn killed_lock_run_takes_the_command_and_its_children_with_it() {
    let cluster = Cluster::start(1).await;
    let (mut holder, child) = Runner::new(&cluster).start("holder", "--ttl=15s", STUBBORN).await;
    assert!(exists(&child));
    holder.kill();
    eventually(READY_WITHIN, "the child of the command exits", async || {
        ensure(!exists(&child), holder.log())
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn command_outlasts_the_ttl_but_ends_while_lock_run_is_paused() {
    let cluster = Cluster::start(1).await;
    let runner = Runner::new(&cluster);
    let (mut holder, child) = runner.start("holder", "--ttl=3s", STUBBORN).await;
    runner.run("--wait-timeout=4500ms", "true").await.exited_with(1);
    assert!(
        exists(&child),
        "renewals did not reach the supervisor: {}",
        holder.log()
    );
    holder.signal(Signal::STOP);
    let next_holder = runner.run("--ttl=15s", &format!("test ! -e /proc/{child}")).await;
    holder.signal(Signal::CONT);
    assert_eq!(next_holder.code(), Some(0), "two commands ran at once: {next_holder:?}");
    assert_exit(&mut holder, LOST).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn children_that_outlive_the_command_are_ended_before_the_release() {
    let cluster = Cluster::start(1).await;
    let runner = Runner::new(&cluster);
    let script = r#"trap "" TERM; setsid sleep 600 & echo $!; exit 7"#;
    let (mut holder, child) = runner.start("holder", "--ttl=15s", script).await;
    runner
        .run("--ttl=15s", &format!("test ! -e /proc/{child}"))
        .await
        .exited_with(0);
    assert_exit(&mut holder, 7).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn command_gets_the_standard_input_and_its_filter_gets_all_output() {
    let cluster = Cluster::start(1).await;
    let (binary, endpoints) = (binary_under_test().display(), Runner::new(&cluster).endpoints);
    let script = format!("echo in | '{binary}' --endpoints={endpoints} lock run job -- bash -c 'exec > >(sort); cat'");
    assert_eq!(run_program("sh", &["-c", &script]).await.exited_with(0).stdout, "in\n");
}

/// A supervisor that is paused until this is dropped, so that its command outlives the lock.
struct PausedSupervisor(Pid);

impl PausedSupervisor {
    fn new(id_file: &Path) -> Self {
        let id = fs::read_to_string(id_file).expect("the command has written it");
        let id = id.trim().parse().ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(id, Signal::STOP).expect("the supervisor runs");
        Self(id)
    }
}

impl Drop for PausedSupervisor {
    fn drop(&mut self) {
        let _has_exited = kill_process(self.0, Signal::CONT);
    }
}

/// The tokens of the increments, by what the command that sent the write has reported.
#[derive(Debug, Default)]
struct Increments {
    acknowledged: Vec<u64>,
    refused: Vec<u64>,
    /// The command was ended during its write, or received no response.
    unknown: Vec<u64>,
}

impl Increments {
    fn record(&mut self, output: &str) {
        let mut lines = output.lines();
        let Some(token) = lines.next() else { return };
        let tokens = match lines.next() {
            Some("0") => &mut self.acknowledged,
            Some("1") => &mut self.refused,
            _ => &mut self.unknown,
        };
        tokens.push(token.parse().expect("a token is a number"));
    }
}

/// Waits until a holder after the one with `token` has increased the counter, and returns its token.
async fn increment_after(increments: &RefCell<Increments>, token: u64) -> u64 {
    eventually(SETTLED_WITHIN, "a later holder increases the counter", async || {
        let highest = increments.borrow().acknowledged.iter().copied().max();
        highest.filter(|highest| *highest > token).ok_or("none has")
    })
    .await
}

/// Pauses a holder between its read and its write, until another one has written. May kill the leader meanwhile.
async fn pause_holder(runner: &Runner<'_>, increments: &RefCell<Increments>, name: &str, kills_leader: bool) {
    let leader = runner.cluster.leader().await;
    let (mut holder, token) = runner.start(name, "--ttl=2s", INCREMENT).await;
    let supervisor = PausedSupervisor::new(&runner.cluster.files().join(format!("{name}.pid")));
    holder.signal(Signal::STOP);
    if kills_leader {
        leader.kill();
    }
    increment_after(increments, token.parse().expect("a token is a number")).await;
    fs::write(runner.cluster.files().join(name), "").expect("the directory is writable");
    assert_eq!(
        line(&holder, 1).await,
        "1",
        "the late write was not refused: {}",
        holder.log()
    );
    assert!(holder.log().contains("STALE_GENERATION"), "{}", holder.log());
    drop(supervisor);
    holder.signal(Signal::CONT);
    assert_exit(&mut holder, LOST).await;
    increments.borrow_mut().record(&holder.output());
    if kills_leader {
        leader.start();
        leader.wait_ready().await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn counter_of_ten_processes_is_exact_while_holders_are_paused_and_leaders_killed() {
    let cluster = Cluster::start(3).await;
    let runner = Runner::new(&cluster);
    cluster.run_ok(&["key", "put", "counter", "0"]).await;
    let (increments, is_over) = (RefCell::new(Increments::default()), Cell::new(false));
    let workers = join_all((0..10).map(async |_| {
        while !is_over.get() {
            // Waiters have no order, so without a limit one of them could wait for the whole test.
            let finished = runner.run("--ttl=2s --wait-timeout=15s", INCREMENT).await;
            if finished.stdout.is_empty() && finished.stderr.contains("ALREADY_EXISTS") {
                continue;
            }
            assert!(matches!(finished.code(), Some(0 | 4 | 5 | LOST)), "{finished:#?}");
            increments.borrow_mut().record(&finished.stdout);
        }
    }));
    let faults = async {
        pause_holder(&runner, &increments, "first", false).await;
        pause_holder(&runner, &increments, "second", true).await;
        // This time, the holder is working.
        cluster.leader().await.kill();
        let revision = cluster.leader().await.wait_ready().await.header.revision;
        increment_after(&increments, revision.get()).await;
        pause_holder(&runner, &increments, "third", false).await;
        is_over.set(true);
    };
    tokio::join!(workers, faults);

    let (increments, value) = (increments.take(), cluster.run_ok(&["key", "get", "counter"]).await);
    let numbers: Vec<u64> = value.split_whitespace().map(|word| word.parse().unwrap()).collect();
    let (counter, written) = (numbers[0], &numbers[1..]);
    assert!(written.is_sorted_by(|a, b| a < b), "tokens do not grow: {value}");
    let applied = increments.unknown.iter().filter(|token| written.contains(token));
    let mut expected: Vec<u64> = increments.acknowledged.iter().chain(applied).copied().collect();
    expected.sort_unstable();
    assert_eq!(
        (counter, written),
        (expected.len() as u64, &expected[..]),
        "{increments:?}"
    );
    let (refused, unknown) = (increments.refused.len(), increments.unknown.len());
    report_figure(format_args!(
        "counter {counter}, {refused} late writes refused, {unknown} writes without a known outcome"
    ));
}
