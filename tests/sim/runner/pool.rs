//! Runs seeds in child processes, several at a time.

use std::{
    collections::VecDeque,
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use super::{SHOWN_LINES, now, options};
use crate::seed_result::SeedResult;

/// Timeout of a run. It takes some seconds, or some minutes without optimisation on a busy machine.
const RUN_MAX: Duration = Duration::from_secs(600);

/// Interval between two checks of the processes.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Waiting and running seeds.
pub(super) struct Pool {
    waiting: VecDeque<u64>,
    running: Vec<Running>,
    processes: usize,
    environment: Vec<(&'static str, String)>,
}

/// A run in a child process.
struct Running {
    seed: u64,
    child: Child,
    files: tempfile::TempDir,
    begun: Instant,
}

// === impl Pool ===

impl Pool {
    /// Runs these seeds in `processes` concurrent processes, with additional environment variables.
    pub(super) fn new(
        seeds: impl IntoIterator<Item = u64>,
        processes: usize,
        environment: Vec<(&'static str, String)>,
    ) -> Self {
        Self {
            waiting: seeds.into_iter().collect(),
            running: Vec::new(),
            processes,
            environment,
        }
    }

    /// Waits for the next result; none when all runs have ended.
    pub(super) fn next(&mut self) -> Option<SeedResult> {
        loop {
            while self.running.len() < self.processes
                && let Some(seed) = self.waiting.pop_front()
            {
                self.running.push(Running::start(seed, &self.environment));
            }
            if self.running.is_empty() {
                return None;
            }
            for index in 0..self.running.len() {
                if let Some(result) = self.running[index].result() {
                    self.running.swap_remove(index);
                    return Some(result);
                }
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
}

// === impl Running ===

impl Running {
    fn start(seed: u64, environment: &[(&str, String)]) -> Self {
        let files = tempfile::tempdir().expect("a temporary directory");
        let file = |name: &str| fs::File::create(files.path().join(name)).expect("a file in a directory of ours");
        let child = Command::new(std::env::current_exe().expect("the path of this program is known"))
            .args([options::ONE, &seed.to_string()])
            .envs(environment.iter().map(|(name, value)| (name, value)))
            .envs(options::has_spares(seed).then_some((options::SPARES, "1")))
            .stdin(Stdio::null())
            .stdout(file("out"))
            .stderr(file("err"))
            .spawn()
            .expect("this program can be started");
        Self {
            seed,
            child,
            files,
            begun: now(),
        }
    }

    /// Returns the result once the process has exited.
    fn result(&mut self) -> Option<SeedResult> {
        let ended = self.child.try_wait().expect("a child can be waited for");
        if ended.is_none() && self.begun.elapsed() < RUN_MAX {
            return None;
        }
        let problem = match ended {
            None => {
                // The process may have exited in the meantime.
                drop(self.child.kill());
                drop(self.child.wait());
                format!("timed out after {RUN_MAX:?}")
            }
            Some(status) => match self.printed_result() {
                Some(result) if status.success() => return Some(result),
                Some(_) | None => format!("the process exited with {status}"),
            },
        };
        let errors = read(&self.files.path().join("err"));
        let lines: Vec<&str> = errors.lines().collect();
        let tail = lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n");
        Some(SeedResult::failed(self.seed, format!("{problem}\n{tail}")))
    }

    fn printed_result(&self) -> Option<SeedResult> {
        let output = read(&self.files.path().join("out"));
        let line = output.lines().last()?;
        SeedResult::from_json(&serde_json::from_str(line).ok()?)
    }
}

fn read(path: &Path) -> String {
    fs::read(path).map_or_else(|_| String::new(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
}
