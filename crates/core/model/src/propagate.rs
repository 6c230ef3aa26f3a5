//! Waiting for the propagation of a write.

use std::{fmt, time::Duration};

use crate::{InvalidValue, limits};

/// Requests that a write waits until every member and watcher has applied it, with a timeout: 1 ms to five minutes, by
/// default ten seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Propagate {
    ms: u64,
    skips_long_missing: bool,
}

// === impl Propagate ===

impl Propagate {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let max = limits::PROPAGATE_MS_MAX;
        if (1..=max).contains(&ms) {
            return Ok(Self { ms, ..Self::default() });
        }
        let problem = format!("{ms} ms is not one of 1–{max}");
        Err(InvalidValue::new("propagation timeout", problem))
    }

    /// Sets whether the write ignores the xDS clients and mirrors that have been missing for over a minute. For a
    /// program that stops whatever the result is.
    #[must_use]
    pub const fn skipping_long_missing(mut self, skips: bool) -> Self {
        self.skips_long_missing = skips;
        self
    }

    /// See [`skipping_long_missing`](Self::skipping_long_missing).
    pub const fn skips_long_missing(self) -> bool {
        self.skips_long_missing
    }

    /// The timeout in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.ms
    }

    /// The timeout.
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.ms)
    }
}

impl Default for Propagate {
    fn default() -> Self {
        Self {
            ms: limits::PROPAGATE_MS_DEFAULT,
            skips_long_missing: false,
        }
    }
}

impl fmt::Display for Propagate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_up_to_five_minutes_and_ten_seconds_by_default() {
        for (ms, fits) in [(0, false), (1, true), (300_000, true), (300_001, false)] {
            assert_eq!(Propagate::from_ms(ms).is_ok(), fits, "{ms}");
        }
        assert_eq!(Propagate::default().as_duration(), Duration::from_secs(10));
    }
}
