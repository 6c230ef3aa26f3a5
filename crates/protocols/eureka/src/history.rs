//! The last change of each instance that has changed recently, and the removals before these changes.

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

/// The most removals that are no longer recent changes. They add about 1 MiB to a full delta.
pub(crate) const EARLIER_REMOVALS_MAX: usize = 1_024;

/// The kinds of changes, in their order in a delta. The Node.js client identifies an instance by its host and port, and
/// would take a later removal for that of its successor.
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

/// The recent changes. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// By consecutive numbers.
    changes: OrdMap<u64, Change>,
    numbers: OrdMap<InstanceKey, u64>,
    last_number: u64,
    /// The time of the newest change that was dropped while it was recent.
    dropped_at: Option<Duration>,
    /// The removals that have left `changes`, oldest first.
    earlier_removals: Vector<Change>,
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
        self.changes.insert(self.last_number, Change { entry, action, at });
        if self.changes.len() > CHANGES_MAX {
            self.dropped_at = self.pop_oldest();
        }
    }

    /// Drops the changes that are no longer recent. Returns whether there were any.
    pub(crate) fn expire(&mut self, now: Duration) -> bool {
        let is_old = |at: Duration| at + RETENTION <= now;
        let mut has_expired = self.dropped_at.take_if(|at| is_old(*at)).is_some();
        while self.changes.get_min().is_some_and(|(_, change)| is_old(change.at)) {
            has_expired |= self.pop_oldest().is_some();
        }
        while (self.earlier_removals.front()).is_some_and(|removal| removal.at + REMOVAL_RETENTION <= now) {
            has_expired |= self.earlier_removals.pop_front().is_some();
        }
        has_expired
    }

    fn pop_oldest(&mut self) -> Option<Duration> {
        let number = self.changes.get_min()?.0;
        let oldest = self.changes.remove(&number)?;
        self.numbers.remove(oldest.entry.key());
        let at = oldest.at;
        if oldest.action == Action::Deleted {
            if self.earlier_removals.len() == EARLIER_REMOVALS_MAX {
                self.earlier_removals.pop_front();
            }
            self.earlier_removals.push_back(oldest);
        }
        Some(at)
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.changes.values()
    }

    /// The last data of removed instances, newest first. An instance may have returned since an earlier removal.
    pub(crate) fn removals(&self) -> impl Iterator<Item = &Entry> {
        let changes = self.earlier_removals.iter().chain(self.changes.values()).rev();
        changes.filter(|it| it.action == Action::Deleted).map(|it| &*it.entry)
    }

    /// Whether it contains all recent changes.
    pub(crate) fn is_complete(&self) -> bool {
        self.dropped_at.is_none()
    }
}
