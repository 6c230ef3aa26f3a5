//! The deadlines of checks: the timers of their TTLs, and the times at which they remove their instances.
//!
//! A *timer* is a lease without instances. The lessor measures it like any other, so that a repeated result renews it
//! without a log entry. An entry may start many timers, so their ids are not revisions.

use imbl::{OrdMap, OrdSet};
use quorate_model::{CheckName, InstanceKey, LeaseId, LogTime, Revision};

/// The bit that marks the id of a timer. The revision of its start follows, and then its number in that entry.
const TIMER_BIT: u64 = 1 << 62;

/// The bits of the number: enough for all checks of the largest batch.
const NUMBER_BITS: u32 = 14;

/// A check of an instance.
pub(crate) type CheckKey = (InstanceKey, CheckName);

/// The deadlines of one check. The default is not stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Deadlines {
    /// Runs while the check has a TTL, and is not critical.
    pub(crate) timer: Option<LeaseId>,
    /// When the instance is removed, while the check is critical.
    pub(crate) removes_at: Option<LogTime>,
}

/// The deadlines of all checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CheckDeadlines {
    by_check: OrdMap<CheckKey, Deadlines>,
    by_timer: OrdMap<LeaseId, CheckKey>,
    removals: OrdSet<(LogTime, CheckKey)>,
}

/// Whether a lease is the timer of a check. Clients cannot use such a lease.
pub fn is_timer(id: LeaseId) -> bool {
    id.get() >> 62 == 1
}

/// The revision at which the lease with this id was created.
pub fn lease_revision(id: LeaseId) -> Revision {
    Revision::new(if is_timer(id) {
        (id.get() - TIMER_BIT) >> NUMBER_BITS
    } else {
        id.get()
    })
}

/// The lowest id of a timer that starts at this revision.
pub(crate) fn first_timer(at: Revision) -> LeaseId {
    LeaseId::new(TIMER_BIT | ((at.get() << NUMBER_BITS) % TIMER_BIT))
}

impl CheckDeadlines {
    pub(crate) fn get(&self, check: &CheckKey) -> Deadlines {
        self.by_check.get(check).copied().unwrap_or_default()
    }

    /// Replaces the deadlines of a check, and returns the previous ones.
    pub(crate) fn set(&mut self, check: &CheckKey, deadlines: Deadlines) -> Deadlines {
        let previous = if deadlines == Deadlines::default() {
            self.by_check.remove(check)
        } else {
            self.by_check.insert(check.clone(), deadlines)
        };
        let previous = previous.unwrap_or_default();
        if let Some(timer) = previous.timer {
            self.by_timer.remove(&timer);
        }
        if let Some(at) = previous.removes_at {
            self.removals.remove(&(at, check.clone()));
        }
        self.by_timer
            .extend(deadlines.timer.map(|timer| (timer, check.clone())));
        self.removals.extend(deadlines.removes_at.map(|at| (at, check.clone())));
        previous
    }

    pub(crate) fn check_of(&self, timer: LeaseId) -> Option<&CheckKey> {
        self.by_timer.get(&timer)
    }

    /// An unused id for a timer that starts at the revision `now`.
    pub(crate) fn next_timer(&self, now: Revision) -> LeaseId {
        let next = self.by_timer.get_max().map(|(last, _)| LeaseId::new(last.get() + 1));
        first_timer(now).max(next.unwrap_or(LeaseId::new(0)))
    }

    /// The removals, the earliest first.
    pub(crate) fn removals(&self) -> impl Iterator<Item = &(LogTime, CheckKey)> {
        self.removals.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_check.len()
    }

    pub(crate) fn into_entries(self) -> impl Iterator<Item = (CheckKey, Deadlines)> + Send {
        self.by_check.into_iter()
    }
}
