//! A child process and its descendants: their start, their signals and their end.

use std::{convert::Infallible, future::pending, io, os::fd::OwnedFd, process::Command, sync::Arc, time::Duration};

use rustix::{
    io::Errno,
    process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, kill_process_group, wait},
};
use tokio::{
    signal::unix::{self, SignalKind},
    time::{Instant, timeout, timeout_at},
};

use super::{ForwardedSignals, POLL_INTERVAL, SupervisorChannel, descendants, forwarded};
use crate::{failure::Failure, output, signals};

/// The time between SIGTERM and SIGKILL. It is short, because the next holder of the lock may be running already.
const GRACE: Duration = Duration::from_secs(1);

/// The time in which processes that outlive the command can exit by themselves, such as the reader in `> >(tee log)`.
const LINGER: Duration = Duration::from_secs(1);

/// The number of times that SIGKILL is sent. A process of another user, or one that waits for a disk, survives it.
const KILLS_MAX: usize = 50;

/// A child process and its descendants. It reaps all children of this process.
pub(crate) struct ProcessTree {
    child: Pid,
    /// Present if the child is a supervisor.
    pub(crate) supervisor: Option<Arc<SupervisorChannel>>,
    /// Set when the child has been reaped. From then on, its id may belong to another process.
    status: Option<WaitStatus>,
    linger_end: Option<Instant>,
    /// Descendants from before this program was executed, such as the reader in `> >(tee log)`.
    inherited: Vec<Pid>,
    exits: unix::Signal,
    last_signal: Option<Signal>,
    stop: Option<Stop>,
    /// The signals from the terminal that the caller has not passed on yet, each at most once.
    from_terminal: Vec<Signal>,
}

/// A requested stop. Processes that outlive the child get its signal, and as much time as they need.
struct Stop {
    signal: Signal,
    is_from_terminal: bool,
    /// Many programs skip their cleanup after a second signal.
    notified: Vec<Pid>,
    /// Readers as in `server | tee log` get the signal [`LINGER`] after the exit of their writers, which need the pipe.
    readers: Vec<Pid>,
}

/// Reaps the processes that the first process of a container inherits, while there is no [`ProcessTree`].
pub(crate) async fn reap_orphans() -> Infallible {
    let Ok(mut exits) = signals::install(SignalKind::child()) else {
        return pending().await;
    };
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        exits.recv().await;
    }
}

// === impl ProcessTree ===

impl ProcessTree {
    pub(crate) fn spawn(command: &mut Command) -> Result<Self, Failure> {
        Self::spawn_with_input(command, None)
    }

    pub(super) fn spawn_with_input(command: &mut Command, stdin: Option<&OwnedFd>) -> Result<Self, Failure> {
        let exits = signals::install(SignalKind::child())?;
        let has_children = wait(WaitOptions::NOHANG).is_ok();
        let inherited = has_children.then(|| descendants::list(&[])).flatten();
        let child = start(command, stdin).map_err(|error| Failure::NotStarted {
            message: format!("cannot run {}: {error}", command.get_program().display()),
            is_missing: error.kind() == io::ErrorKind::NotFound,
        })?;
        Ok(Self {
            child,
            supervisor: None,
            status: None,
            linger_end: None,
            inherited: inherited.iter().flatten().map(|process| process.id).collect(),
            exits,
            last_signal: None,
            stop: None,
            from_terminal: Vec::new(),
        })
    }

    /// Passes signals on until all processes have ended, and returns the status of the child.
    pub(crate) async fn wait(&mut self, signals: &mut ForwardedSignals) -> WaitStatus {
        let status = loop {
            tokio::select! {
                biased;
                signal = signals.next() => self.forward(signal),
                status = self.finished() => break status,
            }
        };
        self.end().await;
        status
    }

    /// Waits for the exit of the command. Its remaining processes may still run. Cancel safe.
    pub(crate) async fn command_exited(&mut self) {
        match self.supervisor.clone() {
            Some(supervisor) => tokio::select! {
                () = supervisor.command_exited() => {}
                _ = self.child_exited() => {}
            },
            None => _ = self.child_exited().await,
        }
    }

    /// Waits for the child, and for the other processes as long as they may outlive it. Cancel safe.
    pub(super) async fn finished(&mut self) -> WaitStatus {
        let status = self.child_exited().await;
        let fatal = status.terminating_signal();
        if self.last_signal.is_some_and(|signal| Some(signal.as_raw()) == fatal) {
            self.stop.get_or_insert_with(|| Stop::new(Signal::TERM, false));
        }
        if self.stop.is_some() {
            while self.is_running() {
                self.stop_orphans();
                if timeout(LINGER, self.exits.recv()).await.is_err()
                    && let Some(stop) = &mut self.stop
                {
                    stop.readers.clear();
                }
            }
        } else if fatal.is_none() && self.supervisor.is_none() {
            let end = *self.linger_end.get_or_insert_with(|| Instant::now() + LINGER);
            if timeout_at(end, self.all_exited()).await.is_err() {
                output::print_message("ending the processes that the command has left: run it in the foreground");
            }
        }
        status
    }

    /// Notes a signal that the supervisor itself has received. Its caller gets it too, and decides when to pass it on.
    pub(super) fn observe(&mut self, signal: Signal) {
        let is_from_terminal = forwarded::may_be_from_terminal(signal);
        if is_from_terminal && !self.from_terminal.contains(&signal) {
            self.from_terminal.push(signal);
        }
        self.last_signal = Some(signal);
        if forwarded::STOP.contains(&signal) {
            self.stop.get_or_insert_with(|| Stop::new(signal, is_from_terminal));
        }
    }

    /// Passes a signal on to the command, or after its exit to its orphans, unless the terminal has sent it to them.
    pub(crate) fn forward(&mut self, signal: Signal) {
        if let Some(supervisor) = &self.supervisor {
            return supervisor.send_signal(signal);
        }
        let is_from_terminal = self.from_terminal.contains(&signal);
        self.from_terminal.retain(|other| *other != signal);
        self.last_signal = Some(signal);
        let is_stop = forwarded::STOP.contains(&signal);
        if is_stop && !is_from_terminal {
            self.stop = Some(Stop::new(signal, false));
        }
        let processes = || descendants::list(&self.inherited).into_iter().flatten();
        if self.status.is_none() {
            if !(is_from_terminal && processes().any(|it| it.id == self.child && it.shares_group)) {
                send(self.child, signal);
            }
        } else if !is_stop && !is_from_terminal {
            for orphan in processes().filter(|it| it.parent.is_none()) {
                send(orphan.id, signal);
            }
        }
    }

    /// Sends all processes SIGTERM, and SIGKILL to those that remain after [`GRACE`].
    pub(crate) async fn end(&mut self) {
        let kills = std::iter::repeat_n((Signal::KILL, POLL_INTERVAL), KILLS_MAX);
        for (signal, patience) in [(Signal::TERM, GRACE)].into_iter().chain(kills) {
            if self.reap() {
                self.signal_all(signal);
            }
            if timeout(patience, self.all_exited()).await.is_ok() {
                return;
            }
        }
    }

    /// Sends the signal of the stop to new orphans. A server stops its workers itself, but a shell runs no trap before
    /// its foreground command has exited, so its children get the signal too.
    fn stop_orphans(&mut self) {
        let Some(stop) = &mut self.stop else { return };
        let Some(processes) = descendants::list(&self.inherited) else {
            if stop.notified.is_empty() {
                stop.notified.push(self.child);
                self.signal_all(Signal::TERM);
            }
            return;
        };
        stop.notified.retain(|id| processes.iter().any(|it| it.id == *id));
        let mut shells = Vec::new();
        for process in &processes {
            if stop.notified.contains(&process.id)
                || stop.readers.contains(&process.id)
                || process.parent.is_some_and(|id| !shells.contains(&id))
            {
                continue;
            }
            if processes.iter().any(|other| process.reads_output_of(other)) {
                stop.readers.push(process.id);
                continue;
            }
            stop.notified.push(process.id);
            shells.extend(process.is_shell.then_some(process.id));
            // Shells start background commands with SIGINT and SIGQUIT ignored.
            if process.ignores(stop.signal) {
                send(process.id, Signal::TERM);
            } else if !(stop.is_from_terminal && process.shares_group) {
                send(process.id, stop.signal);
            }
        }
    }

    fn signal_all(&self, signal: Signal) {
        if let Some(processes) = descendants::list(&self.inherited) {
            for process in processes {
                send(process.id, signal);
            }
        } else if getpid().is_init() {
            // The group 1 stands for all other processes of the container.
            let _is_empty = kill_process_group(Pid::INIT, signal);
        } else if self.status.is_none() {
            send(self.child, signal);
        }
    }

    async fn child_exited(&mut self) -> WaitStatus {
        loop {
            self.reap();
            if let Some(status) = self.status {
                return status;
            }
            self.exits.recv().await;
        }
    }

    async fn all_exited(&mut self) {
        while self.is_running() {
            self.exits.recv().await;
        }
    }

    fn is_running(&mut self) -> bool {
        self.reap()
            && match descendants::list(&self.inherited) {
                Some(processes) => !processes.is_empty(),
                None => self.status.is_none() || getpid().is_init(),
            }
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

// === impl Stop ===

impl Stop {
    fn new(signal: Signal, is_from_terminal: bool) -> Self {
        Self {
            signal,
            is_from_terminal,
            notified: Vec::new(),
            readers: Vec::new(),
        }
    }
}

fn send(process: Pid, signal: Signal) {
    let _has_exited = kill_process(process, signal);
}

/// Starts a child, and makes this process the parent of descendants whose own parent exits.
fn start(command: &mut Command, stdin: Option<&OwnedFd>) -> io::Result<Pid> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(getpid()))?;
    let spawn = |command: &mut Command| {
        if let Some(stdin) = stdin {
            command.stdin(stdin.try_clone()?);
        }
        command.spawn().map(|child| Pid::from_child(&child))
    };
    match spawn(command) {
        // The shell searches `PATH` again, and tells a script without `#!` from a binary for another machine.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", r#"exec "$0" "$@""#]);
            shell.arg(command.get_program()).args(command.get_args());
            shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
            spawn(&mut shell).or(Err(error))
        }
        result => result,
    }
}
