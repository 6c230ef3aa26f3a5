//! Consistency of reads.

use std::{fmt, num::NonZeroU64, time::Duration};

use crate::{Epoch, InvalidValue, Revision};

/// Consistency of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// Returns the current view of the queried member, immediately.
    #[default]
    Stale,
    /// Returns a view with a limited staleness.
    Bounded {
        /// Maximum staleness.
        max_staleness: MaxStaleness,
    },
    /// Returns a view that includes a revision that the client has already seen.
    AtLeast {
        /// The epoch of that revision. The current one, if absent.
        epoch: Option<Epoch>,
        /// The revision.
        revision: Revision,
    },
    /// Returns a view that includes all writes acknowledged before the read.
    Linearizable,
}

/// How far a view may lag behind the cluster: at least 1 ms. No member can guarantee less.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MaxStaleness(NonZeroU64);

// === impl MaxStaleness ===

impl MaxStaleness {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        NonZeroU64::new(ms).map(Self).ok_or_else(|| {
            InvalidValue::new(
                "staleness",
                "0 ms is not possible; use at least 1 ms, or a linearizable read",
            )
        })
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0.get()
    }

    /// The duration.
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.0.get())
    }
}

impl fmt::Display for MaxStaleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_staleness_is_at_least_1_ms() {
        assert!(MaxStaleness::from_ms(0).is_err());
        assert_eq!(
            MaxStaleness::from_ms(1).unwrap().as_duration(),
            Duration::from_millis(1)
        );
        assert_eq!(MaxStaleness::from_ms(u64::MAX).unwrap().as_ms(), u64::MAX);
    }
}
