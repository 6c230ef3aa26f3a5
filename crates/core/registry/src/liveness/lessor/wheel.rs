//! A hashed timing wheel, which determines when each lease is checked.
//!
//! After Varghese and Lauck, "Hashed and Hierarchical Timing Wheels" (SOSP 1987). A renewal does not change the wheel:
//! a lease is checked when it could have lapsed at the earliest, and inserted again if it has been renewed since.

use std::num::NonZeroU32;

use quorate_model::LeaseId;

/// The duration of a slot in milliseconds.
const SLOT_MS: u64 = 250;

/// The number of slots. A lease that is due in more than a minute is checked once on the way.
const SLOTS: usize = 256;

/// Leases by the time of their next check.
#[derive(Debug)]
pub(super) struct Wheel {
    slots: Vec<Vec<LeaseId>>,
    /// The slot that is taken next.
    next_slot: SlotNumber,
}

/// The number of a slot, counted from the start of the lease clock. It lasts for 34 years. It is never 0, so that an
/// `Option` of it takes no more memory: the table stores one for each lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SlotNumber(NonZeroU32);

// === impl SlotNumber ===

impl SlotNumber {
    /// The last slot that has started at `now_ms`.
    pub(super) fn at(now_ms: u64) -> Self {
        Self::new(now_ms / SLOT_MS)
    }

    fn new(number: u64) -> Self {
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        Self(NonZeroU32::new(number).unwrap_or(NonZeroU32::MIN))
    }

    fn plus(self, slots: usize) -> Self {
        Self::new(u64::from(self.0.get()) + slots as u64)
    }

    fn index(self) -> usize {
        self.0.get() as usize % SLOTS
    }
}

// === impl Wheel ===

impl Wheel {
    /// Creates a wheel that starts at `now_ms`.
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            slots: vec![Vec::new(); SLOTS],
            next_slot: SlotNumber::at(now_ms),
        }
    }

    /// Schedules the check of a lease for `at_ms`, or earlier if that is too far ahead. Returns its slot.
    pub(super) fn insert(&mut self, lease: LeaseId, at_ms: u64) -> SlotNumber {
        let turn = self.slot_for(at_ms);
        self.slots[turn.index()].push(lease);
        turn
    }

    /// Returns the slot in which a lease would be checked that is due at `at_ms`.
    pub(super) fn slot_for(&self, at_ms: u64) -> SlotNumber {
        // Rounded up: never before the time.
        SlotNumber::new(at_ms.div_ceil(SLOT_MS)).clamp(self.next_slot, self.next_slot.plus(SLOTS - 1))
    }

    /// Removes and returns leases that are due for a check by `now_ms`, at most `limit`.
    pub(super) fn take(&mut self, now_ms: u64, limit: usize) -> Vec<LeaseId> {
        let mut taken = Vec::new();
        while self.next_slot <= SlotNumber::at(now_ms) && taken.len() < limit {
            let remaining = limit - taken.len();
            let slot = &mut self.slots[self.next_slot.index()];
            if slot.len() <= remaining {
                // Leases move through all slots, so that each would keep the capacity of the largest burst.
                taken.extend(std::mem::take(slot));
                self.next_slot = self.next_slot.plus(1);
            } else {
                let rest = slot.len() - remaining;
                taken.extend(slot.drain(rest..));
            }
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};

    use super::*;

    #[test]
    fn lease_is_taken_within_one_slot_after_its_time() {
        let mut wheel = Wheel::new(1_000);
        wheel.insert(LeaseId::new(7), 1_600);
        assert_eq!(wheel.take(1_600, 9), []);
        assert_eq!(wheel.take(1_749, 9), []);
        assert_eq!(wheel.take(1_750, 9), [LeaseId::new(7)]);
    }

    #[test]
    fn take_respects_its_limit_and_loses_no_lease() {
        let mut wheel = Wheel::new(0);
        for id in 1..=10 {
            wheel.insert(LeaseId::new(id), 500);
        }
        let mut taken = Vec::new();
        while let batch @ [_, ..] = &*wheel.take(1_000, 4) {
            assert!(batch.len() <= 4);
            taken.extend_from_slice(batch);
        }
        taken.sort_unstable();
        assert_eq!(taken, (1..=10).map(LeaseId::new).collect::<Vec<_>>());
    }

    #[test]
    fn taken_slot_keeps_no_memory() {
        let mut wheel = Wheel::new(0);
        wheel.insert(LeaseId::new(7), 500);
        assert_eq!(wheel.take(500, 9), [LeaseId::new(7)]);
        assert_eq!(wheel.slots.iter().map(Vec::capacity).sum::<usize>(), 0);
    }

    proptest! {
        #[test]
        fn every_lease_is_due_once(
            leases in collection::vec(0_u64..200_000, 0..100),
            steps in collection::vec(1_u64..40_000, 0..40),
        ) {
            let mut wheel = Wheel::new(0);
            for (id, at_ms) in (0..).zip(&leases) {
                wheel.insert(LeaseId::new(id), *at_ms);
            }
            let mut now_ms = 0;
            let mut seen = Vec::new();
            for step in steps.into_iter().chain([400_000]) {
                now_ms += step;
                for lease in wheel.take(now_ms, usize::MAX) {
                    let at_ms = leases[usize::try_from(lease.get()).unwrap()];
                    if at_ms > now_ms {
                        wheel.insert(lease, at_ms);
                    } else {
                        seen.push(lease);
                    }
                }
            }
            seen.sort_unstable();
            prop_assert_eq!(seen, (0..leases.len() as u64).map(LeaseId::new).collect::<Vec<_>>());
        }
    }
}
