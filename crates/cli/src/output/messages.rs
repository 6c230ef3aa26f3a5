//! The messages on stderr.

use std::{
    fmt::Display,
    io::{self, Write as _},
    sync::{Arc, OnceLock},
    time::Duration,
};

use quorate_server::LogQueue;

use super::escape_invisible;

/// The longest delay of an exit by a reader that hangs.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// Prints a message as one line.
pub(crate) fn print_message(text: impl Display) {
    let line = format!("quorate: {}\n", escape_invisible(&text.to_string()));
    // If stderr is closed, there is nowhere left to report the error.
    let _failed = match QUEUE.get() {
        Some(queue) => queue.as_ref().write_all(line.as_bytes()),
        None => io::stderr().write_all(line.as_bytes()),
    };
}

/// Lets a thread write all further messages, so that a reader that hangs cannot stop renewals and checks.
pub(crate) fn queue_messages() {
    let queue = Arc::new(LogQueue::default());
    if Arc::clone(&queue).start().is_ok() {
        _ = QUEUE.set(queue);
    }
}

/// Has to be called before the process ends.
pub(crate) fn flush_messages() {
    if let Some(queue) = QUEUE.get() {
        LogQueue::flush(queue, FLUSH_TIMEOUT);
    }
}
