//! The history: recent changes, by revision and by service.
//!
//! Large entries cannot displace the small ones from a part of the history: they lose their changes instead. The log of
//! a topic is truncated only by its own changes, so that writes to other services make no watcher slow.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use quorate_model::{Changes, Epoch, Resync, Revision, ServiceKey, VisibleTarget, WatchScope};

use crate::{
    Limits,
    backlog::SMALL_ENTRY_LEN_MAX,
    batch::{SharedChange, SharedGuardChange},
    resets::{self, Resets},
    selection,
    unlisted::Unlisted,
};

/// The most changes that are scanned for a watcher that resumes. Scanning delays new changes, and sending the whole
/// state costs no more.
const SCANNED_CHANGES_MAX: usize = 16_384;

/// Large entries cannot displace small entries from this fraction of the history, or of the logs of topics.
const SMALL_ENTRIES_DIVISOR: usize = 4;

/// The changes of one log entry.
#[derive(Debug)]
pub(crate) struct EntryChanges {
    pub(crate) epoch: Epoch,
    pub(crate) revision: Revision,
    /// The instance changes of each service, in order.
    pub(crate) services: Vec<(ServiceKey, Vec<Arc<SharedChange>>)>,
    pub(crate) guards: Vec<Arc<SharedGuardChange>>,
    /// The scopes in which more has changed than is listed here.
    pub(crate) resets: Resets,
    changes: usize,
    len: usize,
}

/// The latest log entries with changes, limited by the number and size of their changes.
#[derive(Debug)]
pub(crate) struct Ring {
    changes_max: usize,
    len_max: usize,
    topics_len_max: usize,
    /// The history is complete after this revision.
    floor: Revision,
    entries: VecDeque<Arc<EntryChanges>>,
    by_service: BTreeMap<ServiceKey, VecDeque<Revision>>,
    /// The revisions with changes of guards.
    with_guards: VecDeque<Revision>,
    /// The resets of all entries, which the stored entries do not contain.
    unlisted: Unlisted,
    /// The revisions of the large entries, with the size of their batches in the logs of topics.
    large: VecDeque<(Revision, usize)>,
    /// The changes and the size of the large entries, and the size of their batches.
    large_changes: usize,
    large_len: usize,
    large_batches_len: usize,
    changes: usize,
    len: usize,
}

/// The number of changes in an entry. A long list of services is cheap.
fn count(changes: &Changes) -> usize {
    changes.instances.len() + changes.guards.len() + changes.anew.len().min(resets::COMPARED_MAX)
}

// === impl EntryChanges ===

impl EntryChanges {
    pub(crate) fn new(epoch: Epoch, revision: Revision, changes: Changes) -> Self {
        // Most entries change a single service, and many of them are stored.
        let mut services: Vec<(ServiceKey, Vec<Arc<SharedChange>>)> = Vec::with_capacity(1);
        let count = count(&changes);
        let resets = Resets::new(changes.anew);
        let mut len = resets.len();
        for change in changes.instances {
            let key = change.key().service_key();
            let change = Arc::new(SharedChange::new(change));
            len += change.len();
            match services.last_mut().filter(|(service, _)| *service == key) {
                Some((_, changes)) => changes.push(change),
                None => services.push((key, vec![change])),
            }
        }
        let guards = changes.guards.into_iter().map(SharedGuardChange::new).map(Arc::new);
        Self {
            epoch,
            revision,
            services,
            guards: guards.collect(),
            resets,
            changes: count,
            len,
        }
    }

    /// The number of changes.
    pub(crate) fn changes(&self) -> usize {
        self.changes
    }

    /// The approximate size in bytes.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether the entry has to lose its changes before it displaces small entries.
    fn is_large(&self) -> bool {
        self.len > SMALL_ENTRY_LEN_MAX
    }

    /// The entry with only these instance changes, and without resets. None if nothing is left.
    fn with_only(&self, services: &[(ServiceKey, Vec<Arc<SharedChange>>)]) -> Option<Arc<Self>> {
        let changes = || services.iter().flat_map(|(_, changes)| changes);
        let entry = Self {
            services: services.to_vec(),
            guards: self.guards.clone(),
            resets: Resets::default(),
            changes: changes().count() + self.guards.len(),
            len: changes().map(|change| change.len()).sum(),
            ..*self
        };
        (entry.changes > 0).then(|| Arc::new(entry))
    }
}

// === impl Ring ===

impl Ring {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            changes_max: limits.ring_changes_max,
            len_max: limits.ring_bytes_max,
            topics_len_max: limits.topics_len_max(),
            floor: Revision::ZERO,
            entries: VecDeque::new(),
            by_service: BTreeMap::new(),
            with_guards: VecDeque::new(),
            unlisted: Unlisted::default(),
            large: VecDeque::new(),
            large_changes: 0,
            large_len: 0,
            large_batches_len: 0,
            changes: 0,
            len: 0,
        }
    }

    /// The history is complete after this revision.
    pub(crate) fn floor(&self) -> Revision {
        self.floor
    }

    pub(crate) fn changes(&self) -> usize {
        self.changes
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Adds an entry, whose batches take `batches_len` bytes in the logs of topics.
    pub(crate) fn push(&mut self, mut entry: Arc<EntryChanges>, batches_len: usize) {
        if !entry.resets.is_empty() {
            self.unlisted.add(&entry.resets, entry.revision, self.floor);
            let Some(listed) = entry.with_only(&entry.services) else {
                return;
            };
            entry = listed;
        }
        for (service, _) in &entry.services {
            let revisions = self.by_service.entry(service.clone()).or_default();
            revisions.push_back(entry.revision);
        }
        if !entry.guards.is_empty() {
            self.with_guards.push_back(entry.revision);
        }
        if entry.is_large() {
            self.large.push_back((entry.revision, batches_len));
            self.large_batches_len += batches_len;
            self.large_changes += entry.changes;
            self.large_len += entry.len;
        }
        self.changes += entry.changes;
        self.len += entry.len;
        self.entries.push_back(entry);
    }

    /// Counts a batch that a topic has taken from the history.
    pub(crate) fn count_batch(&mut self, revision: Revision, len: usize) {
        if let Ok(index) = self.large.binary_search_by_key(&revision, |(revision, _)| *revision) {
            self.large[index].1 += len;
            self.large_batches_len += len;
        }
    }

    /// Returns whether the history exceeds its limits.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.changes > self.changes_max || self.len > self.len_max
    }

    /// Drops the changes of the oldest large entry, unless the small entries have to give way. Returns the entry as it
    /// was, and its services. Watchers of other services can still read and resume across it.
    pub(crate) fn unlist_large(&mut self) -> Option<(Arc<EntryChanges>, Resets)> {
        let exceeds_share = |len: usize, limit: usize| len > limit - limit / SMALL_ENTRIES_DIVISOR;
        if !exceeds_share(self.large_changes, self.changes_max)
            && !exceeds_share(self.large_len, self.len_max)
            && !exceeds_share(self.large_batches_len, self.topics_len_max)
        {
            return None;
        }
        let (revision, batches_len) = self.large.pop_front()?;
        self.large_batches_len -= batches_len;
        let index = self.entries.partition_point(|entry| entry.revision < revision);
        let large = self.entries.remove(index)?;
        self.unindex_services(&large);
        self.large_changes -= large.changes;
        self.large_len -= large.len;
        self.changes -= large.changes;
        self.len -= large.len;
        if let Some(guards) = large.with_only(&[]) {
            self.changes += guards.changes;
            self.entries.insert(index, guards);
        }
        let services = large.services.iter().map(|(key, _)| WatchScope::Service(key.clone()));
        let resets = Resets::new(services.map(Resync::Scope).collect());
        self.unlisted.add(&resets, revision, self.floor);
        Some((large, resets))
    }

    /// Removes and returns the oldest entry.
    pub(crate) fn pop_oldest(&mut self) -> Option<Arc<EntryChanges>> {
        let oldest = self.entries.pop_front()?;
        self.unindex(&oldest);
        Some(oldest)
    }

    /// Removes all entries. The history is complete after `floor`.
    pub(crate) fn clear(&mut self, floor: Revision) {
        self.floor = floor;
        self.entries.clear();
        self.by_service.clear();
        self.with_guards.clear();
        self.unlisted = Unlisted::default();
        self.large.clear();
        self.changes = 0;
        self.len = 0;
        self.large_changes = 0;
        self.large_len = 0;
        self.large_batches_len = 0;
    }

    /// Returns the entries after `from`, up to `to`, that may have changed something for a watcher. `None` if the history
    /// is incomplete there, or if there are too many changes to scan.
    pub(crate) fn range(
        &self,
        watched: &VisibleTarget,
        from: Revision,
        to: Revision,
    ) -> Option<Vec<Arc<EntryChanges>>> {
        if from < self.floor || self.unlisted.affect(watched, from) {
            return None;
        }
        let at_most = |revisions| revisions_between(revisions, from, to).take(SCANNED_CHANGES_MAX + 1);
        let mut revisions: BTreeSet<Revision> = at_most(&self.with_guards).collect();
        for (_, changed_at) in selection::entries(watched, &self.by_service) {
            revisions.extend(at_most(changed_at));
            if revisions.len() > SCANNED_CHANGES_MAX {
                break;
            }
        }
        if revisions.len() > SCANNED_CHANGES_MAX {
            return None;
        }
        let entries: Vec<Arc<EntryChanges>> = revisions
            .iter()
            .filter_map(|revision| self.entry_at(*revision))
            .collect();
        let listed = entries.iter().flat_map(|entry| {
            let ranges = selection::ranges(watched, &entry.services, |(key, _)| key);
            ranges.into_iter().flat_map(|range| &entry.services[range])
        });
        let guards = entries.iter().map(|entry| entry.guards.len());
        let changes: usize = listed.map(|(_, changes)| changes.len()).chain(guards).sum();
        (changes <= SCANNED_CHANGES_MAX).then_some(entries)
    }

    fn entry_at(&self, revision: Revision) -> Option<Arc<EntryChanges>> {
        let index = self
            .entries
            .binary_search_by_key(&revision, |entry| entry.revision)
            .ok()?;
        self.entries.get(index).cloned()
    }

    fn unindex(&mut self, entry: &EntryChanges) {
        self.floor = entry.revision;
        self.changes -= entry.changes;
        self.len -= entry.len;
        self.unindex_services(entry);
        if !entry.guards.is_empty() {
            self.with_guards.pop_front();
        }
        if entry.is_large()
            && let Some((_, batches_len)) = self.large.pop_front()
        {
            self.large_batches_len -= batches_len;
            self.large_changes -= entry.changes;
            self.large_len -= entry.len;
        }
    }

    fn unindex_services(&mut self, entry: &EntryChanges) {
        for (service, _) in &entry.services {
            let Some(revisions) = self.by_service.get_mut(service) else {
                continue;
            };
            revisions.remove(revisions.partition_point(|revision| *revision < entry.revision));
            if revisions.is_empty() {
                self.by_service.remove(service);
            }
        }
    }
}

fn revisions_between(revisions: &VecDeque<Revision>, from: Revision, to: Revision) -> impl Iterator<Item = Revision> {
    let first = revisions.partition_point(|revision| *revision <= from);
    let after = revisions.range(first..).copied();
    after.take_while(move |revision| *revision <= to)
}
