//! The last change of each instance that has changed recently, and the removals of a longer time.
//!
//! At a limit, only the services that exceed their share lose changes, and only their readers have gaps.

mod gaps;
mod shares;

use std::{collections::HashSet, mem, sync::Arc, time::Duration};

use imbl::{OrdMap, Vector};
use quorate_model::{InstanceKey, ReadableServices, ServiceName};
use quorate_state::Teams;

pub(crate) use self::gaps::Gaps;
use self::{gaps::GapsByService, shares::Use};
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
    team: Option<u64>,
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
    pub(crate) gaps: GapsByService,
    /// The teams that share the limits.
    pub(crate) teams: Teams,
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

    fn service(&self) -> &ServiceName {
        &self.entry.key().service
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
        let team = self.teams.of(&entry.key().service_key());
        let change = Change {
            entry,
            action,
            at,
            team,
        };
        if action == Action::Deleted {
            self.removals_len += change.row_len();
            self.removals.push_back(change.clone());
            self.limit_removals();
        }
        self.changes.insert(self.last_number, change);
        self.limit_changes();
    }

    fn limit_changes(&mut self) {
        if self.changes.len() <= CHANGES_MAX {
            return;
        }
        let uses = self.changes.iter().map(|(number, change)| Use {
            team: change.team,
            name: change.service().as_str(),
            len: 1,
            value: *number,
        });
        for number in shares::displaced(uses.collect(), CHANGES_MAX) {
            self.forget_change(number, true);
        }
    }

    fn limit_removals(&mut self) {
        if self.removals_len <= REMOVALS_LEN_MAX {
            return;
        }
        let removals = mem::take(&mut self.removals);
        let uses = removals.iter().enumerate().map(|(position, removal)| Use {
            team: removal.team,
            name: removal.service().as_str(),
            len: removal.row_len(),
            value: position,
        });
        let displaced = shares::displaced(uses.collect(), REMOVALS_LEN_MAX);
        for (position, removal) in removals.into_iter().enumerate() {
            if displaced.binary_search(&position).is_ok() {
                self.forget_removal(&removal);
            } else {
                self.removals.push_back(removal);
            }
        }
    }

    /// Drops the changes that are no longer recent, and the old removals. Returns whether a delta may differ afterwards.
    pub(crate) fn expire(&mut self, now: Duration) -> bool {
        let (was_complete, counts) = (self.is_complete(&ReadableServices::All), self.counts());
        self.expired_at = now;
        while let Some((number, oldest)) = self.changes.get_min()
            && oldest.at + RETENTION <= now
        {
            self.forget_change(*number, false);
        }
        while self.removals.front().is_some_and(|it| it.at + REMOVAL_RETENTION <= now)
            && let Some(oldest) = self.removals.pop_front()
        {
            self.forget_removal(&oldest);
        }
        !was_complete || self.counts() != counts
    }

    fn counts(&self) -> (usize, usize) {
        (self.changes.len(), self.removals.len())
    }

    fn forget_change(&mut self, number: u64, is_recent: bool) {
        if let Some(change) = self.changes.remove(&number) {
            self.numbers.remove(change.entry.key());
            self.gaps.record(change.service(), |gaps| {
                (gaps.change, gaps.dropped) = (Some(change.at), is_recent.then_some(change.at));
            });
        }
    }

    fn forget_removal(&mut self, removal: &Change) {
        self.removals_len -= removal.row_len();
        self.gaps
            .record(removal.service(), |gaps| gaps.removal = Some(removal.at));
    }

    /// Limits the records of gaps. Services with instances or with retained changes keep their own records.
    pub(crate) fn merge_gaps(&mut self, has_instances: impl Fn(&ServiceName) -> bool) {
        if self.gaps.needs_merge() {
            let retained: HashSet<_> = self
                .changes
                .values()
                .chain(&self.removals)
                .map(Change::service)
                .collect();
            self.gaps.merge(|name| retained.contains(name) || has_instances(name));
        }
    }

    pub(crate) fn changes(&self) -> impl Iterator<Item = &Change> {
        self.changes.values()
    }

    /// The last data of removed instances, oldest first. An instance may have returned since its removal.
    pub(crate) fn removals(&self) -> impl Iterator<Item = &Entry> {
        self.removals.iter().map(|removal| &*removal.entry)
    }

    /// Whether the history contains all recent changes of the readable services.
    pub(crate) fn is_complete(&self, readable: &ReadableServices) -> bool {
        let dropped_at = self.gaps.of(readable).dropped;
        dropped_at.is_none_or(|at| at + RETENTION <= self.expired_at)
    }
}
