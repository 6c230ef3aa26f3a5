//! The desired and the stored copies of one namespace, and the writes that remove their differences. No I/O.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
};

use quorate_model::{InstanceId, ServiceName};

use crate::copy::{Desired, Item, Items, Key, ROUTING_BITS};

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
    /// The instances that the source lists, and that are unavailable or invalid. Their removal is never withheld.
    uncopied: BTreeSet<Key>,
    /// The removals of a stopped comparison.
    withheld: BTreeSet<Key>,
    /// The number of copies of each service when the comparison stopped, without those of uncopied instances. Later
    /// additions must not dilute the loss.
    baseline: BTreeMap<ServiceName, usize>,
    /// The number of all copies at that time.
    baseline_total: usize,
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
    /// Whether a list has found a version that this worker has not written, as after a restore. It is probably dead.
    is_outdated: bool,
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
    previous: Stored,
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
        if self.is_refused && self.stored.routes_like(self.desired.as_deref()) {
            return false;
        }
        self.stored != self.wanted().map_or(Stored::Absent, |it| Stored::Hash(it.hash))
    }
}

// === impl Stored ===

impl Stored {
    /// Whether it differs from this copy at most in metadata. It then stays if its update is refused: otherwise, a full
    /// quota would remove a whole service whose metadata grows.
    fn routes_like(self, desired: Option<&Desired>) -> bool {
        let Self::Hash(hash) = self else { return false };
        desired.is_some_and(|it| (it.hash & ROUTING_BITS) == (hash & ROUTING_BITS))
    }
}

// === impl Change ===

impl Change {
    pub(crate) fn removal(key: Key) -> Self {
        Self {
            key,
            desired: None,
            previous: Stored::Unknown,
        }
    }

    /// Whether the target may have a previous version.
    pub(crate) fn may_exist(&self) -> bool {
        self.previous != Stored::Absent
    }
}

// === impl Table ===

impl Table {
    /// Sets or removes the copy of one instance.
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
            entry.desired = desired;
            entry.is_refused = false;
        }
        self.reconcile(key);
    }

    /// Replaces the instances of one service.
    pub(crate) fn set_service(&mut self, service: &ServiceName, items: Items) {
        let desired = self.of_service(service).filter(|(_, entry)| entry.desired.is_some());
        let uncopied = self.uncopied.range((service.clone(), InstanceId::lowest())..);
        let known = desired
            .map(|(key, _)| key)
            .chain(uncopied.take_while(|key| key.0 == *service));
        let gone = known.filter(|key| !items.contains_key(*key)).cloned().collect();
        self.apply(gone, items);
    }

    /// Replaces all instances. Withholds the removals of vanished instances if these have most of the copies.
    pub(crate) fn compare(&mut self, items: Items, allows_removal: bool) {
        self.withheld.clear();
        self.baseline.clear();
        let known = self.entries.keys().chain(&self.uncopied);
        let gone = known.filter(|key| !items.contains_key(*key)).cloned().collect();
        self.apply(gone, items);
        let stored = self.entries.iter().filter(|(_, entry)| entry.stored != Stored::Absent);
        self.baseline_total = stored.clone().count();
        for (key, entry) in stored.filter(|(key, _)| !self.uncopied.contains(*key)) {
            *self.baseline.entry(key.0.clone()).or_default() += 1;
            if entry.desired.is_none() {
                self.withheld.insert(key.clone());
            }
        }
        if allows_removal || !self.loses_most() {
            self.resume();
        }
    }

    /// Applies deletions at the source, and then its changed instances.
    pub(crate) fn apply(&mut self, gone: Vec<Key>, items: Items) {
        for key in gone {
            self.uncopied.remove(&key);
            self.set(&key, None);
        }
        for (key, item) in items {
            if matches!(item, Some(Ok(_))) {
                self.uncopied.remove(&key);
            } else {
                self.add_uncopied(&key);
            }
            self.set(&key, item);
        }
    }

    /// An instance that returns as unavailable is no part of the loss of a stopped comparison.
    fn add_uncopied(&mut self, key: &Key) {
        self.uncopied.insert(key.clone());
        if self.withheld.remove(key)
            && let Some(stored) = self.baseline.get_mut(&key.0)
        {
            *stored = stored.saturating_sub(1);
            self.has_gained = true;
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
            let withheld = self.withheld.range((service.clone(), InstanceId::lowest())..);
            let vanished = withheld.take_while(|key| key.0 == *service).count();
            stored.saturating_sub(desired.count()).min(vanished)
        });
        let lost: usize = lost.sum();
        lost > 1 && 2 * lost > self.baseline_total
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
        } else if !entry.is_refused {
            self.skipped.remove(key);
        }
    }

    fn skip(&mut self, key: &Key, reason: &str) {
        if self.skipped.insert(key.clone()) && self.notes.len() < NOTES_MAX {
            self.notes.push(format!("skipped {}/{}: {reason}", key.0, key.1));
        }
    }

    /// Returns all necessary changes, with outdated copies first, then the other puts of their services, and else
    /// with puts before removals. Each needs a call of [`finish`](Self::finish).
    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut repaired = BTreeSet::new();
        for key in mem::take(&mut self.dirty) {
            if let Some(entry) = self.entries.get_mut(&key)
                && entry.needs_write()
                && !self.withheld.contains(&key)
            {
                if entry.is_outdated {
                    repaired.insert(key.0.clone());
                }
                changes.push(Change {
                    key,
                    desired: entry.wanted().cloned(),
                    previous: mem::replace(&mut entry.stored, Stored::Unknown),
                });
            }
        }
        changes.sort_by_cached_key(|change| {
            let is_put = change.desired.is_some();
            let is_repaired = repaired.contains(&change.key.0);
            let is_outdated = is_repaired && self.entries[&change.key].is_outdated;
            match (is_outdated, is_put) {
                (true, false) => 0_u8,
                (true, true) => 1,
                (false, true) if is_repaired => 2,
                (false, true) => 3,
                (false, false) => 4,
            }
        });
        changes
    }

    /// Records the outcome of a change. Returns false if the target may still have a version that has to go.
    pub(crate) fn finish(&mut self, change: &Change, outcome: &Outcome) -> bool {
        let Change { key, desired, .. } = change;
        if let Some(written) = &mut self.written_during_list {
            written.insert(key.clone());
        }
        let entry = self.entries.entry(key.clone()).or_default();
        entry.stored = match outcome {
            Outcome::Done => desired.as_ref().map_or(Stored::Absent, |it| Stored::Hash(it.hash)),
            Outcome::Refused(_) if !change.may_exist() || change.previous.routes_like(desired.as_deref()) => {
                change.previous
            }
            Outcome::Refused(_) | Outcome::Unknown => Stored::Unknown,
        };
        let is_settled = entry.stored != Stored::Unknown;
        entry.is_outdated &= !is_settled;
        if desired.is_none() && is_settled {
            // The removals after refused updates make room in a quota for most of them.
            entry.is_refused = false;
        }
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

    /// Records the hashes of the target's copies, or that the list has failed.
    /// Returns the number of copies that need a repair.
    pub(crate) fn finish_list(&mut self, listed: Option<BTreeMap<Key, u64>>) -> usize {
        // The first list finds the copies of the previous process, which may be in use.
        let is_repair = self.written_during_list.is_some();
        let written = self.written_during_list.take().unwrap_or_default();
        let Some(mut listed) = listed else { return 0 };
        let mut changed = Vec::new();
        let mut repairs = 0;
        for (key, entry) in &mut self.entries {
            let stored = listed.remove(key).map_or(Stored::Absent, Stored::Hash);
            if entry.stored != Stored::Unknown && entry.stored != stored && !written.contains(key) {
                entry.stored = stored;
                entry.is_outdated = stored != Stored::Absent && entry.needs_write();
                repairs += usize::from(entry.needs_write() && !self.withheld.contains(key));
                changed.push(key.clone());
            }
        }
        let is_stopped = !self.withheld.is_empty();
        for (key, hash) in listed.into_iter().filter(|(key, _)| !written.contains(key)) {
            let entry = self.entries.entry(key.clone()).or_default();
            entry.stored = Stored::Hash(hash);
            entry.is_outdated = is_repair;
            if is_stopped && !self.uncopied.contains(&key) {
                self.withheld.insert(key.clone());
            } else {
                repairs += 1;
            }
            changed.push(key);
        }
        for key in &changed {
            self.reconcile(key);
        }
        repairs
    }

    /// Tries the refused puts again.
    pub(crate) fn retry_refused(&mut self) {
        self.retry_some(None, usize::MAX);
    }

    /// Retries one refused put for each finished removal, which may have made room in a quota. Prefers its service.
    pub(crate) fn retry_after_removals(&mut self, changes: &[Change]) {
        if self.skipped.is_empty() {
            return;
        }
        let mut removals = BTreeMap::<&ServiceName, usize>::new();
        for Change { key, desired, .. } in changes {
            if desired.is_none() && !self.entries.contains_key(key) {
                *removals.entry(&key.0).or_default() += 1;
            }
        }
        let mut unused = 0;
        for (service, count) in removals {
            unused += count - self.retry_some(Some(service), count);
        }
        self.retry_some(None, unused);
    }

    /// Retries up to `limit` refused puts of one service, or of all. Returns their number.
    fn retry_some(&mut self, service: Option<&ServiceName>, limit: usize) -> usize {
        let first = service.cloned().unwrap_or_else(ServiceName::lowest);
        let mut count = 0;
        for key in self.skipped.range((first, InstanceId::lowest())..) {
            if count == limit || service.is_some_and(|it| *it != key.0) {
                break;
            }
            // An unknown version has to be removed first.
            let entry = self.entries.get_mut(key);
            if let Some(entry) = entry.filter(|it| it.is_refused && it.stored != Stored::Unknown) {
                entry.is_refused = false;
                self.dirty.insert(key.clone());
                count += 1;
            }
        }
        count
    }

    /// Whether the target can have had this number of copies at some time during the last `writes` changes. Its cost
    /// depends on the size of the catalog.
    pub(crate) fn may_store(&self, count: usize, writes: usize) -> bool {
        let mut least = 0;
        let mut most = 0;
        for entry in self.entries.values() {
            least += usize::from(matches!(entry.stored, Stored::Hash(_)));
            most += usize::from(entry.stored != Stored::Absent);
        }
        least <= count + writes && count <= most + writes
    }

    pub(crate) fn has_copies(&self, service: &ServiceName) -> bool {
        self.of_service(service).next().is_some()
    }

    /// Whether an outdated copy waits for a write.
    pub(crate) fn has_outdated(&self) -> bool {
        let keys = self.dirty.difference(&self.withheld);
        keys.filter_map(|key| self.entries.get(key)).any(|it| it.is_outdated)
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
