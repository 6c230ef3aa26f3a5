//! The last change of each instance that has changed recently, and the removals of a longer time.
//!
//! Comparing two states would miss an instance that came and went between them. If changes are dropped at a limit, each
//! delta repairs the cache of its client until they are no longer recent.

use std::{sync::Arc, time::Duration};

use imbl::{OrdMap, Vector};
use quorate_model::InstanceKey;

use crate::catalog::Entry;

/// How long deltas contain a change, as in Eureka: six default intervals of clients.
pub(crate) const RETENTION: Duration = Duration::from_secs(180);

/// The most changes. A delta with more would be longer than most catalogs.
pub(crate) const CHANGES_MAX: usize = 16_384;

/// How long full deltas contain a removal. A client with the default interval gets six of them in this time.
pub(crate) const REMOVAL_RETENTION: Duration = Duration::from_secs(3_600);

/// The approximate memory of the removals for full deltas, in bytes. No quota limits removed instances.
pub(crate) const REMOVALS_LEN_MAX: usize = 4 << 20;

/// The approximate length of the fields that every instance has, in bytes.
const ROW_LEN: usize = 1_024;

/// The kinds of changes. Deltas use their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Deleted,
    Added,
    Modified,
}

/// The last change of an instance.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    /// The instance after the change, or before its removal.
    pub(crate) entry: Arc<Entry>,
    pub(crate) action: Action,
    at: Duration,
}

/// The newest events of each kind that a client cannot take from the recent changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Gaps {
    /// The time of a change that only a full delta contains.
    pub(crate) change: Option<Duration>,
    /// The time of a change that was dropped while it was recent.
    pub(crate) dropped: Option<Duration>,
    /// The time of a removal that no full delta contains.
    pub(crate) removal: Option<Duration>,
    /// The time of the first instance of an application, which the Python client ignores in any delta.
    pub(crate) application: Option<Duration>,
    /// The time of a restart or an installed snapshot, whose changes any client may have missed.
    pub(crate) replacement: Option<Duration>,
}

/// The recent changes. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// By consecutive numbers.
    changes: OrdMap<u64, Change>,
    numbers: OrdMap<InstanceKey, u64>,
    last_number: u64,
    /// The time of the last call of `expire`.
    expired_at: Duration,
    /// Oldest first.
    removals: Vector<Change>,
    removals_len: usize,
    pub(crate) gaps: Gaps,
}

// === impl Action ===

impl Action {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Deleted => "DELETED",
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
        }
    }
}

// === impl Change ===

impl Change {
    fn row_len(&self) -> usize {
        ROW_LEN + self.entry.instance.spec().encoded_len()
    }
}

// === impl History ===

impl History {
    pub(crate) fn record(&mut self, entry: Arc<Entry>, mut action: Action, at: Duration) {
        self.last_number += 1;
        if let Some(earlier) = self.numbers.insert(entry.key().clone(), self.last_number) {
            self.changes.remove(&earlier);
            // A client may still have the instance from before its removal.
            if action == Action::Added {
                action = Action::Modified;
            }
        }
        let change = Change { entry, action, at };
        if action == Action::Deleted {
            self.removals_len += change.row_len();
            self.removals.push_back(change.clone());
        }
        self.changes.insert(self.last_number, change);
        while self.removals_len > REMOVALS_LEN_MAX {
            self.forget_oldest_removal();
        }
        if self.changes.len() > CHANGES_MAX {
            self.forget_oldest_change();
            self.gaps.dropped = self.gaps.change;
        }
    }

    fn forget_oldest_change(&mut self) {
        let number = self.changes.get_min().map(|(number, _)| *number);
        if let Some(change) = number.and_then(|it| self.changes.remove(&it)) {
            self.numbers.remove(change.entry.key());
            self.gaps.change = self.gaps.change.max(Some(change.at));
        }
    }

    fn forget_oldest_removal(&mut self) {
        if let Some(removal) = self.removals.pop_front() {
            self.removals_len -= removal.row_len();
            self.gaps.removal = self.gaps.removal.max(Some(removal.at));
        }
    }

    /// Drops the changes that are no longer recent, and the old removals. Returns whether a delta may differ afterwards.
    pub(crate) fn expire(&mut self, now: Duration) -> bool {
        let was_complete = self.is_complete();
        let counts = self.counts();
        self.expired_at = now;
        while self.changes.get_min().is_some_and(|(_, it)| it.at + RETENTION <= now) {
            self.forget_oldest_change();
        }
        while self.removals.front().is_some_and(|it| it.at + REMOVAL_RETENTION <= now) {
            self.forget_oldest_removal();
        }
        !was_complete || self.counts() != counts
    }

    fn counts(&self) -> (usize, usize) {
        (self.changes.len(), self.removals.len())
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.changes.values()
    }

    /// The last data of removed instances, oldest first. An instance may have returned since its removal.
    pub(crate) fn removals(&self) -> impl Iterator<Item = &Entry> {
        self.removals.iter().map(|removal| &*removal.entry)
    }

    /// Whether the history contains all recent changes.
    pub(crate) fn is_complete(&self) -> bool {
        self.gaps.dropped.is_none_or(|at| at + RETENTION <= self.expired_at)
    }
}
