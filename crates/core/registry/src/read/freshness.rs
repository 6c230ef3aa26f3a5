//! The freshness of this member, which is always measured.
//!
//! A quorum confirms a read index after a time on the clock of this member. Once the member has applied that index, it
//! has applied everything that was acknowledged before that time.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The time at which this member was last known to be up to date.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// Nanoseconds on the member's clock plus one; 0 before the first measurement.
    as_of: AtomicU64,
}

// === impl Freshness ===

impl Freshness {
    /// Records that the view contains everything that was acknowledged before `moment`.
    pub(crate) fn note(&self, moment: Duration) {
        // Five centuries fit into 64 bits of nanoseconds.
        let nanos = u64::try_from(moment.as_nanos()).unwrap_or(u64::MAX - 1);
        self.as_of.fetch_max(nanos + 1, Ordering::AcqRel);
    }

    /// The last recorded time. A view that is loaded afterwards is at least as fresh.
    pub(crate) fn as_of(&self) -> Option<Duration> {
        let nanos = self.as_of.load(Ordering::Acquire).checked_sub(1)?;
        Some(Duration::from_nanos(nanos))
    }
}

/// The maximum age of a view that was up to date at `as_of`. It is rounded up to milliseconds, and 5 % longer than
/// measured, because the rates of clocks may differ by as much.
pub(crate) fn staleness(as_of: Duration, now: Duration) -> Duration {
    let measured_ns = now.saturating_sub(as_of).as_nanos();
    let reported_ms = (measured_ns * 21).div_ceil(20 * 1_000_000);
    Duration::from_millis(u64::try_from(reported_ms).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn freshness_is_unknown_before_the_first_measurement() {
        let freshness = Freshness::default();
        assert_eq!(freshness.as_of(), None);
        freshness.note(Duration::ZERO);
        assert_eq!(freshness.as_of(), Some(Duration::ZERO));
    }

    #[test]
    fn late_result_of_an_older_measurement_is_ignored() {
        let freshness = Freshness::default();
        freshness.note(Duration::from_secs(9));
        freshness.note(Duration::from_secs(4));
        assert_eq!(freshness.as_of(), Some(Duration::from_secs(9)));
    }

    #[test]
    fn staleness_is_rounded_up_and_includes_clock_drift() {
        let after = |elapsed| staleness(Duration::from_secs(7), Duration::from_secs(7) + elapsed).as_millis();
        assert_eq!(after(Duration::ZERO), 0);
        assert_eq!(after(Duration::from_nanos(1)), 1);
        assert_eq!(after(Duration::from_millis(100)), 105);
        assert_eq!(after(Duration::from_millis(101)), 107);
        assert_eq!(after(Duration::from_secs(3_600)), 3_780_000);
    }

    proptest! {
        #[test]
        fn staleness_is_never_understated(as_of_ns in 0..u64::MAX / 2, elapsed_ns in 0..u64::MAX / 2) {
            let as_of = Duration::from_nanos(as_of_ns);
            let reported = staleness(as_of, as_of + Duration::from_nanos(elapsed_ns));
            prop_assert!(reported.as_nanos() * 100 >= u128::from(elapsed_ns) * 105);
            prop_assert_eq!(reported.subsec_nanos() % 1_000_000, 0);
        }
    }
}
