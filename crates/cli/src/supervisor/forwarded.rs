//! Handlers for the signals that are passed on to a command.

use std::{fs::File, future::poll_fn, task::Poll};

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::{failure::Failure, signals};

/// The highest number of a signal on any system.
pub(super) const NUMBER_MAX: u8 = 128;

/// The signals that ask a command to stop. Others, such as SIGHUP, make many programs reload.
pub(super) const STOP: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];

/// These signals cannot be caught, or report events of the receiving process.
const NOT_FORWARDED: [Signal; 8] = [
    Signal::KILL,
    Signal::STOP,
    Signal::CHILD,
    Signal::PIPE,
    Signal::ILL,
    Signal::FPE,
    Signal::SEGV,
    Signal::BUS,
];

/// With a terminal, these signals must suspend this process, or the shell would not get the terminal back.
const JOB_CONTROL: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// A terminal or its shell sends these signals to the whole process group.
const FROM_TERMINAL: [Signal; 4] = [Signal::INT, Signal::QUIT, Signal::WINCH, Signal::CONT];

/// These signals neither end nor suspend a process without a handler.
const HARMLESS: [Signal; 3] = [Signal::WINCH, Signal::CONT, Signal::URG];

/// Handlers for the signals that are passed on.
pub(crate) struct ForwardedSignals {
    handlers: Vec<(Signal, unix::Signal)>,
    /// The signals that were ignored at the start, as after `nohup`.
    ignored: Vec<Signal>,
}

/// The signal with this number, which may be a real-time signal.
#[cfg(target_os = "linux")]
pub(super) fn from_number(number: i32) -> Option<Signal> {
    rustix_libc_wrappers::process::SignalExt::from_raw(number)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn from_number(number: i32) -> Option<Signal> {
    Signal::from_named_raw(number)
}

pub(super) fn may_be_from_terminal(signal: Signal) -> bool {
    FROM_TERMINAL.contains(&signal) && has_terminal()
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

// === impl ForwardedSignals ===

impl ForwardedSignals {
    /// Ignored signals get no handler yet, so that the command inherits them as ignored.
    pub(crate) fn install() -> Result<Self, Failure> {
        let (ignored, caught): (Vec<_>, Vec<_>) = (1..=i32::from(NUMBER_MAX))
            .filter_map(from_number)
            .filter(|signal| !NOT_FORWARDED.contains(signal))
            .filter(|signal| !(JOB_CONTROL.contains(signal) && has_terminal()))
            .partition(|signal| signals::is_ignored(SignalKind::from_raw(signal.as_raw())));
        let mut handlers = Vec::new();
        for signal in caught {
            match handler(signal) {
                Err(error) if STOP.contains(&signal) => return Err(error),
                // Emulators such as QEMU reserve some real-time signals.
                result => handlers.extend(result),
            }
        }
        Ok(Self { handlers, ignored })
    }

    /// Also catches the ignored signals, because the started command may install handlers for them.
    pub(super) fn catch_ignored(&mut self) {
        self.handlers.extend(self.ignored.iter().copied().flat_map(handler));
    }

    /// Whether a signal asks this process to stop.
    pub(crate) fn is_stop(&self, signal: Signal) -> bool {
        STOP.contains(&signal) && !self.ignored.contains(&signal)
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut handlers = self.handlers.iter_mut();
            let received =
                handlers.find_map(|(signal, handler)| handler.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for a signal that would end this process without its handlers.
    pub(crate) async fn next_fatal(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if !(HARMLESS.contains(&signal) || JOB_CONTROL.contains(&signal) || self.ignored.contains(&signal)) {
                return signal;
            }
        }
    }
}

fn handler(signal: Signal) -> Result<(Signal, unix::Signal), Failure> {
    Ok((signal, signals::install(SignalKind::from_raw(signal.as_raw()))?))
}
