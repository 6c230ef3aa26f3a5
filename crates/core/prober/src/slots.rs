//! Slots: limits on the concurrent probes of each duration class.
//!
//! A class shares its limit with the slower ones, so that targets which never respond leave half of the slots to the
//! rest. A name lookup cannot be aborted, and keeps its slot until it ends.

use std::time::Duration;

/// A probe that took longer than this is slow.
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// A probe that took, or may take, longer than this uses the slots for long probes.
const LONG_AFTER: Duration = Duration::from_secs(10);

/// How long a probe is expected to occupy its slot.
///
/// The classes are ordered. The first class may use a quarter of the slots, the first two together a half, and the
/// first three together three quarters. So targets that do not respond leave half of the slots to the others, and
/// targets that were never probed leave a quarter to those that are known to respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SlotClass {
    /// More than 10 s, which the timeout of the check allows.
    Long,
    /// The last probe was slow or timed out.
    Slow,
    /// The target has not been probed yet.
    New,
    /// The last probe was fast.
    Fast,
}

/// The duration of the last probe of a target, and whether it timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastProbe {
    pub(crate) duration: Duration,
    pub(crate) timed_out: bool,
}

/// The slots for probes, and how many of them each class uses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProbeSlots {
    used: [usize; SlotClass::ALL.len()],
    capacity: usize,
}

// === impl SlotClass ===

impl SlotClass {
    pub(crate) const ALL: [Self; 4] = [Self::Long, Self::Slow, Self::New, Self::Fast];

    /// The class of a probe with this `timeout`, given the last probe of the target. A target that timed out is slow
    /// even if its timeout is short: many such targets could otherwise use all slots.
    pub(crate) fn of(last: Option<LastProbe>, timeout: Duration) -> Self {
        let expected = last.map_or(timeout, |last| last.duration);
        match last {
            _ if expected > LONG_AFTER => Self::Long,
            None => Self::New,
            Some(last) if last.timed_out || last.duration > SLOW_AFTER => Self::Slow,
            Some(_) => Self::Fast,
        }
    }

    /// The index of the class in [`SlotClass::ALL`].
    pub(crate) fn index(self) -> usize {
        match self {
            Self::Long => 0,
            Self::Slow => 1,
            Self::New => 2,
            Self::Fast => 3,
        }
    }
}

// === impl ProbeSlots ===

impl ProbeSlots {
    /// Creates free slots. `capacity` must be at least the number of classes.
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            used: [0; SlotClass::ALL.len()],
            capacity,
        }
    }

    /// Returns whether a probe of this class may start.
    pub(crate) fn has_free(&self, class: SlotClass) -> bool {
        let from = class.index();
        let mut classes = SlotClass::ALL.iter().enumerate();
        classes.all(|(index, _)| {
            let limit = self.capacity * (index + 1) / SlotClass::ALL.len();
            index < from || self.used.iter().take(index + 1).sum::<usize>() < limit
        })
    }

    /// Occupies a slot for this class.
    pub(crate) fn acquire(&mut self, class: SlotClass) {
        self.used[class.index()] += 1;
    }

    /// Releases a slot of this class.
    pub(crate) fn release(&mut self, class: SlotClass) {
        self.used[class.index()] -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Acquires slots of the class until none is free, and returns how many there were.
    fn fill(slots: &mut ProbeSlots, class: SlotClass) -> usize {
        let mut acquired = 0;
        while slots.has_free(class) {
            slots.acquire(class);
            acquired += 1;
        }
        acquired
    }

    #[test]
    fn slow_probes_leave_half_of_the_slots_and_new_ones_a_quarter() {
        let mut slots = ProbeSlots::new(256);
        assert_eq!(fill(&mut slots, SlotClass::Slow), 128);
        assert_eq!(fill(&mut slots, SlotClass::New), 64);
        assert_eq!(fill(&mut slots, SlotClass::Fast), 64);
        assert_eq!(fill(&mut slots, SlotClass::Long), 0, "all slots are in use");
        slots.release(SlotClass::Slow);
        assert_eq!(fill(&mut slots, SlotClass::Long), 1);
    }

    #[test]
    fn fast_probes_may_use_all_slots() {
        assert_eq!(fill(&mut ProbeSlots::new(256), SlotClass::Fast), 256);
        assert_eq!(fill(&mut ProbeSlots::new(256), SlotClass::New), 192);
        assert_eq!(fill(&mut ProbeSlots::new(256), SlotClass::Long), 64);
    }

    #[test]
    fn class_depends_on_the_duration_of_the_last_probe() {
        let (fast, slow, long) = (
            Duration::from_millis(500),
            Duration::from_millis(501),
            Duration::from_secs(11),
        );
        let responded = |duration: Duration| {
            Some(LastProbe {
                duration,
                timed_out: false,
            })
        };
        let timed_out = |duration: Duration| {
            Some(LastProbe {
                duration,
                timed_out: true,
            })
        };
        assert_eq!(SlotClass::of(None, slow), SlotClass::New);
        assert_eq!(SlotClass::of(None, long), SlotClass::Long);
        assert_eq!(SlotClass::of(responded(fast), long), SlotClass::Fast);
        assert_eq!(SlotClass::of(responded(slow), long), SlotClass::Slow);
        assert_eq!(SlotClass::of(responded(long), long), SlotClass::Long);
        assert_eq!(SlotClass::of(timed_out(fast), fast), SlotClass::Slow);
        assert_eq!(SlotClass::of(timed_out(long), long), SlotClass::Long);
    }
}
