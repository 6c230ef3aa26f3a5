//! Runs the program of a script check.

use std::{
    env,
    future::pending,
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use quorate_model::{CheckOutput, Verdict};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    net::unix::pipe::Receiver,
    process::{Child, ChildStdin, Command},
    time::{sleep, timeout},
};

use crate::{service::CheckResult, trust};

/// The bytes of the output that are kept: the limit of the registry, and some leading white space.
const OUTPUT_LEN_MAX: usize = 512;

/// The bytes of one read.
const READ_LEN: usize = 32 << 10;

/// The output that is read at full speed. After it, each read is followed by [`READ_PAUSE`], so that a script that
/// prints without end blocks instead of using a processor.
const UNPACED_LEN: usize = 256 << 10;
const READ_PAUSE: Duration = Duration::from_millis(50);

/// Programs that execute the file in their first argument, without the versions in their names.
const INTERPRETERS: [&str; 9] = ["sh", "bash", "dash", "zsh", "python", "perl", "ruby", "node", "php"];

/// A child process in a process group of its own. Dropping it kills the group.
#[derive(Debug)]
pub struct ProcessGroup {
    child: Child,
    id: Option<Pid>,
}

/// Runs a script once. The exit code 0 passes, 1 warns, and all others are critical.
pub(crate) async fn run(program: &str, arguments: &[String], time_max: Duration) -> CheckResult {
    let (verdict, output) = match start(program, arguments) {
        Ok((group, pipe)) => finish(group, &pipe, time_max).await,
        Err(problem) => (Verdict::Critical, format!("cannot run {program}: {problem}")),
    };
    (verdict, CheckOutput::from_lossy(output.trim()))
}

/// Returns the path of a program, unless another user can change the program, or a file in its arguments that is
/// executable or follows an interpreter.
pub(crate) fn trusted_program(program: &str, arguments: &[String]) -> Result<PathBuf, String> {
    let path = locate(program).ok_or("it is not in the PATH")?;
    trust::verify(&path)?;
    let mut expects_script = is_interpreter(program);
    for (index, argument) in arguments.iter().enumerate().filter(|(_, it)| !it.starts_with('-')) {
        let file = Path::new(argument);
        // A later argument may be something else, such as the text of `sh -c`.
        let is_script = expects_script && (index == 0 || file.is_file());
        if is_script || (argument.contains('/') && is_executable(file)) {
            trust::verify(file)?;
        }
        expects_script = is_interpreter(argument);
    }
    Ok(path)
}

fn is_interpreter(program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or(program);
    INTERPRETERS.contains(&name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.'))
}

fn is_executable(path: &Path) -> bool {
    let metadata = path.metadata();
    metadata.is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
}

fn locate(program: &str) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(program.into());
    }
    let search = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let directories = env::split_paths(&search).filter(|directory| directory.is_absolute());
    directories
        .map(|directory| directory.join(program))
        .find(|path| is_executable(path))
}

fn start(program: &str, arguments: &[String]) -> Result<(ProcessGroup, Receiver), String> {
    let mut command = Command::new(trusted_program(program, arguments)?);
    for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"QUORATE_")) {
        command.env_remove(name);
    }
    let started = io::pipe().and_then(|(reader, writer)| {
        command.args(arguments).stdin(Stdio::null());
        command.stdout(writer.try_clone()?).stderr(writer);
        let pipe = Receiver::from_owned_fd(reader.into())?;
        Ok((ProcessGroup::spawn(&mut command)?, pipe))
    });
    started.map_err(|error| error.to_string())
}

async fn finish(mut group: ProcessGroup, pipe: &Receiver, time_max: Duration) -> (Verdict, String) {
    let mut output = Vec::new();
    // Children may keep the pipe open, so only the exit ends the check.
    let exit = tokio::select! {
        exit = timeout(time_max, group.wait()) => exit.ok(),
        () = read_without_end(pipe, &mut output) => None,
    };
    drop(group);
    // The runtime may not have noticed the last output yet.
    let _is_empty = read_once(&mut output, |buffer| Ok(rustix::io::read(pipe, buffer)?));
    let output = String::from_utf8_lossy(&output).trim().to_owned();
    match exit {
        None => (
            Verdict::Critical,
            format!("killed after {time_max:?} without an exit. {output}"),
        ),
        Some(Err(error)) => (Verdict::Critical, format!("cannot wait for the script: {error}")),
        Some(Ok(status)) if status.success() => (Verdict::Passing, output),
        Some(Ok(status)) => {
            let warns = status.code() == Some(1);
            let verdict = if warns { Verdict::Warning } else { Verdict::Critical };
            (verdict, if output.is_empty() { status.to_string() } else { output })
        }
    }
}

async fn read_without_end(pipe: &Receiver, output: &mut Vec<u8>) {
    let mut total: usize = 0;
    while pipe.readable().await.is_ok() {
        match read_once(output, |buffer| pipe.try_read(buffer)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => break,
            Ok(len) => total = total.saturating_add(len),
        }
        if total > UNPACED_LEN {
            sleep(READ_PAUSE).await;
        }
    }
    pending::<()>().await;
}

/// Not async, so that the buffer is no part of the future of each check.
#[expect(
    clippy::large_stack_arrays,
    reason = "the function calls nothing that needs much stack"
)]
fn read_once(output: &mut Vec<u8>, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) -> io::Result<usize> {
    let mut buffer = [0; READ_LEN];
    let len = read(&mut buffer)?;
    output.extend_from_slice(&buffer[..len.min(OUTPUT_LEN_MAX - output.len())]);
    Ok(len)
}

// === impl ProcessGroup ===

impl ProcessGroup {
    /// Starts a command as the leader of a new group.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let child = command.process_group(0).spawn()?;
        let id = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(Self { child, id })
    }

    /// The input of the command, if it is a pipe.
    pub fn take_stdin(&mut self) -> Option<ChildStdin> {
        self.child.stdin.take()
    }

    /// Waits for the exit of the leader.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Lets the remaining processes continue.
    pub fn release(mut self) {
        self.id = None;
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            let _is_empty = kill_process_group(id, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    async fn shell(script: &str, time_max: Duration) -> (Verdict, String) {
        let (verdict, output) = run("sh", &["-c".to_owned(), script.to_owned()], time_max).await;
        (verdict, output.to_string())
    }

    async fn assert_ends(process: &str) {
        let is_alive = || fs::read(format!("/proc/{process}/cmdline")).is_ok_and(|line| !line.is_empty());
        let ended = timeout(LONG, async {
            while is_alive() {
                sleep(Duration::from_millis(10)).await;
            }
        });
        assert!(ended.await.is_ok(), "the process {process} still runs");
    }

    #[tokio::test]
    async fn exit_code_decides_the_verdict() {
        for (script, verdict, output) in [
            ("echo fine; echo also >&2", Verdict::Passing, "fine\nalso"),
            ("echo slow; exit 1", Verdict::Warning, "slow"),
            ("exit 2", Verdict::Critical, "exit status: 2"),
            ("kill -KILL $$", Verdict::Critical, "signal: 9 (SIGKILL)"),
        ] {
            assert_eq!(shell(script, LONG).await, (verdict, output.to_owned()), "{script}");
        }
        assert_eq!(run("no-such-program", &[], LONG).await.0, Verdict::Critical);
    }

    #[tokio::test]
    async fn long_output_is_shortened_and_endless_output_times_out() {
        let (verdict, output) = shell("yes | head -c 400000", LONG).await;
        assert_eq!((verdict, output.len()), (Verdict::Passing, 256));
        let (verdict, output) = shell("yes", Duration::from_millis(200)).await;
        assert!(verdict == Verdict::Critical && output.starts_with("killed after 200ms"));
    }

    #[tokio::test]
    async fn children_are_killed_when_the_script_exits() {
        let (verdict, child) = shell("sleep 600 & echo $!", LONG).await;
        assert_eq!(verdict, Verdict::Passing);
        assert_ends(&child).await;
    }

    #[tokio::test]
    async fn program_that_other_users_can_write_is_not_run() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("check");
        fs::write(&path, "#!/bin/sh\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
        let path = path.to_str().unwrap();
        for words in [
            vec![path],
            vec!["sh", path],
            vec!["sh", "-e", path],
            vec!["sh", "-c", path],
            vec!["env", "sh", path],
            vec!["timeout", "5", path],
        ] {
            let arguments: Vec<String> = words[1..].iter().map(ToString::to_string).collect();
            let (verdict, output) = run(words[0], &arguments, LONG).await;
            assert_eq!(verdict, Verdict::Critical);
            assert!(output.as_str().contains(" can write "), "{output}");
        }
    }
}
