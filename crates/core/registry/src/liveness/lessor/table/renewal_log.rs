//! The log of renewals that a leader replicates, in the order in which they were made.

use std::collections::VecDeque;

use quorate_model::LeaseId;

/// The most renewals that are retained. A member that has not received an older one receives the whole table.
const RETAINED_MAX: usize = 1 << 20;

/// Renewals in order. Each has a position.
#[derive(Debug, Default)]
pub(super) struct RenewalLog {
    leases: VecDeque<LeaseId>,
    /// The position of the first one.
    start: u64,
}

// === impl RenewalLog ===

impl RenewalLog {
    pub(super) fn push(&mut self, lease: LeaseId) {
        if self.leases.len() >= RETAINED_MAX {
            self.leases.pop_front();
            self.start += 1;
        }
        self.leases.push_back(lease);
    }

    /// Drops the renewals before `position`, and the memory of an earlier backlog.
    pub(super) fn trim(&mut self, position: u64) {
        let len = self.leases.len();
        let count = usize::try_from(position.saturating_sub(self.start))
            .unwrap_or(len)
            .min(len);
        self.leases.drain(..count);
        self.start += count as u64;
        // By the length before the trim, so that a steady rate needs no allocation.
        if self.leases.capacity() > 4 * len {
            self.leases.shrink_to(2 * len);
        }
    }

    /// The position after the last renewal.
    pub(super) fn end(&self) -> u64 {
        self.start + self.leases.len() as u64
    }

    /// Returns the leases from position `from` on, at most `limit`, in ascending order without duplicates, and the
    /// position after them. `None` if some of them are no longer retained.
    pub(super) fn range_from(&self, from: u64, limit: usize) -> Option<(Vec<LeaseId>, u64)> {
        let skipped = usize::try_from(from.checked_sub(self.start)?).ok()?;
        let count = self.leases.len().checked_sub(skipped)?.min(limit);
        let mut leases: Vec<LeaseId> = self.leases.range(skipped..skipped + count).copied().collect();
        leases.sort_unstable();
        leases.dedup();
        Some((leases, from + count as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trim_keeps_positions_and_frees_memory() {
        let mut updates = RenewalLog::default();
        for id in 0..1_000 {
            updates.push(LeaseId::new(id));
        }
        updates.trim(999);
        updates.trim(5);
        assert_eq!(updates.range_from(998, 9), None);
        assert_eq!(updates.range_from(999, 9), Some((vec![LeaseId::new(999)], 1_000)));
        assert!(updates.leases.capacity() < 100);
        updates.trim(u64::MAX);
        assert_eq!(updates.range_from(1_000, 9), Some((Vec::new(), 1_000)));
    }

    #[test]
    fn range_contains_each_lease_once_and_is_absent_if_not_retained() {
        let mut updates = RenewalLog::default();
        for id in [5, 3, 5] {
            updates.push(LeaseId::new(id));
        }
        let range = |ids: &[u64], next| Some((ids.iter().map(|id| LeaseId::new(*id)).collect(), next));
        assert_eq!(updates.range_from(0, 9), range(&[3, 5], 3));
        assert_eq!(updates.range_from(1, 1), range(&[3], 2));
        assert_eq!(updates.range_from(3, 9), range(&[], 3));
        assert_eq!(updates.range_from(4, 9), None);
        updates.start = 2;
        assert_eq!(updates.range_from(1, 9), None);
        assert_eq!(updates.end(), 5);
    }
}
