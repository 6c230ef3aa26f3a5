//! Signals that stop a long-running command.

use std::future::pending;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::failure::Failure;

/// Handlers for Ctrl-C, for SIGTERM from a process manager, and for the hangup of a closed terminal.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    /// Absent if the process was started with SIGHUP ignored, as by `nohup`: a handler would override that.
    hangup: Option<Signal>,
}

// === impl Signals ===

impl Signals {
    pub(crate) fn install() -> Result<Self, Failure> {
        let hangup = Some(SignalKind::hangup()).filter(|kind| !is_ignored(*kind));
        Ok(Self {
            interrupt: install(SignalKind::interrupt())?,
            terminate: install(SignalKind::terminate())?,
            hangup: hangup.map(install).transpose()?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}

/// Installs a handler for one signal.
pub(crate) fn install(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| Failure::Failed(format!("cannot install a signal handler: {error}")))
}

/// Whether this process ignores a signal.
#[cfg(target_os = "linux")]
pub(crate) fn is_ignored(kind: SignalKind) -> bool {
    let status = procfs::process::Process::myself().and_then(|process| process.status());
    // Bit 0 represents signal 1.
    status.is_ok_and(|status| status.sigign >> (kind.as_raw_value() - 1) & 1 == 1)
}

/// Other operating systems do not report it without `unsafe` code.
#[cfg(not(target_os = "linux"))]
pub(crate) fn is_ignored(_kind: SignalKind) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_detected() {
        assert!(is_ignored(SignalKind::pipe()), "the runtime of Rust ignores SIGPIPE");
        assert!(!is_ignored(SignalKind::alarm()));
    }
}
