//! Tests of `quorate dev`: readiness, stopping, and members or supervisors that are killed.

#![expect(clippy::unwrap_used, reason = "a failed unwrap in a helper fails the test")]

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::atomic::{AtomicU16, Ordering},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The longest wait for a condition. It is far longer than any of them takes.
const LIMIT_MS: u64 = 60_000;

const POLL_MS: u64 = 10;

/// A supervisor with members in memory.
struct Dev {
    child: Child,
    /// The client address of the first member.
    address: SocketAddr,
    /// The directory for temporary files of the supervisor.
    temporary: TempDir,
}

impl Dev {
    /// Starts a cluster with this number of members, and waits until it is ready.
    fn start(nodes: u16) -> Self {
        Self::start_with(nodes, &[])
    }

    fn start_with(nodes: u16, flags: &[&str]) -> Self {
        let base_port = free_base_port(nodes);
        let temporary = tempfile::tempdir().unwrap();
        // The tests may run under `nohup`, which ignores SIGHUP, and the supervisor keeps that setting.
        let child = Command::new("env")
            .args(["--default-signal=HUP", env!("CARGO_BIN_EXE_quorate")])
            .args(["dev", "--memory"])
            .args([format!("--nodes={nodes}"), format!("--base-port={base_port}")])
            .args(flags)
            .env("TMPDIR", temporary.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut dev = Self {
            child,
            address: (Ipv4Addr::LOCALHOST, base_port + 1).into(),
            temporary,
        };
        let mut line = String::new();
        BufReader::new(dev.child.stdout.as_mut().unwrap())
            .read_line(&mut line)
            .unwrap();
        assert_eq!(line, "ready\n", "{}", dev.stderr());
        dev
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.child.id().cast_signed()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Kills a member by the process id that the supervisor printed.
    fn kill_member(&mut self, number: u16) {
        let start = format!("quorate: member {number}: pid ");
        let mut lines = BufReader::new(self.child.stderr.as_mut().unwrap()).lines();
        let pid = lines.find_map(|line| Some(line.unwrap().strip_prefix(&start)?.split_once(',')?.0.to_owned()));
        let pid = Pid::from_raw(pid.unwrap().parse().unwrap()).unwrap();
        kill_process(pid, Signal::KILL).unwrap();
    }

    /// Requests the status of the first member.
    fn status(&self, flags: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["status", &format!("--endpoints={}", self.address)])
            .args(flags)
            .output()
            .unwrap()
    }

    fn stderr(&mut self) -> String {
        let mut stderr = String::new();
        self.child.kill().unwrap();
        self.child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        stderr
    }

    fn has_member(&self) -> bool {
        TcpStream::connect(self.address).is_ok()
    }

    fn has_files(&self) -> bool {
        fs::read_dir(&self.temporary).unwrap().next().is_some()
    }

    fn wait_for_exit(&mut self) -> ExitStatus {
        wait_until("the supervisor has exited", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _result = self.child.kill();
        let _result = self.child.wait();
    }
}

/// A base port with free ports for this number of members, below the range from which the operating system assigns
/// ports.
fn free_base_port(nodes: u16) -> u16 {
    static TRIED: AtomicU16 = AtomicU16::new(0);
    // Different test processes start at different ports.
    let first = u16::try_from(std::process::id() % 100).unwrap() * 200;
    // Without a listener of its own, which a process that another test starts at this moment would inherit.
    let is_free = |port: u16| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err();
    loop {
        let base_port = 10_000 + (first + TRIED.fetch_add(200, Ordering::Relaxed)) % 20_000;
        if (1..=nodes).all(|number| is_free(base_port + number) && is_free(base_port + 100 + number)) {
            return base_port;
        }
    }
}

#[track_caller]
fn wait_until(condition: &str, mut done: impl FnMut() -> bool) {
    for _ in 0..LIMIT_MS / POLL_MS {
        if done() {
            return;
        }
        thread::sleep(Duration::from_millis(POLL_MS));
    }
    panic!("timed out: {condition}");
}

#[test]
fn signal_stops_the_members_and_exits_successfully() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let mut dev = Dev::start(1);
        assert!(dev.has_member() && dev.has_files());
        dev.signal(signal);
        assert_eq!(dev.wait_for_exit().code(), Some(0), "{signal:?}");
        assert!(!dev.has_member() && !dev.has_files(), "{signal:?}");
    }
}

#[test]
fn cluster_with_tls_refuses_plain_text() {
    let dev = Dev::start_with(2, &["--tls"]);
    let status = dev.status(&[]);
    let stderr = String::from_utf8_lossy(&status.stderr);
    assert_eq!(status.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("TLS"), "{stderr}");
}

#[test]
#[cfg(target_os = "linux")]
fn members_exit_when_the_supervisor_is_killed() {
    let mut dev = Dev::start(1);
    dev.signal(Signal::KILL);
    dev.wait_for_exit();
    wait_until("the member has exited", || !dev.has_member());
}

#[test]
fn port_in_use_is_reported_before_the_start() {
    let port = free_base_port(1) + 1;
    let _taken = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(["dev", "--memory", "--nodes=1", &format!("--base-port={}", port - 1)])
        .output()
        .unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(
        stderr.contains(&port.to_string()) && stderr.contains("--base-port"),
        "{stderr}"
    );
    assert_eq!(output.stdout, [0_u8; 0]);
}

#[test]
fn member_without_a_quorum_reports_its_status_but_is_not_ready() {
    let mut dev = Dev::start(2);
    assert_eq!(dev.status(&["--ready"]).status.code(), Some(0));
    assert_eq!(dev.status(&["--probe"]).status.code(), Some(0));
    dev.kill_member(2);
    wait_until("the first member is not ready", || {
        dev.status(&["--ready"]).status.code() == Some(4)
    });
    wait_until("the probe fails", || dev.status(&["--probe"]).status.code() == Some(4));
    assert_eq!(dev.status(&[]).status.code(), Some(0));
    let status = dev.status(&["--ready"]);
    let (stdout, stderr) = (
        String::from_utf8_lossy(&status.stdout),
        String::from_utf8_lossy(&status.stderr),
    );
    assert!(stdout.contains("not ready"), "{stdout}");
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.contains("member 1 (dev-1) is not ready"), "{stderr}");
}
