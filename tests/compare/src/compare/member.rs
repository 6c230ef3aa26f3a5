//! Inspects, stops, kills and restarts a member of a cluster.

use std::{
    collections::{BTreeSet, HashMap},
    ffi::OsString,
    fs::File,
    io,
    os::fd::OwnedFd,
    path::Path,
    process::Stdio,
    slice,
};

use procfs::{
    ProcResult,
    process::{FDTarget, Process, Stat},
};
use quorate_bench::{Error, adapter::listening_at};
use quorate_model::MemberAddress;
use rustix::{
    event::{PollFd, PollFlags, poll},
    process::{Pid, PidfdFlags, Resource, Rlimit, Signal, pidfd_open, pidfd_send_signal, prlimit},
};
use tokio::{
    process::{Child, Command},
    task::spawn_blocking,
};

/// Flag that ties a member to the process that started it. It is dropped for the restart, which has another parent.
const PARENT_FLAG: &str = "--die-with-parent";

/// The process of a member.
pub(super) struct Member {
    /// A pidfd, which stays valid when the process has exited and its id was reused.
    process: OwnedFd,
    pid: Pid,
    arguments: Vec<String>,
    environment: HashMap<OsString, OsString>,
}

// === impl Member ===

impl Member {
    /// Finds the process that listens at `address`.
    pub(super) async fn at(address: &MemberAddress) -> Result<Self, Error> {
        let pids = listening_at(slice::from_ref(address)).await;
        let [pid] = pids[..] else {
            return Err(Error::Target(format!(
                "no process on this machine listens at {address}"
            )));
        };
        Self::of(pid)
    }

    /// The process with this id.
    pub(super) fn of(pid: u32) -> Result<Self, Error> {
        let unknown = |problem: String| Error::Process { pid, problem };
        let pid = Pid::from_raw(pid.cast_signed()).expect("ids of processes are positive");
        let process = pidfd_open(pid, PidfdFlags::empty());
        let (arguments, environment) = command_line(pid).map_err(|error| unknown(error.to_string()))?;
        Ok(Self {
            process: process.map_err(|error| unknown(error.to_string()))?,
            pid,
            arguments,
            environment,
        })
    }

    /// Sends SIGKILL. The process may take a moment to exit.
    pub(super) fn kill(&self) -> Result<(), Error> {
        let killed = pidfd_send_signal(&self.process, Signal::KILL);
        killed.map_err(|error| Error::Target(format!("a member cannot be killed: {error}")))
    }

    /// Sends SIGSTOP. The kernel still accepts connections and packets for the process, and SIGKILL still ends it.
    pub(super) fn stop(&self) -> Result<(), Error> {
        pidfd_send_signal(&self.process, Signal::STOP).map_err(|error| self.error(error))
    }

    /// Sends SIGCONT.
    pub(super) fn resume(&self) -> Result<(), Error> {
        pidfd_send_signal(&self.process, Signal::CONT).map_err(|error| self.error(error))
    }

    /// Keeps the process from opening further files and sockets.
    pub(super) fn forbid_new_files(&self) -> Result<(), Error> {
        let none = Rlimit {
            current: Some(0),
            maximum: Some(0),
        };
        let limited = prlimit(Some(self.pid), Resource::Nofile, none);
        limited.map(drop).map_err(|error| self.error(error))
    }

    /// The inodes of its sockets.
    pub(super) fn sockets(&self) -> Result<BTreeSet<u64>, Error> {
        let files = Process::new(self.id()).and_then(|process| process.fd());
        // A file may be closed while it is listed.
        let files = files.map_err(|error| self.error(error))?.flatten();
        let sockets = files.filter_map(|file| match file.target {
            FDTarget::Socket(inode) => Some(inode),
            _ => None,
        });
        Ok(sockets.collect())
    }

    /// Its process id.
    pub(super) fn id(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// The id of its group.
    pub(super) fn group(&self) -> Result<u32, Error> {
        let status = Process::new(self.id()).and_then(|process| process.status());
        Ok(status.map_err(|error| self.error(error))?.egid)
    }

    /// Its processor time and memory.
    pub(super) fn stat(&self) -> Result<Stat, Error> {
        let stat = Process::new(self.id()).and_then(|process| process.stat());
        stat.map_err(|error| self.error(error))
    }

    /// Its processor time so far.
    #[expect(clippy::cast_precision_loss, reason = "a rounded result")]
    pub(super) fn cpu_seconds(&self) -> Result<f64, Error> {
        let stat = self.stat()?;
        Ok((stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64)
    }

    fn error(&self, problem: impl std::fmt::Display) -> Error {
        Error::Process {
            pid: self.id().cast_unsigned(),
            problem: problem.to_string(),
        }
    }

    /// Waits until the process has exited and released its ports and files.
    pub(super) async fn wait_for_exit(&self) -> Result<(), Error> {
        let failed = |error: io::Error| Error::Target(format!("cannot wait for a member to exit: {error}"));
        let process = self.process.try_clone().map_err(failed)?;
        let ended = spawn_blocking(move || poll(&mut [PollFd::new(&process, PollFlags::IN)], None));
        let ended = ended.await.expect("waiting does not panic");
        ended.map(drop).map_err(|error| failed(error.into()))
    }

    /// Starts the process again with the same arguments and environment.
    pub(super) fn start(&self, log: &Path) -> io::Result<Child> {
        let mut command = command(&self.arguments, log)?;
        command.env_clear().envs(&self.environment).spawn()
    }
}

/// Command line and environment of a process.
fn command_line(pid: Pid) -> ProcResult<(Vec<String>, HashMap<OsString, OsString>)> {
    let process = Process::new(pid.as_raw_nonzero().get())?;
    let mut arguments = process.cmdline()?;
    arguments.retain(|word| !word.starts_with(PARENT_FLAG));
    Ok((arguments, process.environ()?))
}

/// Builds the command that starts a server and redirects its output to `log`.
pub(super) fn command(arguments: &[String], log: &Path) -> io::Result<Command> {
    let log = File::create(log)?;
    // Kills the server when its parent dies for any reason.
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig", "KILL", "--"])
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .kill_on_drop(true);
    Ok(command)
}
