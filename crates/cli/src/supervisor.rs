//! Runs the command of `lock run` or `run`, and ends it together with all processes that it has started.
//!
//! The command stays in the process group of its caller, so that it can use the terminal, and Ctrl-Z stops it together
//! with the renewals. On Linux, its processes are found by their parents instead. A supervisor process runs between
//! the caller and the command, and each of the two ends the command if the other one is killed. The supervisor also
//! knows how long a lock is valid, so that it ends the command in time while `lock run` is paused.

mod channel;
mod descendants;
mod exit;
mod forwarded;
mod stop;
mod tree;

use std::{
    ffi::{OsStr, OsString},
    fmt::Display,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Command, ExitCode},
    sync::Arc,
    time::Duration,
};

use rustix::process::{WaitStatus, getpid};

use self::channel::{CallerChannel, Event, SupervisorChannel};
pub(crate) use self::{
    exit::{exit_code, exit_like, signal_code},
    forwarded::ForwardedSignals,
    tree::{ProcessTree, reap_orphans},
};
use crate::{failure::Failure, output, runtime::run_on_this_thread};

/// The program names with which this binary acts as a supervisor. Without `quorate` in them, the supervisor survives a
/// kill of all processes with that name.
const LOCK_NAME: &str = "lock-supervisor";
const RUN_NAME: &str = "run-supervisor";

/// This path stays valid if an upgrade replaces the binary.
pub(crate) const OWN_BINARY: &str = "/proc/self/exe";

/// The interval at which the supervisor checks its deadline, and at which SIGKILL is repeated for new processes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    let ended = |reason: &str, effect: &str| match name {
        LOCK_NAME => Failure::LockLost(format!("{reason}, so its command was {effect}")),
        _ => Failure::Failed(format!("`quorate run` was killed, so its command was {effect}")),
    };
    run_on_this_thread(async {
        let mut signals = ForwardedSignals::install()?;
        let (mut caller, stdin) = CallerChannel::open().map_err(|error| misuse(&error))?;
        caller.time_left().map_err(|reason| ended(reason, "not started"))?;
        let stdin = descendants::distinct_input(stdin);
        let mut tree = ProcessTree::spawn_with_input(Command::new(program).args(arguments), Some(&stdin))?;
        signals.catch_ignored();
        output::queue_messages();
        let mut has_exited = false;
        let result = loop {
            let progress = async {
                if has_exited {
                    return Some(tree.finished().await);
                }
                tree.command_exited().await;
                None
            };
            tokio::select! {
                biased;
                signal = signals.next() => tree.observe(signal),
                status = progress => {
                    if let Some(status) = status {
                        break Ok(status);
                    }
                    caller.report_exit();
                    has_exited = true;
                }
                event = caller.next() => match event {
                    Event::Signal(signal) => tree.forward(signal),
                    Event::End(reason) => break Err(ended(reason, "ended")),
                },
            }
        };
        tree.end().await;
        result
    })
}

/// Starts a program with its arguments and further environment variables. On Linux, a supervisor ends it when this
/// process ends, and at the `deadline` of a lock, unless its channel extends that.
pub(crate) fn start(
    words: &[OsString],
    variables: &[(&str, &str)],
    deadline: Option<Duration>,
    signals: &mut ForwardedSignals,
) -> Result<ProcessTree, Failure> {
    let name = if deadline.is_some() { LOCK_NAME } else { RUN_NAME };
    let failed = |problem: &dyn Display| Failure::Failed(format!("cannot start {name}: {problem}"));
    let variables = variables.iter().copied();
    let is_linux = cfg!(target_os = "linux");
    let tree = if is_linux && Path::new(OWN_BINARY).exists() {
        let opened = SupervisorChannel::open(deadline.unwrap_or(Duration::MAX));
        let (channel, socket) = opened.map_err(|error| failed(&error))?;
        let mut command = Command::new(OWN_BINARY);
        let mut tree = ProcessTree::spawn(command.arg0(name).args(words).envs(variables).stdin(socket))?;
        tree.supervisor = Some(Arc::new(channel));
        tree
    } else if !is_linux || (deadline.is_none() && getpid().is_init()) {
        // The kernel ends all processes of a container together with the first one.
        // A lock still needs the supervisor, which ends the command while this process is paused.
        let (program, arguments) = words.split_first().ok_or_else(|| failed(&"no command"))?;
        ProcessTree::spawn(Command::new(program).args(arguments).envs(variables))?
    } else {
        return Err(Failure::NotStarted {
            message: format!("cannot start {name}: mount /proc, where it finds the processes of the command"),
            is_missing: true,
        });
    };
    signals.catch_ignored();
    Ok(tree)
}
