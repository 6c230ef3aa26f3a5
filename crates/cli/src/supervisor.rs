//! Runs the command of `lock run` or `run`, and ends it together with all processes that it has started.
//!
//! The command stays in the process group of its caller, so that it can use the terminal, and Ctrl-Z stops it together
//! with the renewals. On Linux, its processes are found by their parents instead. A supervisor process runs between
//! the caller and the command, and each of the two ends the command if the other one is killed. The supervisor also
//! knows how long a lock is valid, so that it ends the command in time while `lock run` is paused.

mod channel;
mod exit;

use std::{
    ffi::{OsStr, OsString},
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

use self::channel::{CallerChannel, Event};
pub(crate) use self::{
    channel::SupervisorChannel,
    exit::{exit_code, exit_like, signal_code},
};
use crate::{failure::Failure, runtime::run_on_this_thread, signals};

/// The program names with which this binary acts as a supervisor. Without `quorate` in them, the supervisor survives a
/// kill of all processes with that name.
const LOCK_NAME: &str = "lock-supervisor";
const RUN_NAME: &str = "run-supervisor";

/// This path stays valid if an upgrade replaces the binary.
pub(crate) const OWN_BINARY: &str = "/proc/self/exe";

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
    /// Whether a signal has asked the child to stop.
    is_interrupted: bool,
    /// The signals from the keyboard that the caller has not passed on yet.
    typed: usize,
}

/// Runs the helper process with this program name, if there is one.
pub(crate) fn run_helper(name: &OsStr, arguments: &[OsString]) -> Option<Result<ExitCode, Failure>> {
    match name.to_str()? {
        LOCK_NAME => Some(supervise(LOCK_NAME, arguments).map(exit_code)),
        RUN_NAME => Some(supervise(RUN_NAME, arguments).map(exit_like)),
        exit::NAME => Some(Ok(exit::raise(arguments))),
        _ => None,
    }
}

/// The main function of the supervisor. Its arguments are the command.
fn supervise(name: &str, arguments: &[OsString]) -> Result<WaitStatus, Failure> {
    let misuse = |problem: &dyn Display| Failure::Usage(format!("{name} is a part of `quorate`: {problem}"));
    let (program, arguments) = arguments.split_first().ok_or_else(|| misuse(&"no command"))?;
    let (mut caller, stdin) = CallerChannel::open().map_err(|error| misuse(&error))?;
    let ended = |reason: &str, effect: &str| match name {
        LOCK_NAME => Failure::LockLost(format!("{reason}, so its command was {effect}")),
        _ => Failure::Failed(format!("`quorate run` was killed, so its command was {effect}")),
    };
    run_on_this_thread(async {
        let mut signals = ForwardedSignals::install()?;
        caller.time_left().map_err(|reason| ended(reason, "not started"))?;
        let mut tree = ProcessTree::spawn(Command::new(program).args(arguments).stdin(stdin))?;
        let reason = loop {
            tokio::select! {
                biased;
                _ = tree.wait_for_child(&mut signals) => {
                    caller.report_exit();
                    tokio::select! {
                        status = tree.wait(&mut signals) => return Ok(status),
                        reason = caller.ended() => break reason,
                    }
                }
                event = caller.next() => match event {
                    Event::Signal(signal) => tree.forward_unless_typed(signal),
                    Event::End(reason) => break reason,
                },
            }
        };
        tree.end().await;
        Err(ended(reason, "ended"))
    })
}

/// A command that runs a program with its arguments. On Linux, a supervisor ends it when the channel is dropped, and at
/// the `deadline` of a lock, unless the channel extends that.
pub(crate) fn supervised(
    words: &[OsString],
    deadline: Option<Duration>,
) -> Result<(Command, SupervisorChannel), Failure> {
    let name = if deadline.is_some() { LOCK_NAME } else { RUN_NAME };
    let opened = SupervisorChannel::open(deadline.unwrap_or(Duration::MAX));
    let (channel, socket) = opened.map_err(|error| Failure::Failed(format!("cannot start {name}: {error}")))?;
    if let Some((program, arguments)) = words.split_first().filter(|_| !cfg!(target_os = "linux")) {
        let mut command = Command::new(program);
        command.args(arguments);
        return Ok((command, channel));
    }
    let mut command = Command::new(OWN_BINARY);
    command.arg0(name).args(words).stdin(socket);
    Ok((command, channel))
}

/// Whether the terminal may have sent this signal, to the command as well.
pub(crate) fn may_be_typed(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT].contains(&signal) && is_in_foreground()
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
            is_interrupted: false,
            typed: 0,
        })
    }

    /// Passes signals on until the child has exited, and returns its status.
    ///
    /// The remaining processes would work without the lock or the registration, so they are ended: after [`LINGER`], or
    /// at once after an interruption.
    pub(crate) async fn wait(&mut self, signals: &mut ForwardedSignals) -> WaitStatus {
        let status = self.wait_for_child(signals).await;
        if !self.is_interrupted && !status.signaled() {
            tokio::select! {
                exited = timeout(LINGER, self.all_exited()) => if exited.is_err() {
                    crate::output::print_message("ending the processes that the command has left: run it in the foreground");
                },
                _ = signals.next() => {}
            }
        }
        self.end().await;
        status
    }

    async fn wait_for_child(&mut self, signals: &mut ForwardedSignals) -> WaitStatus {
        loop {
            let signal = tokio::select! {
                biased;
                signal = signals.next() => signal,
                status = self.child_exited() => return status,
            };
            self.is_interrupted |= ![Signal::USR1, Signal::USR2].contains(&signal);
            // Many programs skip their cleanup after a second Ctrl-C.
            if may_be_typed(signal) {
                self.typed += 1;
            } else {
                self.signal(signal);
            }
        }
    }

    /// Waits for the exit of the child. Cancel safe.
    pub(crate) async fn child_exited(&mut self) -> WaitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status {
                return status;
            }
            self.exits.recv().await;
        }
    }

    /// Sends a signal to the child.
    pub(crate) fn signal(&self, signal: Signal) {
        if self.status.is_none() {
            // The child may have exited. Its id is not reused before it has been reaped.
            let _result = kill_process(self.child, signal);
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

    /// The terminal sends a signal to all processes of the group. One that only the caller has received is from `kill`.
    fn forward_unless_typed(&mut self, signal: Signal) {
        match self.typed.checked_sub(1) {
            Some(typed) => self.typed = typed,
            None => self.signal(signal),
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
