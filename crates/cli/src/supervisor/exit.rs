//! Passes the exit status of a command on to the parent of this process.

use std::{
    ffi::OsString,
    os::unix::process::CommandExt as _,
    process::{Command, ExitCode},
};

use rustix::process::{Signal, WaitStatus, getpid, kill_process};

use super::OWN_BINARY;

/// The program name with which this binary ends itself by a signal.
pub(super) const NAME: &str = "raise-signal";

/// The signals that are raised again. Most others would write a core dump over that of the command.
const RAISED: [Signal; 7] = [
    Signal::HUP,
    Signal::INT,
    Signal::KILL,
    Signal::TERM,
    Signal::ALARM,
    Signal::USR1,
    Signal::USR2,
];

/// The exit code that shells report for a process that a signal has ended.
pub(crate) fn signal_code(signal: i32) -> ExitCode {
    to_exit_code(128 + signal)
}

/// The exit code that shells report for a process.
pub(crate) fn exit_code(status: WaitStatus) -> ExitCode {
    match status.terminating_signal() {
        Some(signal) => signal_code(signal),
        None => status.exit_status().map_or(ExitCode::FAILURE, to_exit_code),
    }
}

/// Ends this process by the signal that has ended the command, or returns the exit code. For systemd, an end by SIGTERM
/// is a success and the code 143 is a failure.
pub(crate) fn exit_like(status: WaitStatus) -> ExitCode {
    let signal = status.terminating_signal();
    if let Some(signal) = signal.filter(|signal| RAISED.iter().any(|raised| raised.as_raw() == *signal)) {
        crate::output::flush_messages();
        // Without `unsafe` code, only a new program removes the signal handlers.
        let _is_unavailable = Command::new(OWN_BINARY).arg0(NAME).arg(signal.to_string()).exec();
    }
    exit_code(status)
}

/// The main function of [`NAME`]. It returns in the first process of a container, which its own signals cannot end.
pub(super) fn raise(arguments: &[OsString]) -> ExitCode {
    let number = arguments.first().and_then(|number| number.to_str()?.parse().ok());
    let Some(signal) = number.and_then(Signal::from_named_raw) else {
        return ExitCode::FAILURE;
    };
    let _is_ignored = kill_process(getpid(), signal);
    signal_code(signal.as_raw())
}

fn to_exit_code(code: i32) -> ExitCode {
    ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX))
}
