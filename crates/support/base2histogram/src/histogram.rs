//! A histogram with logarithmic buckets.

use std::marker::PhantomData;

use crate::PercentileStats;

/// Number of buckets for each power of two. Values below this number have a bucket each.
const BUCKETS_PER_POWER: usize = 4;

/// Total number of buckets: for the powers of two from 2² to 2⁶³, and for the values below 2².
const BUCKETS: usize = BUCKETS_PER_POWER * 63;

/// Counts values in buckets that are a quarter of a power of two wide.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; BUCKETS],
    /// Type parameter of the original crate's time slots. openraft uses one unnamed slot.
    slot: PhantomData<T>,
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        Self {
            counts: [0; BUCKETS],
            slot: PhantomData,
        }
    }

    /// Records a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Records a value `times` times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let count = &mut self.counts[bucket_of(value)];
        *count = count.saturating_add(times);
    }

    /// Returns the number of samples and the percentiles; all are 0 for an empty histogram.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.samples(),
            p0_1: self.permille(1),
            p1: self.permille(10),
            p5: self.permille(50),
            p10: self.permille(100),
            p50: self.permille(500),
            p90: self.permille(900),
            p99: self.permille(990),
            p99_9: self.permille(999),
        }
    }

    fn samples(&self) -> u64 {
        self.counts.iter().fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The lower bound of the bucket that contains the given permille of the samples.
    fn permille(&self, permille: u128) -> u64 {
        let rank = (u128::from(self.samples()) * permille).div_ceil(1_000).max(1);
        let mut counted = 0;
        let bucket = self.counts.iter().position(|count| {
            counted += u128::from(*count);
            counted >= rank
        });
        bucket.map_or(0, lower_bound)
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

fn bucket_of(value: u64) -> usize {
    // The highest bit selects the power of two, the next two bits select the quarter.
    let power = value.checked_ilog2().unwrap_or_default() as usize;
    let shift = power.saturating_sub(2);
    let highest_bits = usize::try_from(value >> shift).expect("the value has at most three bits");
    shift * BUCKETS_PER_POWER + highest_bits
}

fn lower_bound(bucket: usize) -> u64 {
    match (bucket / BUCKETS_PER_POWER).checked_sub(1) {
        Some(shift) => ((BUCKETS_PER_POWER + bucket % BUCKETS_PER_POWER) as u64) << shift,
        None => bucket as u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_cover_all_values_without_gaps() {
        for bucket in 0..BUCKETS {
            let lower = lower_bound(bucket);
            assert_eq!(bucket_of(lower), bucket, "{lower}");
            if bucket > 0 {
                assert_eq!(bucket_of(lower - 1), bucket - 1, "{}", lower - 1);
            }
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn percentiles_are_the_lower_bounds_of_their_buckets() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p50, 0);
        histogram.record_n(3, 98);
        histogram.record(5);
        histogram.record(1_000);
        let stats = histogram.percentile_stats();
        assert_eq!((stats.samples, stats.p50, stats.p99, stats.p99_9), (100, 3, 5, 896));
    }
}
