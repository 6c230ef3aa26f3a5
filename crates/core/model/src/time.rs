//! The time on which the cluster agrees.

use std::fmt;

/// Log time: milliseconds since about the bootstrap of the cluster.
///
/// Each log entry has a timestamp of its leader. The log time is the highest timestamp applied so far. It is the same
/// on all members that applied the same entries, never decreases, and does not advance without a leader. All decisions
/// of the cluster that depend on time use it. Wall clocks are for display only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogTime(u64);

impl LogTime {
    /// The initial time.
    pub const ZERO: Self = Self(0);

    /// The time `ms` milliseconds after the initial time.
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// Milliseconds since the initial time.
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// The time `ms` milliseconds later, or the maximum.
    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds from `earlier` to this time. 0 if this is not later.
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for LogTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_time_arithmetic_saturates() {
        let (start, late) = (LogTime::from_ms(5), LogTime::from_ms(8));
        assert_eq!(start.plus_ms(3), late);
        assert_eq!(start.plus_ms(u64::MAX), LogTime::from_ms(u64::MAX));
        assert_eq!((late.ms_since(start), start.ms_since(late)), (3, 0));
    }
}
