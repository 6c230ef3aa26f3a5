//! Histograms of durations, for the metrics of a member.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The upper bounds of the buckets in microseconds. They cover a write to memory as well as a snapshot of a large
/// catalog.
const BOUNDS_US: [u64; 17] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    5_000_000, 10_000_000, 30_000_000,
];

/// Counts durations in fixed buckets. Recording takes a few nanoseconds and no lock.
#[derive(Debug, Default)]
pub struct DurationHistogram {
    buckets: [AtomicU64; BOUNDS_US.len()],
    /// All durations, also those above the last bound.
    count: AtomicU64,
    sum_us: AtomicU64,
}

/// The content of a [`DurationHistogram`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DurationCounts {
    /// For each bucket its upper bound, and the number of durations up to it.
    pub buckets: Vec<(Duration, u64)>,
    /// The number of all durations.
    pub count: u64,
    /// The sum of all durations.
    pub sum: Duration,
}

// === impl DurationHistogram ===

impl DurationHistogram {
    /// Counts a duration.
    pub fn record(&self, duration: Duration) {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us);
        if let Some(bucket) = self.buckets.get(bucket) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_us.fetch_add(us, Ordering::Relaxed);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of counted durations.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// The current content.
    pub fn counts(&self) -> DurationCounts {
        let mut total = 0;
        let buckets = BOUNDS_US.iter().zip(&self.buckets).map(|(bound, bucket)| {
            total += bucket.load(Ordering::Relaxed);
            (Duration::from_micros(*bound), total)
        });
        DurationCounts {
            buckets: buckets.collect(),
            // Read last: a duration that is being recorded may be in its bucket already, and no bucket may exceed the
            // total.
            count: self.count().max(total),
            sum: Duration::from_micros(self.sum_us.load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_up_to_each_bound() {
        let histogram = DurationHistogram::default();
        for us in [0, 100, 101, 250, 30_000_000, 30_000_001] {
            histogram.record(Duration::from_micros(us));
        }
        let counts = histogram.counts();
        let up_to = |bound| {
            counts
                .buckets
                .iter()
                .find(|(known, _)| known.as_micros() == bound)
                .unwrap()
                .1
        };
        assert_eq!(
            (up_to(100), up_to(250), up_to(10_000_000), up_to(30_000_000)),
            (2, 4, 4, 5)
        );
        assert_eq!((counts.count, counts.sum.as_micros()), (6, 60_000_452));
    }
}
