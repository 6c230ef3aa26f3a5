//! The terms of strict leases.

use std::time::Duration;

use super::limits::LOCK_DELAY_MS_MAX;
use crate::InvalidValue;

/// How long the keys of a strict lease cannot be acquired after it has lapsed: 0 to 60 s, by default 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LockDelay(u64);

impl LockDelay {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        if ms > LOCK_DELAY_MS_MAX {
            let problem = format!("{ms} ms is not one of 0–{LOCK_DELAY_MS_MAX}");
            return Err(InvalidValue::new("lock delay", problem));
        }
        Ok(Self(ms))
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

impl TryFrom<Duration> for LockDelay {
    type Error = InvalidValue;

    fn try_from(delay: Duration) -> Result<Self, InvalidValue> {
        Self::from_ms(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
    }
}
