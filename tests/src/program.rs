//! Another program than Quorate, such as a proxy or a database.

use std::{ffi::OsStr, path::Path};

use crate::{Process, ProcessEnvironment};

/// Lines of each output that are printed when a test fails.
const TAIL_LINES: usize = 20;

/// A process that shows the end of its output if the test fails.
#[derive(Debug)]
pub struct Program {
    /// The name of its files.
    pub name: String,
    /// Its process.
    pub process: Process,
}

// === impl Program ===

impl Program {
    /// Starts the binary of an environment, like [`Process::start_in`].
    pub fn start<S: AsRef<OsStr>>(
        environment: &ProcessEnvironment,
        directory: &Path,
        name: &str,
        arguments: impl IntoIterator<Item = S>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            process: Process::start_in(environment, directory, name, arguments),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for text in [self.process.output(), self.process.log()] {
            let lines: Vec<&str> = text.lines().collect();
            let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
            if !tail.is_empty() {
                eprintln!("== {}\n{}", self.name, tail.join("\n"));
            }
        }
    }
}
