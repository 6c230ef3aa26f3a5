//! Limits the failovers whose changes are listed below feature level 4. Watchers of further failovers resync.
//!
//! At those levels, the state machine cannot reject a command that has become costlier since its admission. A burst of
//! small commands can start and end a failover hundreds of times, and listing the changes takes nearly all of that time.
//! See docs/adr/0060-cost-of-writes.md.

use quorate_model::LogTime;

/// The instances of failovers that each entry may list without the budget, in less than a millisecond.
const FREE_PER_ENTRY: usize = 256;

/// The instances of the failovers that are listed at once: three services of the largest size.
const BURST: usize = 32_768;

/// The instances that each millisecond of log time adds. A member lists about as many in that time.
const PER_MS: usize = 512;

/// A token bucket. It is not stored, and no result of an entry depends on it.
#[derive(Debug, Clone, Copy, Default, Eq)]
pub(crate) struct FailoverBudget {
    spent: usize,
    at: LogTime,
    /// The part of [`FREE_PER_ENTRY`] that the current entry has left.
    free: usize,
}

impl FailoverBudget {
    pub(super) fn begin_entry(&mut self, now: LogTime) {
        let elapsed_ms = usize::try_from(now.ms_since(self.at)).unwrap_or(usize::MAX);
        *self = Self {
            spent: self.spent.saturating_sub(elapsed_ms.saturating_mul(PER_MS)),
            at: now,
            free: FREE_PER_ENTRY,
        };
    }

    /// Whether the failover of a service with so many instances may be listed.
    pub(super) fn admits(&mut self, instances: usize) -> bool {
        if instances <= self.free {
            self.free -= instances;
        } else if self.spent + instances <= BURST {
            self.spent += instances;
        } else {
            return false;
        }
        true
    }
}

/// Equal states may differ in their budgets.
impl PartialEq for FailoverBudget {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}
