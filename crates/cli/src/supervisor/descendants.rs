//! Finds the descendants of this process in `/proc`.

use std::{
    fs::{self, File},
    iter::successors,
    os::fd::{AsRawFd as _, OwnedFd},
    path::Path,
};

use rustix::process::{Pid, Signal};

const NULL: &str = "/dev/null";

/// A descendant of this process.
#[expect(clippy::struct_excessive_bools, reason = "independent facts about a process")]
pub(super) struct Descendant {
    pub(super) id: Pid,
    /// Absent for a child of this process.
    pub(super) parent: Option<Pid>,
    /// Whether it is in the process group of this process, and so gets the same signals from a terminal.
    pub(super) shares_group: bool,
    pub(super) is_shell: bool,
    /// Bit 0 represents signal 1.
    ignored: u64,
    caught: u64,
    /// Whether its standard input is unknown, or a read-only `/dev/null`, which shells give to background jobs.
    has_no_input: bool,
    /// With `set -m`, jobs keep the input and get a process group. `setsid` and `timeout` create theirs themselves.
    has_job_group: bool,
    /// The inodes of its standard input, output and error, if they are pipes.
    pipes: [Option<u64>; 3],
}

/// Reopens `/dev/null` as writable, so that the input of the command differs from that of its background jobs.
pub(super) fn distinct_input(stdin: OwnedFd) -> OwnedFd {
    let target = fs::read_link(format!("/proc/self/fd/{}", stdin.as_raw_fd()));
    if !target.is_ok_and(|path| path == Path::new(NULL)) {
        return stdin;
    }
    let reopened = File::options().read(true).write(true).open(NULL);
    reopened.map_or(stdin, OwnedFd::from)
}

/// The descendants, each before its children, without the `excluded` ones and theirs. Absent without `/proc`.
#[cfg(target_os = "linux")]
pub(super) fn list(excluded: &[Pid]) -> Option<Vec<Descendant>> {
    use procfs::process::{FDPermissions, FDTarget, Process, all_processes};

    const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "ksh", "zsh", "busybox"];

    let myself = Process::myself().ok()?;
    let own = myself.stat().ok()?;
    // `/proc` may belong to an outer PID namespace, in which processes have other ids.
    let depth = myself.status().ok().and_then(|it| it.nspid).map_or(1, |ids| ids.len());
    let local_id = |id: i32| match depth {
        0 | 1 => Pid::from_raw(id),
        _ => Pid::from_raw(*Process::new(id).ok()?.status().ok()?.nspid?.get(depth - 1)?),
    };
    let mut stats: Vec<_> = all_processes().ok()?.filter_map(|it| it.ok()?.stat().ok()).collect();
    let mut found = Vec::new();
    let mut parents = vec![(own.pid, None)];
    while let Some((listed_id, parent)) = parents.pop() {
        for stat in stats.extract_if(.., |stat| stat.ppid == listed_id) {
            let Some(id) = local_id(stat.pid).filter(|id| !excluded.contains(id)) else {
                continue;
            };
            let program = Process::new(stat.pid).and_then(|it| it.exe());
            let pipe = |descriptor| {
                let target = Process::new(stat.pid).ok()?.fd_from_fd(descriptor).ok()?.target;
                let FDTarget::Pipe(inode) = target else { return None };
                Some(inode)
            };
            let input = Process::new(stat.pid).and_then(|it| it.fd_from_fd(0)).ok();
            parents.push((stat.pid, Some(id)));
            found.push(Descendant {
                id,
                parent,
                shares_group: stat.pgrp == own.pgrp,
                is_shell: program.is_ok_and(|path| SHELLS.iter().any(|name| path.ends_with(name))),
                ignored: stat.sigignore,
                caught: stat.sigcatch,
                has_job_group: stat.pgrp != own.pgrp && stat.session == own.session && stat.comm != "timeout",
                has_no_input: input.is_none_or(|it| {
                    matches!(&it.target, FDTarget::Path(path) if path == Path::new(NULL))
                        && !it.mode().contains(FDPermissions::WRITE)
                }),
                pipes: [0, 1, 2].map(pipe),
            });
        }
    }
    Some(found)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn list(_excluded: &[Pid]) -> Option<Vec<Descendant>> {
    None
}

// === impl Descendant ===

impl Descendant {
    pub(super) fn is_background_job_of(&self, shell: &Self) -> bool {
        (self.has_no_input && !shell.has_no_input) || (shell.shares_group && self.has_job_group)
    }

    /// Whether it reads the output of a process that can stop first: neither its descendant nor its own reader.
    pub(super) fn has_writer(&self, processes: &[Self]) -> bool {
        processes.iter().any(|other| {
            let mut ancestors = successors(Some(other), |child| {
                processes.iter().find(|it| Some(it.id) == child.parent)
            });
            self.reads_output_of(other) && !other.reads_output_of(self) && !ancestors.any(|it| it.id == self.id)
        })
    }

    /// Whether it has a handler for a standard signal.
    pub(super) fn catches(&self, signal: Signal) -> bool {
        self.caught >> (signal.as_raw() - 1) & 1 == 1
    }

    fn reads_output_of(&self, other: &Self) -> bool {
        self.pipes[0].is_some() && other.pipes[1..].contains(&self.pipes[0])
    }

    /// Whether it ignores a standard signal.
    pub(super) fn ignores(&self, signal: Signal) -> bool {
        self.ignored >> (signal.as_raw() - 1) & 1 == 1
    }
}
