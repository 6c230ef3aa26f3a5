//! Times at which the changes were acknowledged.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use tokio::time::Instant;

/// Neither acknowledged nor failed yet.
const PENDING: u64 = 0;

/// Failed: it is unknown whether the change took effect.
const FAILED: u64 = u64::MAX;

/// Acknowledgement time of each change by its sequence number, from 1. Shared between the writer and all watchers,
/// which run on different threads.
#[derive(Debug)]
pub(crate) struct AckTimes {
    began: Instant,
    /// Microseconds since `began`.
    acknowledged: Vec<AtomicU64>,
}

// === impl AckTimes ===

impl AckTimes {
    /// Creates a table for `changes` changes.
    pub(crate) fn new(changes: u64) -> Self {
        Self {
            began: Instant::now(),
            acknowledged: (0..=changes).map(|_| AtomicU64::new(PENDING)).collect(),
        }
    }

    /// Microseconds since the beginning of the run, the time base of all markers. Never [`PENDING`] or [`FAILED`].
    pub(crate) fn now_us(&self) -> u64 {
        let us = u64::try_from(self.began.elapsed().as_micros()).unwrap_or(FAILED);
        us.clamp(1, FAILED - 1)
    }

    /// Highest sequence number that fits.
    pub(crate) fn capacity(&self) -> u64 {
        self.acknowledged.len() as u64 - 1
    }

    pub(crate) fn acknowledged(&self, sequence: u64, at_us: u64) {
        self.set(sequence, at_us);
    }

    pub(crate) fn failed(&self, sequence: u64) {
        self.set(sequence, FAILED);
    }

    fn set(&self, sequence: u64, value: u64) {
        if let Some(slot) = self.slot(sequence) {
            slot.store(value, Ordering::Release);
        }
    }

    /// Whether a change must be delivered: it has not failed.
    pub(crate) fn is_certain(&self, sequence: u64) -> bool {
        self.slot(sequence)
            .is_none_or(|slot| slot.load(Ordering::Acquire) != FAILED)
    }

    /// Time from the acknowledgement of a change until `at_us`. Zero if it was delivered before its acknowledgement.
    pub(crate) fn since_acknowledged(&self, sequence: u64, at_us: u64) -> Duration {
        let acknowledged = self.slot(sequence).map_or(PENDING, |slot| slot.load(Ordering::Acquire));
        match acknowledged {
            PENDING | FAILED => Duration::ZERO,
            us => Duration::from_micros(at_us.saturating_sub(us)),
        }
    }

    fn slot(&self, sequence: u64) -> Option<&AtomicU64> {
        self.acknowledged.get(usize::try_from(sequence).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delivery_time_is_zero_before_the_acknowledgement() {
        let ack_times = AckTimes::new(3);
        assert_eq!((ack_times.now_us(), ack_times.capacity()), (1, 3));
        ack_times.acknowledged(1, 500);
        ack_times.failed(2);
        assert_eq!(ack_times.since_acknowledged(1, 700), Duration::from_micros(200));
        assert_eq!(ack_times.since_acknowledged(1, 400), Duration::ZERO, "delivered before");
        for sequence in [2, 3, 4, u64::MAX] {
            assert_eq!(
                ack_times.since_acknowledged(sequence, 700),
                Duration::ZERO,
                "{sequence}"
            );
        }
        assert_eq!(
            [1, 2, 3, 4].map(|sequence| ack_times.is_certain(sequence)),
            [true, false, true, true]
        );
        tokio::time::advance(Duration::from_millis(2)).await;
        assert_eq!(ack_times.now_us(), 2_000);
    }
}
