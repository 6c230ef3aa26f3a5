//! Runs the command of `lock run`, and ends it together with all processes that it has started.
//!
//! The command stays in the process group of its caller, so that it can use the terminal, and Ctrl-Z stops it together
//! with the renewals. On Linux, its processes are found by their parents instead. A supervisor process runs between
//! `lock run` and the command, and each of the two ends the command if the other one is killed. The supervisor also
//! knows how long the lock is valid, so that it ends the command in time while `lock run` is paused.

mod deadline;

use std::{
    ffi::OsString,
    fmt::Display,
    future::poll_fn,
    io,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
    task::Poll,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait},
};
use tokio::{
    signal::unix::{self, SignalKind},
    time::timeout,
};

use self::deadline::{DeadlineReceiver, DeadlineSender};
use crate::{failure::Failure, signals, verbs::run_on_this_thread};

/// The program name with which this binary acts as the supervisor. Without `quorate` in it, the supervisor survives a
/// kill of all processes with that name.
pub(crate) const NAME: &str = "lock-supervisor";

/// The signals that are passed on to the command.
const FORWARDED: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];

/// The time between SIGTERM and SIGKILL. It is short, because the next holder of the lock may be running already.
const GRACE: Duration = Duration::from_secs(1);

/// The time in which processes that outlive the command can exit by themselves, such as the reader in `> >(tee log)`.
const LINGER: Duration = Duration::from_secs(1);

/// The interval at which the supervisor checks its deadline, and at which SIGKILL is repeated for new processes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of times that SIGKILL is sent. A process of another user, or one that waits for a disk, survives it.
const KILLS_MAX: usize = 50;

/// Handlers for the signals that are passed on.
pub(crate) struct ForwardedSignals(Vec<(Signal, unix::Signal)>);

/// A child process and its descendants. It reaps all children of this process.
pub(crate) struct ProcessTree {
    child: Pid,
    /// Set when the child has been reaped. From then on, its id may belong to another process.
    status: Option<WaitStatus>,
    /// Descendants from before this program was executed, such as the reader in `> >(tee log)`.
    inherited: Vec<Pid>,
    exits: unix::Signal,
}

/// The main function of the supervisor. Its arguments are the command.
pub(crate) fn run(arguments: &[OsString]) -> Result<ExitCode, Failure> {
    let misuse = |problem: &dyn Display| Failure::Usage(format!("{NAME} is a part of `quorate lock run`: {problem}"));
    let (program, arguments) = arguments.split_first().ok_or_else(|| misuse(&"no command"))?;
    let (mut deadline, stdin) = DeadlineReceiver::open().map_err(|error| misuse(&error))?;
    run_on_this_thread(async {
        let mut signals = ForwardedSignals::install()?;
        if let Err(reason) = deadline.time_left() {
            return Err(Failure::LockLost(format!("{reason}, so its command was not started")));
        }
        let mut tree = ProcessTree::spawn(Command::new(program).args(arguments).stdin(stdin))?;
        let reason = tokio::select! {
            code = tree.wait(&mut signals) => return Ok(code),
            reason = deadline.expired() => reason,
        };
        tree.end().await;
        Err(Failure::LockLost(format!("{reason}, so its command was ended")))
    })
}

/// A command that runs a program with its arguments. On Linux, a supervisor ends it at `deadline`, unless the sender
/// extends that.
pub(crate) fn supervised(words: &[OsString], deadline: Duration) -> Result<(Command, DeadlineSender), Failure> {
    let opened = DeadlineSender::open(deadline);
    let (sender, socket) = opened.map_err(|error| Failure::Failed(format!("cannot start {NAME}: {error}")))?;
    if let Some((program, arguments)) = words.split_first().filter(|_| !cfg!(target_os = "linux")) {
        let mut command = Command::new(program);
        command.args(arguments);
        return Ok((command, sender));
    }
    // This path stays valid if an upgrade replaces the binary while this process waits for the lock.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(NAME).args(words).stdin(socket);
    Ok((command, sender))
}

/// The exit code that shells report for a process that a signal has ended.
pub(crate) fn signal_code(signal: i32) -> ExitCode {
    exit_code(128 + signal)
}

fn exit_code(code: i32) -> ExitCode {
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}

// === impl ForwardedSignals ===

impl ForwardedSignals {
    /// Signals that this process ignores, as after `nohup`, get no handler, so that the command ignores them too.
    pub(crate) fn install() -> Result<Self, Failure> {
        let mut handlers = Vec::new();
        for signal in FORWARDED {
            let kind = SignalKind::from_raw(signal.as_raw());
            if !signals::is_ignored(kind) {
                handlers.push((signal, signals::install(kind)?));
            }
        }
        Ok(Self(handlers))
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut handlers = self.0.iter_mut();
            let received =
                handlers.find_map(|(signal, handler)| handler.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

// === impl ProcessTree ===

impl ProcessTree {
    pub(crate) fn spawn(command: &mut Command) -> Result<Self, Failure> {
        let exits = signals::install(SignalKind::child())?;
        let has_children = wait(WaitOptions::NOHANG).is_ok();
        let inherited = has_children.then(|| descendants(&[])).flatten().unwrap_or_default();
        let child = adopt_orphans().and_then(|()| command.spawn());
        let child = child.map_err(|error| Failure::NotStarted {
            message: format!("cannot run {}: {error}", command.get_program().display()),
            is_missing: error.kind() == io::ErrorKind::NotFound,
        })?;
        Ok(Self {
            child: Pid::from_child(&child),
            status: None,
            inherited,
            exits,
        })
    }

    /// Passes signals on until the child has exited, and returns its exit code.
    ///
    /// The remaining processes would work without the lock, so they are ended: after [`LINGER`], or at once after an
    /// interruption.
    pub(crate) async fn wait(&mut self, signals: &mut ForwardedSignals) -> ExitCode {
        let mut is_interrupted = false;
        let status = loop {
            self.reap();
            if let Some(status) = self.status {
                break status;
            }
            tokio::select! {
                biased;
                signal = signals.next() => {
                    is_interrupted |= ![Signal::USR1, Signal::USR2].contains(&signal);
                    self.forward(signal);
                }
                _ = self.exits.recv() => {}
            }
        };
        if !is_interrupted && !status.signaled() {
            tokio::select! {
                _ = timeout(LINGER, self.all_exited()) => {}
                _ = signals.next() => {}
            }
        }
        self.end().await;
        match status.terminating_signal() {
            Some(signal) => signal_code(signal),
            None => status.exit_status().map_or(ExitCode::FAILURE, exit_code),
        }
    }

    /// Sends all processes SIGTERM, and SIGKILL to those that remain after [`GRACE`].
    pub(crate) async fn end(&mut self) {
        let kills = std::iter::repeat_n((Signal::KILL, POLL_INTERVAL), KILLS_MAX);
        for (signal, patience) in [(Signal::TERM, GRACE)].into_iter().chain(kills) {
            for process in self.remaining() {
                // The process may have exited.
                let _result = kill_process(process, signal);
            }
            if timeout(patience, self.all_exited()).await.is_ok() {
                return;
            }
        }
    }

    async fn all_exited(&mut self) {
        while !self.remaining().is_empty() {
            self.exits.recv().await;
        }
    }

    fn forward(&self, signal: Signal) {
        // The terminal has sent it to the command as well. Many programs skip their cleanup after a second Ctrl-C.
        let is_from_keyboard = [Signal::INT, Signal::QUIT].contains(&signal) && is_in_foreground();
        if !is_from_keyboard {
            // The child may have exited. Its id is not reused before it has been reaped.
            let _result = kill_process(self.child, signal);
        }
    }

    fn remaining(&mut self) -> Vec<Pid> {
        if !self.reap() {
            return Vec::new();
        }
        let child = self.status.is_none().then_some(self.child);
        descendants(&self.inherited).unwrap_or_else(|| child.into_iter().collect())
    }

    /// Reaps all children that have exited, adopted ones included. Returns whether any child may be left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((process, status))) if process == self.child => self.status = self.status.or(Some(status)),
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Err(Errno::CHILD) => return false,
                Ok(None) | Err(_) => return true,
            }
        }
    }
}

/// Makes this process the parent of its descendants whose own parent exits.
#[cfg(target_os = "linux")]
fn adopt_orphans() -> io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

/// The descendants of this process, each before its children, without the `excluded` ones and theirs.
#[cfg(target_os = "linux")]
fn descendants(excluded: &[Pid]) -> Option<Vec<Pid>> {
    let processes = procfs::process::all_processes().ok()?;
    let mut stats: Vec<_> = processes.filter_map(|process| process.ok()?.stat().ok()).collect();
    stats.retain(|stat| Pid::from_raw(stat.pid).is_some_and(|pid| !excluded.contains(&pid)));
    let (mut found, mut next) = (vec![std::process::id().cast_signed()], 0);
    while let Some(&parent) = found.get(next).filter(|_| found.len() <= stats.len()) {
        found.extend(stats.iter().filter(|stat| stat.ppid == parent).map(|stat| stat.pid));
        next += 1;
    }
    Some(found.into_iter().skip(1).filter_map(Pid::from_raw).collect())
}

/// Whether the terminal sends the signals of its keys to the process group of this process.
#[cfg(target_os = "linux")]
fn is_in_foreground() -> bool {
    let stat = procfs::process::Process::myself().and_then(|process| process.stat());
    stat.is_ok_and(|stat| stat.tpgid == stat.pgrp)
}

#[cfg(not(target_os = "linux"))]
#[expect(clippy::unnecessary_wraps, reason = "it can fail on Linux")]
fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn descendants(_excluded: &[Pid]) -> Option<Vec<Pid>> {
    None
}

#[cfg(not(target_os = "linux"))]
fn is_in_foreground() -> bool {
    false
}
