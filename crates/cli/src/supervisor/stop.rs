//! Delivers a stop signal to the processes of a command.
//!
//! Each process should get it once, because many programs skip their cleanup after a second signal. So it goes only to
//! processes whose parent cannot pass it on: orphans, and the children of a shell. The exception is a background job of
//! a shell with a trap. A foreground command gets the signal, because the trap does not run before its exit, unless
//! the command itself traps a first SIGTERM.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use rustix::process::{Pid, Signal};
use tokio::time::Instant;

use super::{
    descendants::Descendant,
    tree::{LINGER, send},
};

/// The time before a process that may be stopping already gets a signal. Docker allows 10 s for the whole stop.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// A requested stop.
pub(super) struct Stop {
    signal: Signal,
    is_from_terminal: bool,
    /// The last signal of each process.
    notified: HashMap<Pid, Signal>,
    /// Children of signalled shells. The commands of a trap start later, and so are not included.
    pending: HashSet<Pid>,
    not_before: HashMap<Pid, Instant>,
    /// The processes that ignored SIGTERM before the stop. Others may ignore it only during their cleanup.
    unstoppable: HashSet<Pid>,
}

// === impl Stop ===

impl Stop {
    pub(super) fn new(signal: Signal, is_from_terminal: bool, processes: &[Descendant]) -> Self {
        let unstoppable = processes.iter().filter(|it| it.ignores(Signal::TERM));
        Self {
            signal,
            is_from_terminal,
            notified: HashMap::new(),
            pending: HashSet::new(),
            not_before: HashMap::new(),
            unstoppable: unstoppable.map(|it| it.id).collect(),
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The children of the command then get the signal only as orphans.
    pub(super) fn clear_pending(&mut self) {
        self.pending.clear();
    }

    /// Continues with SIGTERM, because a helper may survive another signal. Returns whether waiting can still succeed.
    pub(super) fn escalate(&mut self, processes: &[Descendant]) -> bool {
        self.signal = Signal::TERM;
        self.is_from_terminal = false;
        let mut orphans = processes.iter().filter(|it| it.parent.is_none());
        orphans.any(|it| !self.unstoppable.contains(&it.id))
    }

    /// Records the signal of a process. If it is a shell, its children are next.
    pub(super) fn record(&mut self, id: Pid, signal: Signal, processes: &[Descendant]) {
        if let Some(shell) = processes.iter().find(|it| it.id == id && it.is_shell) {
            for child in processes.iter().filter(|it| it.parent == Some(id)) {
                if !(shell.catches(signal) && child.is_background_job_of(shell)) {
                    self.pending.insert(child.id);
                } else if child.catches(signal) || child.catches(Signal::TERM) {
                    self.delay(child.id, PATIENCE);
                }
            }
        }
        self.notified.insert(id, signal);
    }

    /// Signals the pending processes, and after the exit of the command also the orphans.
    pub(super) fn deliver(&mut self, processes: &[Descendant], has_exited: bool) {
        let exists = |id: &Pid| processes.iter().any(|it| it.id == *id);
        self.notified.retain(|id, _| exists(id));
        self.pending.retain(exists);
        self.not_before.retain(|_, time| *time > Instant::now());
        for process in processes {
            let id = process.id;
            if !(self.pending.contains(&id) || has_exited && process.parent.is_none()) {
                continue;
            }
            // The writer in `server | tee log` needs the pipe until its exit.
            if process.has_writer(processes) {
                self.delay(id, LINGER);
            }
            if self.not_before.contains_key(&id) {
                continue;
            }
            self.pending.remove(&id);
            let last = self.notified.get(&id).copied();
            if last == Some(self.signal) || last == Some(Signal::TERM) {
                continue;
            }
            // Shells start background jobs with SIGINT and SIGQUIT ignored.
            let is_ignored = process.ignores(self.signal);
            let signal = if is_ignored && has_exited {
                Signal::TERM
            } else {
                self.signal
            };
            self.record(id, signal, processes);
            if is_ignored && !has_exited {
                self.notified.remove(&id);
            } else if is_ignored || !(self.is_from_terminal && process.shares_group) {
                send(id, signal);
            }
        }
    }

    fn delay(&mut self, id: Pid, delay: Duration) {
        let end = Instant::now() + delay;
        let time = self.not_before.entry(id).or_insert(end);
        *time = end.max(*time);
    }
}
