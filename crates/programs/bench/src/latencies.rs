//! A histogram of latencies, so that millions of them need little memory.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Precision: a bucket is at most 1 % wide. With one more digit, the histograms of ten thousand callers would need a
/// GB.
const DIGITS: u8 = 2;

/// Longer latencies are recorded as this one.
const LONGEST: Duration = Duration::from_secs(3_600);

/// Histogram of latencies in microseconds.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Latencies {
    counts: Histogram<u64>,
    /// The exact maximum, which the bucket would round.
    longest: Duration,
}

// === impl Latencies ===

impl Default for Latencies {
    fn default() -> Self {
        Self {
            counts: Histogram::new(DIGITS).expect("0 to 5 digits"),
            longest: Duration::ZERO,
        }
    }
}

impl Latencies {
    /// Records the same latency `count` times.
    pub(crate) fn record(&mut self, time: Duration, count: u64) {
        let time = time.min(LONGEST);
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.counts.record_n(us, count).expect("the histogram resizes");
        self.longest = self.longest.max(time);
    }

    /// Adds all latencies of another histogram.
    pub(crate) fn add(&mut self, other: &Self) {
        self.counts.add(&other.counts).expect("the histogram resizes");
        self.longest = self.longest.max(other.longest);
    }

    /// Number of recorded latencies.
    pub(crate) fn count(&self) -> u64 {
        self.counts.len()
    }

    /// Quantile in permille; zero if nothing was recorded.
    #[expect(clippy::cast_precision_loss, reason = "it is at most a thousand")]
    pub(crate) fn quantile(&self, permille: u64) -> Duration {
        let us = self.counts.value_at_quantile(permille as f64 / 1_000.0);
        Duration::from_micros(us).min(self.longest())
    }

    /// Longest latency.
    pub(crate) fn longest(&self) -> Duration {
        self.longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_added_histograms() {
        let mut latencies = Latencies::default();
        assert_eq!(
            (latencies.quantile(500), latencies.longest()),
            (Duration::ZERO, Duration::ZERO)
        );
        latencies.record(Duration::from_micros(10), 50);
        let mut others = Latencies::default();
        others.record(Duration::from_micros(20), 49);
        others.record(Duration::from_millis(3), 1);
        latencies.add(&others);
        assert_eq!(latencies.count(), 100);
        let quantiles = [500, 510, 990, 1_000].map(|permille| latencies.quantile(permille).as_micros());
        assert_eq!(quantiles, [10, 20, 20, 3_000]);
    }

    #[test]
    fn huge_latencies_are_recorded() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::MAX, 1);
        assert!(latencies.quantile(500) >= Duration::from_secs(3_500), "{latencies:?}");
    }
}
