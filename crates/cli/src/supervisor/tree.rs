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

use super::{
    ForwardedSignals, POLL_INTERVAL, SupervisorChannel, descendants, forwarded,
    stop::{PATIENCE, Stop},
};
use crate::{failure::Failure, output, signals};

/// The time between SIGTERM and SIGKILL. It is short, because the next holder of the lock may be running already.
const GRACE: Duration = Duration::from_secs(1);

/// The time in which processes that outlive the command can exit by themselves, such as the reader in `> >(tee log)`.
pub(super) const LINGER: Duration = Duration::from_secs(1);

/// The interval at which a stop reads `/proc`, because only the exits of children are reported.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// The number of times that SIGKILL is sent. A process of another user, or one that waits for a disk, survives it.
const KILLS_MAX: usize = 50;

/// A child process and its descendants. It reaps all children of this process.
pub(crate) struct ProcessTree {
    child: Pid,
    /// Present if the child is a supervisor.
    pub(crate) supervisor: Option<Arc<SupervisorChannel>>,
    /// Set when the child has been reaped. From then on, its id may belong to another process.
    status: Option<WaitStatus>,
    exited_at: Option<Instant>,
    /// Descendants from before this program was executed, such as the reader in `> >(tee log)`.
    inherited: Vec<Pid>,
    exits: unix::Signal,
    last_signal: Option<Signal>,
    stop: Option<Stop>,
    /// Set if a further stop signal has ended the wait for the orphans.
    is_forced: bool,
    /// The signals from the terminal that the caller has not passed on yet, each at most once.
    from_terminal: Vec<Signal>,
}

/// Reaps the processes that the first process of a container inherits, while there is no [`ProcessTree`].
pub(crate) async fn reap_orphans() -> Infallible {
    let Ok(mut exits) = signals::install(SignalKind::child()) else {
        pending::<!>().await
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
            exited_at: None,
            inherited: inherited.iter().flatten().map(|process| process.id).collect(),
            exits,
            last_signal: None,
            stop: None,
            is_forced: false,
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
        let is_first_call = self.exited_at.is_none();
        let exited_at = *self.exited_at.get_or_insert_with(Instant::now);
        if self.last_signal.is_some_and(|signal| Some(signal.as_raw()) == fatal) {
            self.stop.get_or_insert_with(|| Stop::new(Signal::TERM, false, &[]));
        }
        if self.stop.is_some() {
            if is_first_call && descendants::list(&self.inherited).is_none() {
                self.signal_all(Signal::TERM);
            }
            while !self.is_forced && self.is_running() {
                if let Some((stop, processes)) = self.stop.as_mut().zip(descendants::list(&self.inherited)) {
                    // A command that has completed its own stop leaves only helpers.
                    if fatal.is_none() && exited_at.elapsed() >= PATIENCE && !stop.escalate(&processes) {
                        break;
                    }
                    stop.deliver(&processes, true);
                }
                let _has_timed_out = timeout(SCAN_INTERVAL, self.exits.recv()).await;
            }
        } else if fatal.is_none() && self.supervisor.is_none() {
            let end = exited_at + LINGER;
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
            self.stop
                .get_or_insert_with(|| Stop::new(signal, is_from_terminal, &[]));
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
        // Before the signal, so that the commands of a trap are not included.
        let processes = descendants::list(&self.inherited).unwrap_or_default();
        if self.status.is_none() {
            if is_stop && !is_from_terminal {
                // A script may trap SIGTERM to let its current step complete. Shells catch SIGINT without a trap too.
                let has_trap =
                    signal == Signal::TERM && processes.iter().any(|it| it.id == self.child && it.catches(signal));
                let is_first = self.stop.is_none();
                let stop = self.stop.insert(Stop::new(signal, false, &processes));
                stop.record(self.child, signal, &processes);
                if has_trap && is_first {
                    stop.clear_pending();
                }
            }
            if !(is_from_terminal && processes.iter().any(|it| it.id == self.child && it.shares_group)) {
                send(self.child, signal);
            }
        } else if is_stop {
            // An earlier one may be a copy of the first: `timeout` signals both its child and the group.
            self.is_forced |= self.exited_at.is_some_and(|time| time.elapsed() >= LINGER);
            self.stop
                .get_or_insert_with(|| Stop::new(signal, is_from_terminal, &processes));
        } else if !is_from_terminal {
            for orphan in processes.iter().filter(|it| it.parent.is_none()) {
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
            if let Some(stop) = self.stop.as_mut().filter(|stop| stop.has_pending()) {
                stop.deliver(&descendants::list(&self.inherited).unwrap_or_default(), false);
                let _has_timed_out = timeout(SCAN_INTERVAL, self.exits.recv()).await;
            } else {
                self.exits.recv().await;
            }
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

pub(super) fn send(process: Pid, signal: Signal) {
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
