//! Detects a log writer that hangs.
//!
//! After a panic in one of sled's threads the writer waits forever; a dead disk has the same effect.

use std::{sync::Arc, time::Duration};

use crate::{Clock, Log, Progress, error::FatalError};

/// Maximum time for which the writer may have work without finishing any of it.
pub const STALL_MAX: Duration = Duration::from_secs(30);

/// Fails a log if its writer makes no progress. A task of the server checks it about every second.
#[derive(Debug)]
pub struct Watchdog {
    log: Log,
    clock: Arc<dyn Clock>,
    seen: Progress,
    seen_at: Duration,
}

// === impl Watchdog ===

impl Watchdog {
    /// Watches the writer of `log`.
    pub fn new(log: Log, clock: Arc<dyn Clock>) -> Self {
        let seen = log.progress();
        let seen_at = clock.now();
        Self {
            log,
            clock,
            seen,
            seen_at,
        }
    }

    /// Checks the progress once. After [`STALL_MAX`] without progress the log fails permanently, which is reported here
    /// and to its `on_fatal` hook.
    pub fn check(&mut self) -> Result<(), FatalError> {
        let progress = self.log.progress();
        let now = self.clock.now();
        if !progress.busy || progress != self.seen {
            self.seen = progress;
            self.seen_at = now;
            return Ok(());
        }
        let stalled = now.saturating_sub(self.seen_at);
        if stalled < STALL_MAX {
            return Ok(());
        }
        Err(self.log.fail(&format!(
            "the log writer has made no progress for {} s",
            stalled.as_secs()
        )))
    }
}
