//! The desired and the stored copies of one namespace, and the writes that remove their differences. No I/O.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
};

use quorate_model::{InstanceId, ServiceName};

use crate::copy::{Desired, Item, Items, Key};

/// The reasons for skipped instances that wait for the log. The metric counts all.
const NOTES_MAX: usize = 10;

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// Each entry is desired, stored, or both.
    entries: BTreeMap<Key, Entry>,
    /// The entries that may need a write.
    dirty: BTreeSet<Key>,
    /// The instances that cannot be copied, or that the target has refused.
    skipped: BTreeSet<Key>,
    notes: Vec<String>,
    /// The removals of a stopped comparison.
    withheld: BTreeSet<Key>,
    /// The number of copies of each service when the comparison stopped. Later additions must not dilute the loss.
    baseline: BTreeMap<ServiceName, usize>,
    /// Whether an instance has appeared since the loss was computed.
    has_gained: bool,
    /// The entries that were written since the running list started. The list may contain their previous state.
    written_during_list: Option<BTreeSet<Key>>,
}

#[derive(Debug, Default)]
struct Entry {
    desired: Option<Rc<Desired>>,
    stored: Stored,
    /// Whether the target has refused the desired copy.
    is_refused: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stored {
    #[default]
    Absent,
    /// A write is in flight, or has failed.
    Unknown,
    Hash(u64),
}

/// A put, or without `desired` a removal.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) key: Key,
    pub(crate) desired: Option<Rc<Desired>>,
    /// Whether the target may have a previous version.
    may_exist: bool,
}

/// The result of one change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Refused(String),
    Unknown,
}

// === impl Entry ===

impl Entry {
    fn wanted(&self) -> Option<&Rc<Desired>> {
        self.desired.as_ref().filter(|_| !self.is_refused)
    }

    fn needs_write(&self) -> bool {
        self.stored != self.wanted().map_or(Stored::Absent, |it| Stored::Hash(it.hash))
    }
}

// === impl Change ===

impl Change {
    pub(crate) fn removal(key: Key) -> Self {
        Self {
            key,
            desired: None,
            may_exist: true,
        }
    }
}

// === impl Table ===

impl Table {
    /// Applies a change of one instance of the source.
    pub(crate) fn set(&mut self, key: &Key, item: Option<Item>) {
        let desired = match item.transpose() {
            Ok(desired) => desired,
            Err(reason) => {
                self.skip(key, &reason);
                return self.set_desired(key, None);
            }
        };
        let is_refused = self.entries.get(key).is_some_and(|entry| entry.is_refused);
        if desired.is_none() || !is_refused {
            self.skipped.remove(key);
        }
        self.set_desired(key, desired);
    }

    fn set_desired(&mut self, key: &Key, desired: Option<Rc<Desired>>) {
        let entry = self.entries.entry(key.clone()).or_default();
        self.has_gained |= entry.desired.is_none() && desired.is_some();
        if entry.desired.as_ref().map(|it| it.hash) != desired.as_ref().map(|it| it.hash) {
            (entry.desired, entry.is_refused) = (desired, false);
        }
        self.reconcile(key);
    }

    /// Replaces the instances of one service.
    pub(crate) fn set_service(&mut self, service: &ServiceName, items: Items) {
        let desired = self.of_service(service).filter(|(_, entry)| entry.desired.is_some());
        let skipped = self.skipped.range((service.clone(), InstanceId::lowest())..);
        let known = desired
            .map(|(key, _)| key)
            .chain(skipped.take_while(|key| key.0 == *service));
        let gone = known.filter(|key| !items.contains_key(*key)).cloned().collect();
        self.apply(gone, items);
    }

    /// Replaces all instances. Withholds the removals if the target would lose most of its copies.
    pub(crate) fn compare(&mut self, items: Items, allows_removal: bool) {
        self.withheld.clear();
        self.baseline.clear();
        let known = self.entries.keys().chain(&self.skipped);
        let gone = known.filter(|key| !items.contains_key(*key)).cloned().collect();
        self.apply(gone, items);
        let stored = self.entries.iter().filter(|(_, entry)| entry.stored != Stored::Absent);
        for (key, entry) in stored {
            *self.baseline.entry(key.0.clone()).or_default() += 1;
            if entry.desired.is_none() {
                self.withheld.insert(key.clone());
            }
        }
        if allows_removal || !self.loses_most() {
            self.resume();
        }
    }

    fn apply(&mut self, gone: Vec<Key>, items: Items) {
        for key in gone {
            self.set(&key, None);
        }
        for (key, item) in items {
            self.set(&key, Some(item));
        }
    }

    /// Resumes a stopped comparison if enough instances have returned. Its cost depends on the size of the catalog.
    pub(crate) fn reconsider(&mut self) {
        if mem::take(&mut self.has_gained) && !self.withheld.is_empty() && !self.loses_most() {
            self.resume();
        }
    }

    /// Counts by service, so that instances that were replaced by others with new ids are no loss.
    fn loses_most(&self) -> bool {
        let lost = self.baseline.iter().map(|(service, stored)| {
            let desired = self.of_service(service).filter(|(_, entry)| entry.desired.is_some());
            stored.saturating_sub(desired.count())
        });
        let lost: usize = lost.sum();
        lost > 1 && 2 * lost > self.baseline.values().sum()
    }

    fn resume(&mut self) {
        self.baseline.clear();
        self.dirty.append(&mut self.withheld);
    }

    fn of_service<'a>(&'a self, service: &'a ServiceName) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        let entries = self.entries.range((service.clone(), InstanceId::lowest())..);
        entries.take_while(move |(key, _)| key.0 == *service)
    }

    /// Restores the invariants after a change of an entry.
    fn reconcile(&mut self, key: &Key) {
        let Some(entry) = self.entries.get(key) else { return };
        if entry.desired.is_some() || entry.stored == Stored::Absent {
            self.withheld.remove(key);
        }
        if entry.needs_write() {
            self.dirty.insert(key.clone());
        } else if entry.desired.is_none() {
            self.entries.remove(key);
        }
    }

    fn skip(&mut self, key: &Key, reason: &str) {
        if self.skipped.insert(key.clone()) && self.notes.len() < NOTES_MAX {
            self.notes.push(format!("skipped {}/{}: {reason}", key.0, key.1));
        }
    }

    /// Returns all necessary changes, with puts before removals. Each needs a call of [`finish`](Self::finish).
    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        for key in mem::take(&mut self.dirty) {
            if let Some(entry) = self.entries.get_mut(&key)
                && entry.needs_write()
                && !self.withheld.contains(&key)
            {
                changes.push(Change {
                    key,
                    desired: entry.wanted().cloned(),
                    may_exist: mem::replace(&mut entry.stored, Stored::Unknown) != Stored::Absent,
                });
            }
        }
        changes.sort_by_key(|change| change.desired.is_none());
        changes
    }

    /// Records the outcome of a change. Returns false if the target may still have the previous version.
    pub(crate) fn finish(&mut self, change: &Change, outcome: &Outcome) -> bool {
        let Change { key, desired, .. } = change;
        if let Some(written) = &mut self.written_during_list {
            written.insert(key.clone());
        }
        let entry = self.entries.entry(key.clone()).or_default();
        entry.stored = match outcome {
            Outcome::Done => desired.as_ref().map_or(Stored::Absent, |it| Stored::Hash(it.hash)),
            Outcome::Refused(_) if !change.may_exist => Stored::Absent,
            Outcome::Refused(_) | Outcome::Unknown => Stored::Unknown,
        };
        let is_settled = entry.stored != Stored::Unknown;
        if desired.is_some() && entry.desired == *desired {
            match outcome {
                Outcome::Done => {
                    self.skipped.remove(key);
                }
                Outcome::Refused(reason) => {
                    entry.is_refused = true;
                    self.skip(key, reason);
                }
                Outcome::Unknown => {}
            }
        }
        self.reconcile(key);
        is_settled
    }

    /// Called before the target is listed, while writes continue.
    pub(crate) fn start_list(&mut self) {
        self.written_during_list = Some(BTreeSet::new());
    }

    /// Records the hashes of the target's copies, or that the list has failed. Refused puts are then tried again.
    /// Returns the number of copies that need a repair.
    pub(crate) fn finish_list(&mut self, listed: Option<BTreeMap<Key, u64>>) -> usize {
        let written = self.written_during_list.take().unwrap_or_default();
        let Some(mut listed) = listed else { return 0 };
        let (mut changed, mut repairs) = (Vec::new(), 0);
        for (key, entry) in &mut self.entries {
            let stored = listed.remove(key).map_or(Stored::Absent, Stored::Hash);
            if entry.stored != Stored::Unknown && (entry.stored != stored || entry.is_refused) && !written.contains(key)
            {
                let differs = entry.stored != stored;
                (entry.stored, entry.is_refused) = (stored, false);
                repairs += usize::from(differs && entry.needs_write() && !self.withheld.contains(key));
                changed.push(key.clone());
            }
        }
        let is_stopped = !self.withheld.is_empty();
        for (key, hash) in listed.into_iter().filter(|(key, _)| !written.contains(key)) {
            self.entries.entry(key.clone()).or_default().stored = Stored::Hash(hash);
            if is_stopped {
                self.withheld.insert(key.clone());
            }
            repairs += usize::from(!is_stopped);
            changed.push(key);
        }
        for key in &changed {
            self.reconcile(key);
        }
        repairs
    }

    pub(crate) fn has_copies(&self, service: &ServiceName) -> bool {
        self.of_service(service).next().is_some()
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Its cost depends on the size of the catalog.
    pub(crate) fn count_copies(&self) -> usize {
        self.entries.values().filter(|entry| entry.wanted().is_some()).count()
    }

    pub(crate) fn skipped(&self) -> usize {
        self.skipped.len()
    }

    /// Not 0 while a comparison is stopped.
    pub(crate) fn withheld(&self) -> usize {
        self.withheld.len()
    }

    /// The reasons for newly skipped instances.
    pub(crate) fn take_notes(&mut self) -> Vec<String> {
        mem::take(&mut self.notes)
    }
}
