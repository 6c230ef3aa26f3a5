//! Checks that one watcher receives each change once and in order.

use std::collections::BTreeSet;

use super::ack_times::AckTimes;

/// Most skipped changes that are tracked, because they may still arrive. All others count as lost at once, which bounds
/// the memory for a watcher that receives next to nothing.
const SKIPPED_MAX: usize = 1_024;

/// Delivery errors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    /// Changes that were never delivered.
    pub(crate) lost: u64,
    /// Changes that were delivered again.
    pub(crate) repeated: u64,
    /// Changes that were delivered after a later one, and states that were older than the last change.
    pub(crate) reordered: u64,
    /// Resets: full states in place of changes, other than the first.
    pub(crate) resets: u64,
    /// Changes that these states cover. They were not delivered one by one, and are not lost.
    pub(crate) covered: u64,
}

/// Delivery state of one watcher.
#[derive(Debug, Default)]
pub(crate) struct DeliveryTracker {
    /// Newest delivered change; none before the first state.
    newest: Option<u64>,
    /// Earlier changes that were not delivered, but may still arrive.
    skipped: BTreeSet<u64>,
}

// === impl Faults ===

impl Faults {
    pub(crate) fn add(&mut self, other: Self) {
        self.lost += other.lost;
        self.repeated += other.repeated;
        self.reordered += other.reordered;
        self.resets += other.resets;
        self.covered += other.covered;
    }
}

// === impl DeliveryTracker ===

impl DeliveryTracker {
    /// Newest delivered change; none before the first state.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.newest
    }

    /// Records a full state, which covers all changes up to `sequence`.
    pub(crate) fn record_state(&mut self, sequence: u64) -> Faults {
        let Some(newest) = self.newest.replace(sequence) else {
            return Faults::default();
        };
        // Changes skipped before the previous newest one are lost: the state does not count as their delivery.
        let lost = self.skipped.len() as u64;
        self.skipped.clear();
        Faults {
            lost,
            reordered: u64::from(sequence < newest),
            resets: 1,
            covered: sequence.saturating_sub(newest),
            ..Faults::default()
        }
    }

    /// Records a delivered change. Failed changes may be missing.
    pub(crate) fn record_change(&mut self, sequence: u64, ack_times: &AckTimes) -> Faults {
        let newest = self.newest.unwrap_or_default();
        let mut faults = Faults::default();
        if sequence <= newest {
            if self.skipped.remove(&sequence) {
                faults.reordered = 1;
            } else if ack_times.is_certain(sequence) {
                faults.repeated = 1;
            }
            // A failed change may take effect after its successor.
            return faults;
        }
        for skipped in (newest + 1..sequence).filter(|skipped| ack_times.is_certain(*skipped)) {
            if self.skipped.len() < SKIPPED_MAX {
                self.skipped.insert(skipped);
            } else {
                faults.lost += 1;
            }
        }
        self.newest = Some(sequence);
        faults
    }

    /// Counts the missing deliveries of all changes up to `last`.
    pub(crate) fn finish(self, last: u64, ack_times: &AckTimes) -> Faults {
        let missing = self.newest.unwrap_or_default() + 1..=last;
        let pending = missing.filter(|sequence| ack_times.is_certain(*sequence)).count();
        Faults {
            lost: (self.skipped.len() + pending) as u64,
            ..Faults::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten acknowledged changes, except for the ninth, which failed.
    fn ack_times() -> AckTimes {
        let ack_times = AckTimes::new(10);
        for sequence in 1..=10 {
            match sequence {
                9 => ack_times.failed(sequence),
                _ => ack_times.acknowledged(sequence, ack_times.now_us()),
            }
        }
        ack_times
    }

    fn deliver(changes: &[u64]) -> Faults {
        let (ack_times, mut tracker, mut faults) = (ack_times(), DeliveryTracker::default(), Faults::default());
        faults.add(tracker.record_state(0));
        for &sequence in changes {
            faults.add(tracker.record_change(sequence, &ack_times));
        }
        faults.add(tracker.finish(10, &ack_times));
        faults
    }

    #[test]
    fn changes_in_order_are_no_fault_and_a_failed_one_may_be_missing() {
        assert_eq!(deliver(&[1, 2, 3, 4, 5, 6, 7, 8, 10]), Faults::default());
        assert_eq!(deliver(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]), Faults::default());
        assert_eq!(deliver(&[1, 2, 3, 4, 5, 6, 7, 8, 10, 9]), Faults::default());
    }

    #[test]
    fn missing_changes_are_lost() {
        let lost = |lost| Faults {
            lost,
            ..Faults::default()
        };
        assert_eq!(deliver(&[1, 2, 5, 6, 7, 8, 10]), lost(2));
        assert_eq!(deliver(&[1, 2, 3, 4, 5, 6]), lost(3));
        assert_eq!(deliver(&[]), lost(9));
    }

    #[test]
    fn duplicates_and_late_changes_are_counted() {
        let faults = deliver(&[1, 2, 2, 4, 3, 3, 5, 6, 7, 8, 10]);
        let expected = Faults {
            repeated: 2,
            reordered: 1,
            ..Faults::default()
        };
        assert_eq!(faults, expected);
    }

    #[test]
    fn reset_covers_skipped_changes_but_not_earlier_gaps() {
        let (ack_times, mut tracker) = (ack_times(), DeliveryTracker::default());
        assert_eq!(tracker.record_state(1), Faults::default());
        assert_eq!(tracker.newest(), Some(1));
        assert_eq!(
            tracker.record_change(3, &ack_times),
            Faults::default(),
            "change 2 may still arrive"
        );
        let faults = tracker.record_state(7);
        let expected = Faults {
            lost: 1,
            resets: 1,
            covered: 4,
            ..Faults::default()
        };
        assert_eq!(faults, expected);
        assert_eq!(tracker.record_change(8, &ack_times), Faults::default());
        let older = tracker.record_state(6);
        assert_eq!((older.resets, older.reordered, older.lost), (1, 1, 0));
        assert_eq!(tracker.record_change(7, &ack_times), Faults::default());
    }

    #[test]
    fn skipped_changes_are_bounded() {
        let last = 10 * SKIPPED_MAX as u64;
        let ack_times = AckTimes::new(last);
        (1..=last).for_each(|sequence| ack_times.acknowledged(sequence, 1));
        let mut tracker = DeliveryTracker::default();
        tracker.record_state(0);
        let faults = tracker.record_change(last, &ack_times);
        assert_eq!(tracker.skipped.len(), SKIPPED_MAX);
        assert_eq!(faults.lost + tracker.finish(last, &ack_times).lost, last - 1);
    }
}
