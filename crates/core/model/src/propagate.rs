//! Waiting for the propagation of a write.

use std::{fmt, time::Duration};

use crate::{InvalidValue, limits};

/// Requests that a write waits until every member and client has applied it, with a timeout: 1 ms to ten minutes, by
/// default 80 seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Propagate {
    ms: u64,
}

// === impl Propagate ===

impl Propagate {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let max = limits::PROPAGATE_MS_MAX;
        if (1..=max).contains(&ms) {
            return Ok(Self { ms });
        }
        let problem = format!("{ms} ms is not one of 1–{max}");
        Err(InvalidValue::new("propagation timeout", problem))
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
    fn timeout_is_up_to_ten_minutes_and_80_seconds_by_default() {
        for (ms, fits) in [(0, false), (1, true), (600_000, true), (600_001, false)] {
            assert_eq!(Propagate::from_ms(ms).is_ok(), fits, "{ms}");
        }
        assert_eq!(Propagate::default().as_duration(), Duration::from_secs(80));
    }
}
