//! Timing and thresholds of checks.

use std::time::Duration;

use crate::{InvalidValue, limits};

/// The fields of a [`Pace`], not validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PaceParts {
    /// Time between two probes, in milliseconds.
    pub interval_ms: u64,
    /// Timeout of a probe, in milliseconds. At most the interval.
    pub timeout_ms: u64,
    /// Consecutive successes after which the check passes.
    pub rise: u32,
    /// Consecutive failures after which the check is critical.
    pub fall: u32,
}

/// Interval and timeout of a check, and how many consecutive results change its health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Pace {
    interval_ms: u32,
    timeout_ms: u32,
    rise: u8,
    fall: u8,
}

// === impl PaceParts ===

impl PaceParts {
    /// Default time between two probes, in milliseconds.
    pub const INTERVAL_MS_DEFAULT: u64 = 10_000;

    /// Default timeout of a probe, in milliseconds. If the interval is shorter, the default is the interval.
    pub const TIMEOUT_MS_DEFAULT: u64 = 2_000;

    /// Default number of consecutive successes after which a check passes.
    pub const RISE_DEFAULT: u32 = 2;

    /// Default number of consecutive failures after which a check is critical.
    pub const FALL_DEFAULT: u32 = 3;
}

impl Default for PaceParts {
    fn default() -> Self {
        Self {
            interval_ms: Self::INTERVAL_MS_DEFAULT,
            timeout_ms: Self::TIMEOUT_MS_DEFAULT,
            rise: Self::RISE_DEFAULT,
            fall: Self::FALL_DEFAULT,
        }
    }
}

// === impl Pace ===

impl Pace {
    /// Validates the fields.
    pub fn new(parts: PaceParts) -> Result<Self, InvalidValue> {
        let interval_min = limits::CHECK_INTERVAL_MS_MIN;
        let interval_max = limits::CHECK_INTERVAL_MS_MAX;
        let interval_ms = within("interval_ms", parts.interval_ms, interval_min, interval_max)?;
        let timeout_min = limits::CHECK_TIMEOUT_MS_MIN;
        let timeout_ms = within("timeout_ms", parts.timeout_ms, timeout_min, parts.interval_ms)?;
        let streak = |what, results: u32| within(what, results, 1, limits::CHECK_STREAK_MAX.into());
        let rise = streak("rise", parts.rise)?;
        let fall = streak("fall", parts.fall)?;
        Ok(Self {
            interval_ms,
            timeout_ms,
            rise,
            fall,
        })
    }

    /// The fields.
    pub fn parts(self) -> PaceParts {
        PaceParts {
            interval_ms: self.interval_ms.into(),
            timeout_ms: self.timeout_ms.into(),
            rise: self.rise.into(),
            fall: self.fall.into(),
        }
    }

    /// Time between two probes.
    pub fn interval(self) -> Duration {
        Duration::from_millis(self.interval_ms.into())
    }

    /// Timeout of a probe. Never longer than the interval.
    pub fn timeout(self) -> Duration {
        Duration::from_millis(self.timeout_ms.into())
    }

    /// Consecutive successes after which the check passes, at least 1.
    pub fn rise(self) -> u8 {
        self.rise
    }

    /// Consecutive failures after which the check is critical, at least 1.
    pub fn fall(self) -> u8 {
        self.fall
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::new(PaceParts::default()).expect("the defaults are within the limits")
    }
}

/// Converts the number to a smaller type if it is within the bounds.
fn within<N, T>(what: &'static str, number: N, min: N, max: N) -> Result<T, InvalidValue>
where
    N: Copy + PartialOrd + std::fmt::Display,
    T: TryFrom<N>,
{
    let narrow = (min..=max)
        .contains(&number)
        .then(|| T::try_from(number).ok())
        .flatten();
    narrow.ok_or_else(|| InvalidValue::new(what, format!("{number} is not one of {min}–{max}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: PaceParts = PaceParts {
        interval_ms: 10_000,
        timeout_ms: 2_000,
        rise: 2,
        fall: 3,
    };

    #[test]
    fn default_pace_is_every_10_seconds() {
        assert_eq!(Pace::default().parts(), DEFAULTS);
        assert_eq!(Pace::default().interval(), Duration::from_secs(10));
        assert_eq!(Pace::default().timeout(), Duration::from_secs(2));
        assert_eq!((Pace::default().rise(), Pace::default().fall()), (2, 3));
    }

    #[test]
    fn values_outside_of_their_range_are_rejected() {
        let pace = |interval_ms, timeout_ms, rise, fall| PaceParts {
            interval_ms,
            timeout_ms,
            rise,
            fall,
        };
        for fine in [
            pace(1_000, 100, 1, 1),
            pace(1_000, 1_000, 10, 10),
            pace(3_600_000, 3_600_000, 1, 10),
        ] {
            assert_eq!(Pace::new(fine).map(Pace::parts), Ok(fine));
        }
        for (bad, what) in [
            (pace(999, 100, 1, 1), "interval_ms"),
            (pace(3_600_001, 100, 1, 1), "interval_ms"),
            (pace(u64::MAX, 100, 1, 1), "interval_ms"),
            (pace(1_000, 99, 1, 1), "timeout_ms"),
            (pace(1_000, 1_001, 1, 1), "timeout_ms"),
            (pace(1_000, 100, 0, 1), "rise"),
            (pace(1_000, 100, 11, 1), "rise"),
            (pace(1_000, 100, 1, 0), "fall"),
            (pace(1_000, 100, 1, u32::MAX), "fall"),
        ] {
            assert_eq!(Pace::new(bad).unwrap_err().what(), what);
        }
    }
}
