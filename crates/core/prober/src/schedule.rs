//! The schedule: when each target is due, and which due target may start.

use std::{collections::BTreeSet, time::Duration};

use crate::slots::{ProbeSlots, SlotClass};

/// Identifies a target while it is on the list. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TargetId(pub(crate) u64);

/// When a target is due, and the class of the slot that its probe needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    /// The time on the clock of the member.
    pub(crate) at: Duration,
    pub(crate) class: SlotClass,
}

/// Targets that wait to be probed. Their number is limited by that of the targets on the list.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// Targets that are not due yet.
    waiting: BTreeSet<(Due, TargetId)>,
    /// Targets that are due but have no slot yet: one set for each class, ordered by due time.
    ready: [BTreeSet<(Due, TargetId)>; SlotClass::ALL.len()],
    slots: ProbeSlots,
}

// === impl Schedule ===

impl Schedule {
    pub(crate) fn new(slots: ProbeSlots) -> Self {
        Self {
            waiting: BTreeSet::new(),
            ready: Default::default(),
            slots,
        }
    }

    /// Adds a target.
    pub(crate) fn add(&mut self, due: Due, id: TargetId) {
        self.waiting.insert((due, id));
    }

    /// Removes a target that was added with `due` and has not started.
    pub(crate) fn remove(&mut self, due: Due, id: TargetId) {
        if !self.waiting.remove(&(due, id)) {
            self.ready[due.class.index()].remove(&(due, id));
        }
    }

    /// Removes and returns the target that has been due for the longest time among those with a free slot. It occupies
    /// the slot until [`Schedule::release_slot`].
    pub(crate) fn start_next(&mut self, now: Duration) -> Option<(Due, TargetId)> {
        while let Some((due, id)) = self.waiting.pop_first() {
            if due.at > now {
                self.waiting.insert((due, id));
                break;
            }
            self.ready[due.class.index()].insert((due, id));
        }
        let with_slots = SlotClass::ALL.into_iter().filter(|class| self.slots.has_free(*class));
        let oldest = with_slots
            .filter_map(|class| self.ready[class.index()].first().copied())
            .min();
        let (due, id) = oldest?;
        self.ready[due.class.index()].remove(&(due, id));
        self.slots.acquire(due.class);
        Some((due, id))
    }

    /// Releases the slot of a probe that started with this class.
    pub(crate) fn release_slot(&mut self, class: SlotClass) {
        self.slots.release(class);
    }

    /// When the next target becomes due. Targets that are already due and wait for a slot do not count.
    pub(crate) fn next_due_at(&self) -> Option<Duration> {
        self.waiting.first().map(|(due, _)| due.at)
    }

    /// The number of targets that wait for their due time or for a slot.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.ready.iter().map(BTreeSet::len).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(at_ms: u64, class: SlotClass) -> Due {
        let at = Duration::from_millis(at_ms);
        Due { at, class }
    }

    fn schedule(slots: usize) -> Schedule {
        Schedule::new(ProbeSlots::new(slots))
    }

    fn started(schedule: &mut Schedule, now_ms: u64) -> Vec<u64> {
        let now = Duration::from_millis(now_ms);
        std::iter::from_fn(|| schedule.start_next(now).map(|(_, TargetId(id))| id)).collect()
    }

    #[test]
    fn due_targets_start_in_order() {
        let mut schedule = schedule(16);
        schedule.add(due(30, SlotClass::Fast), TargetId(1));
        schedule.add(due(10, SlotClass::Fast), TargetId(2));
        schedule.add(due(20, SlotClass::New), TargetId(3));
        assert_eq!(started(&mut schedule, 9), []);
        assert_eq!(schedule.next_due_at(), Some(Duration::from_millis(10)));
        assert_eq!(started(&mut schedule, 20), [2, 3]);
        assert_eq!(started(&mut schedule, 30), [1]);
        assert_eq!((schedule.next_due_at(), schedule.len()), (None, 0));
    }

    #[test]
    fn targets_with_a_free_slot_overtake_those_without() {
        let mut schedule = schedule(4);
        for id in 0..4 {
            schedule.add(due(id, SlotClass::Slow), TargetId(id));
        }
        schedule.add(due(9, SlotClass::Fast), TargetId(9));
        assert_eq!(started(&mut schedule, 9), [0, 1, 9]);
        schedule.release_slot(SlotClass::Slow);
        assert_eq!(started(&mut schedule, 9), [2]);
        assert_eq!(schedule.next_due_at(), None, "the last target waits for a slot only");
    }

    #[test]
    fn removed_targets_do_not_start() {
        let mut schedule = schedule(4);
        for id in 0..5 {
            schedule.add(due(id, SlotClass::Slow), TargetId(id));
        }
        assert_eq!(started(&mut schedule, 3), [0, 1]);
        schedule.remove(due(2, SlotClass::Slow), TargetId(2));
        schedule.remove(due(4, SlotClass::Slow), TargetId(4));
        schedule.release_slot(SlotClass::Slow);
        schedule.release_slot(SlotClass::Slow);
        assert_eq!(started(&mut schedule, 9), [3]);
    }
}
