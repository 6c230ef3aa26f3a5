//! A process under test.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    process::{Child, ExitStatus},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{binary, eventually};

/// Lines of a log that are printed when a test fails.
const TAIL_LINES: usize = 40;

/// How a process is started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProcessEnvironment {
    /// A command that runs the binary, with its arguments, such as `ip netns exec NAME`. Empty for none.
    pub wrapper: Vec<String>,
    /// Replaces the binary under test.
    pub binary: Option<PathBuf>,
    /// Environment variables.
    pub variables: Vec<(String, OsString)>,
}

/// A `quorate` process that writes its output to files. Killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    output: PathBuf,
    log: PathBuf,
}

// === impl Process ===

impl Process {
    /// Starts `quorate` with `arguments`. Its output is appended to `name.out` and `name.log` in `directory`.
    pub fn start<S: AsRef<OsStr>>(directory: &Path, name: &str, arguments: impl IntoIterator<Item = S>) -> Self {
        Self::start_with(directory, name, arguments, &[])
    }

    /// Starts `quorate` with environment variables.
    pub fn start_with<S: AsRef<OsStr>>(
        directory: &Path,
        name: &str,
        arguments: impl IntoIterator<Item = S>,
        environment: &[(&str, &OsStr)],
    ) -> Self {
        let environment = environment.iter();
        let environment = ProcessEnvironment {
            variables: environment
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            ..ProcessEnvironment::default()
        };
        Self::start_in(&environment, directory, name, arguments)
    }

    /// Starts `quorate` in an environment.
    pub fn start_in<S: AsRef<OsStr>>(
        environment: &ProcessEnvironment,
        directory: &Path,
        name: &str,
        arguments: impl IntoIterator<Item = S>,
    ) -> Self {
        let output = directory.join(format!("{name}.out"));
        let log = directory.join(format!("{name}.log"));
        let child = binary::quorate_in(&environment.wrapper, environment.binary.as_deref())
            .args(arguments)
            .env("STATE_DIRECTORY", directory.join("agent-state"))
            .envs(environment.variables.iter().map(|(name, value)| (name, value)))
            .stdout(append(&output))
            .stderr(append(&log))
            .spawn()
            .expect("the binary can be started");
        Self { child, output, log }
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its exit status, if it has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// Sends a signal.
    pub fn signal(&mut self, signal: Signal) {
        // The id of a child is not reused before it was waited for, so that no other process can get the signal.
        assert_eq!(self.exit_status(), None, "the process has exited before {signal:?}");
        kill_process(Pid::from_child(&self.child), signal).expect("a child can be signalled");
    }

    /// Whether all of its threads are stopped. This takes some time on a busy machine.
    pub fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id())).expect("a child has threads");
        threads.flatten().all(|thread| {
            // The format is `id (name) state …`, and the name may contain any character. A thread that has exited
            // counts as stopped.
            let stat = read(&thread.path().join("stat"));
            stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('T'))
        })
    }

    /// Kills it with SIGKILL.
    pub fn kill(&mut self) {
        // An error means that it has exited already.
        let _ = self.child.kill();
        self.child.wait().expect("a child can be waited for");
    }

    /// Waits until it exits.
    pub async fn wait_for_exit(&mut self, within: Duration) -> ExitStatus {
        let id = self.id();
        eventually(within, "the process exits", async || {
            self.exit_status()
                .ok_or_else(|| format!("process {id} is still running"))
        })
        .await
    }

    /// Its standard output.
    pub fn output(&self) -> String {
        read(&self.output)
    }

    /// Its standard error output.
    pub fn log(&self) -> String {
        read(&self.log)
    }

    /// Prints the end of a log.
    pub(crate) fn show_log(log: &Path) {
        let text = read(log);
        let lines: Vec<&str> = text.lines().collect();
        let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
        eprintln!(
            "== {}, last {} of {} lines\n{}",
            log.display(),
            tail.len(),
            lines.len(),
            tail.join("\n")
        );
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn append(path: &Path) -> File {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Reads a log. The last character may be incomplete if the process was killed.
fn read(path: &Path) -> String {
    fs::read(path).map_or_else(|_| String::new(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
}
