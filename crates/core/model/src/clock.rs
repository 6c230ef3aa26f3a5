//! The clock that is injected into a node, so that a simulated node runs on simulated time.

use std::{fmt, time::Duration};

/// A source of time, which a node receives when it is built.
///
/// Code below the server never reads a system clock.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Monotonic time since an origin that is fixed for the life of the process.
    ///
    /// Comparable only with other readings of the same clock. Never send it to another member.
    fn now(&self) -> Duration;

    /// Milliseconds of wall-clock time since the Unix epoch. For display, and for the expiry of credentials.
    fn wall_ms(&self) -> u64;
}
