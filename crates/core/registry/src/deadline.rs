//! Deadlines of requests.

use std::{sync::Arc, time::Duration};

use quorate_model::Clock;
use tokio::time::timeout;

/// The time by which an operation has to end.
#[derive(Debug, Clone)]
pub(crate) struct Deadline {
    clock: Arc<dyn Clock>,
    at: Duration,
}

/// The error of an operation after its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeadlinePassed;

// === impl Deadline ===

impl Deadline {
    /// A deadline `time_left` from now.
    pub(crate) fn after(clock: Arc<dyn Clock>, time_left: Duration) -> Self {
        let at = clock.now().saturating_add(time_left);
        Self { clock, at }
    }

    /// A deadline `time_max` from now, or this one if it is earlier.
    pub(crate) fn at_most(&self, time_max: Duration) -> Self {
        let at = self.at.min(self.clock.now().saturating_add(time_max));
        let clock = Arc::clone(&self.clock);
        Self { clock, at }
    }

    /// The remaining time.
    pub(crate) fn left(&self) -> Result<Duration, DeadlinePassed> {
        let left = self.at.saturating_sub(self.clock.now());
        if left.is_zero() { Err(DeadlinePassed) } else { Ok(left) }
    }

    /// Waits for `future`, until the deadline at most.
    pub(crate) async fn wait_for<T>(&self, future: impl Future<Output = T>) -> Result<T, DeadlinePassed> {
        timeout(self.left()?, future).await.map_err(|_| DeadlinePassed)
    }
}
