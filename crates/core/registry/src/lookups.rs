//! Counts which callers look up which services, in the memory of this member.
//!
//! Log entries would turn reads into writes. So a restart erases the records, and output says "no lookups since", never
//! "unused". The member that responds merges the records of all members, in pages that are ordered by a hash of the
//! caller, so that a merge needs no state between pages. Missing services have a small table of their own, so that
//! invented names displace no real caller.
//!
//! The read of one instance by its id is not counted. The records of a removed member vanish without a notice.

pub(crate) mod caller_list;
pub(crate) mod counting;
mod pages;
mod permits;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Clock, Owner, ServiceKey, TokenId, VersionRequirement, WatchScope};
use quorate_peers::Observation;

use crate::CallerKey;

pub(crate) use pages::Page;
pub(crate) use permits::CallerListPermits;

/// Records for existing services, and for readers of many services. With those for missing ones, they take some 25 MiB.
const EXISTING_MAX: usize = 45_000;

/// Records for missing services. They have a table of their own, so that invented names displace no other record.
const MISSING_MAX: usize = 5_000;

/// Records of one address with a client id, a version filter or a prefix, which a caller can invent too. Further
/// lookups of the address share one record for each service.
const LABELLED_PER_ADDRESS_MAX: usize = 1_000;

/// A full table drops this fraction of its records at once, so that a flood does not sort it for each lookup.
const DROPPED_FRACTION: usize = 16;

/// If so few callers have most of the records of a full table, the largest ones lose theirs. Otherwise age alone decides,
/// so that the records of many former callers do not displace those of a large active one.
const DOMINANT_CALLERS_MAX: usize = 16;

/// The lookups that this member has served.
#[derive(Debug)]
pub(crate) struct Lookups {
    clock: Arc<dyn Clock>,
    tables: Mutex<Tables>,
}

/// What the lookups of a record have in common.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Lookup {
    pub(crate) scope: WatchScope,
    pub(crate) api: &'static str,
    pub(crate) address: Option<IpAddr>,
    pub(crate) token: Option<TokenId>,
    pub(crate) client: Option<Owner>,
    pub(crate) versions: Versions,
}

/// The versions that a caller accepts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Versions {
    /// It has no filter.
    Any,
    /// Those that match its filter.
    Matching(VersionRequirement),
    /// The filter was not recorded, because its address has too many records.
    Unknown,
}

/// A record, as it is listed.
#[derive(Debug, Clone)]
pub(crate) struct Counted {
    pub(crate) lookup: Lookup,
    pub(crate) count: u64,
    /// The time since the last lookup; none while the caller is watching.
    pub(crate) idle: Option<Duration>,
}

/// Marks a caller as watching until it is dropped.
#[derive(Debug)]
pub struct Watching(Arc<Activity>);

/// The time of the last lookup. A record shares it with each open watch.
#[derive(Debug)]
struct Activity {
    clock: Arc<dyn Clock>,
    last_ms: AtomicU64,
}

#[derive(Debug)]
struct Record {
    /// Orders records that were last used at the same time.
    number: u64,
    count: u64,
    activity: Arc<Activity>,
}

#[derive(Debug, Default)]
struct Table {
    records: HashMap<Lookup, Record>,
    /// The latest lookup of a dropped record.
    dropped_until: Option<Duration>,
}

#[derive(Debug, Default)]
struct Tables {
    started: Duration,
    existing: Table,
    missing: Table,
    last_number: u64,
    /// The number of labelled records of each address in `existing`.
    labelled: HashMap<CallerKey, usize>,
    /// The lookups of each service that has a record in `existing`.
    totals: HashMap<ServiceKey, u64>,
}

// === impl Lookups ===

impl Lookups {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let tables = Mutex::new(Tables {
            started: clock.now(),
            ..Tables::default()
        });
        Self { clock, tables }
    }

    /// Counts a lookup. `exists` tells whether a scope has a service.
    pub(crate) fn count(&self, lookup: Lookup, exists: impl Fn(&WatchScope) -> bool) {
        // The activity is dropped under the lock, so that no list takes the caller for a watcher.
        let mut tables = self.tables();
        drop(tables.count(lookup, &exists, &self.clock));
    }

    /// The same for a lookup that stays open.
    pub(crate) fn watch(&self, lookup: Lookup, exists: impl Fn(&WatchScope) -> bool) -> Watching {
        Watching(self.tables().count(lookup, &exists, &self.clock))
    }

    /// The lookups of a service.
    pub(crate) fn total(&self, service: &ServiceKey) -> u64 {
        self.tables().totals.get(service).copied().unwrap_or_default()
    }

    /// Copies the selected records. `is_selected` runs under the lock, and must be cheap.
    fn list(&self, is_selected: impl Fn(&Lookup) -> bool) -> Vec<Counted> {
        let tables = self.tables();
        let now = self.clock.now();
        let all = tables.existing.records.iter().chain(&tables.missing.records);
        let selected = all.filter(|(lookup, _)| is_selected(lookup));
        let counted = selected.map(|(lookup, record)| Counted {
            lookup: lookup.clone(),
            count: record.count,
            idle: (!record.is_watching()).then(|| now.saturating_sub(record.last_used(now))),
        });
        counted.collect()
    }

    /// The time for which the records of existing services are complete, or those of a missing one.
    fn observation(&self, of_missing: bool) -> Observation {
        let tables = self.tables();
        let missing = tables.missing.dropped_until.filter(|_| of_missing);
        let dropped_until = tables.existing.dropped_until.max(missing);
        Observation {
            duration: self.clock.now().saturating_sub(dropped_until.unwrap_or(tables.started)),
            has_dropped: dropped_until.is_some(),
        }
    }

    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.tables.lock()
    }
}

// === impl Tables ===

impl Tables {
    fn count(&mut self, lookup: Lookup, exists: &dyn Fn(&WatchScope) -> bool, clock: &Arc<dyn Clock>) -> Arc<Activity> {
        if let Some(record) = self.existing.records.get_mut(&lookup) {
            add_total(&mut self.totals, &lookup, 1);
            return record.count();
        }
        let mut record = self.missing.records.remove(&lookup).unwrap_or_else(|| {
            self.last_number += 1;
            Record::new(self.last_number, clock)
        });
        let activity = record.count();
        if exists(&lookup.scope) {
            return self.add_existing(lookup, record, clock.now());
        }
        if self.missing.records.len() >= MISSING_MAX {
            let appeared = self.missing.records.extract_if(|lookup, _| exists(&lookup.scope));
            for (lookup, record) in appeared.collect::<Vec<_>>() {
                self.add_existing(lookup, record, clock.now());
            }
            self.missing.make_room(MISSING_MAX, clock.now());
        }
        self.missing.records.insert(lookup, record);
        activity
    }

    /// Returns the activity of the record that now contains the lookups of `record`.
    fn add_existing(&mut self, mut lookup: Lookup, record: Record, now: Duration) -> Arc<Activity> {
        if self.existing.make_room(EXISTING_MAX, now) {
            self.recount();
        }
        if lookup.is_labelled() {
            let labelled = self.labelled.entry(lookup.address.into()).or_default();
            if *labelled < LABELLED_PER_ADDRESS_MAX {
                *labelled += 1;
            } else {
                lookup.remove_labels();
            }
        }
        add_total(&mut self.totals, &lookup, record.count);
        let count = record.count;
        let entry = self.existing.records.entry(lookup);
        let entry = entry.and_modify(|shared| {
            shared.count += count;
            shared.activity.touch();
        });
        Arc::clone(&entry.or_insert(record).activity)
    }

    /// Updates the maps that are derived from the records, after some were dropped.
    fn recount(&mut self) {
        self.labelled.clear();
        for lookup in self.existing.records.keys().filter(|lookup| lookup.is_labelled()) {
            *self.labelled.entry(lookup.address.into()).or_default() += 1;
        }
        let services: HashSet<_> = self.existing.records.keys().filter_map(Lookup::service).collect();
        self.totals.retain(|service, _| services.contains(service));
    }
}

fn add_total(totals: &mut HashMap<ServiceKey, u64>, lookup: &Lookup, count: u64) {
    if let Some(service) = lookup.service() {
        *totals.entry(service.clone()).or_default() += count;
    }
}

// === impl Table ===

impl Table {
    /// Drops the least recently used records if the table has `max`. Returns whether it has dropped any.
    /// If a few callers have most of the records, the largest ones are cut to the same size.
    fn make_room(&mut self, max: usize, now: Duration) -> bool {
        if self.records.len() < max {
            return false;
        }
        let rank = |record: &Record| (record.is_watching(), record.last_used(now), record.number);
        let mut by_caller = HashMap::<CallerKey, Vec<(bool, Duration, u64)>>::new();
        for (lookup, record) in &self.records {
            by_caller.entry(lookup.caller()).or_default().push(rank(record));
        }
        let mut sizes: Vec<usize> = by_caller.values().map(Vec::len).collect();
        sizes.sort_unstable();
        let is_dominated = sizes.iter().rev().take(DOMINANT_CALLERS_MAX).sum::<usize>() > max / 2;
        let mut order = Vec::with_capacity(self.records.len());
        for mut own in by_caller.into_values() {
            own.sort_unstable();
            for (newer, it) in own.into_iter().rev().enumerate() {
                order.push((Reverse(is_dominated.then_some(newer)), it));
            }
        }
        order.select_nth_unstable(max / DROPPED_FRACTION);
        let mut dropped = HashSet::new();
        for (_, (_, last_used, number)) in order.into_iter().take(max / DROPPED_FRACTION + 1) {
            dropped.insert(number);
            self.dropped_until = self.dropped_until.max(Some(last_used));
        }
        self.records.retain(|_, record| !dropped.contains(&record.number));
        true
    }
}

// === impl Lookup ===

impl Lookup {
    /// The service, unless the caller reads many.
    pub(crate) fn service(&self) -> Option<&ServiceKey> {
        match &self.scope {
            WatchScope::Service(service) => Some(service),
            WatchScope::Prefix(..) | WatchScope::Namespace(_) => None,
        }
    }

    fn caller(&self) -> CallerKey {
        self.token.map_or_else(|| self.address.into(), CallerKey::Token)
    }

    fn is_labelled(&self) -> bool {
        let has_filter = matches!(self.versions, Versions::Matching(_));
        has_filter || self.client.is_some() || matches!(self.scope, WatchScope::Prefix(..))
    }

    fn remove_labels(&mut self) {
        self.client = None;
        self.versions = Versions::Unknown;
        if let WatchScope::Prefix(namespace, _) = &self.scope {
            self.scope = WatchScope::Namespace(namespace.clone());
        }
    }
}

// === impl Record ===

impl Record {
    fn new(number: u64, clock: &Arc<dyn Clock>) -> Self {
        let activity = Arc::new(Activity {
            clock: Arc::clone(clock),
            last_ms: AtomicU64::default(),
        });
        Self {
            number,
            count: 0,
            activity,
        }
    }

    fn count(&mut self) -> Arc<Activity> {
        self.count += 1;
        self.activity.touch();
        Arc::clone(&self.activity)
    }

    fn is_watching(&self) -> bool {
        Arc::strong_count(&self.activity) > 1
    }

    fn last_used(&self, now: Duration) -> Duration {
        if self.is_watching() {
            return now;
        }
        Duration::from_millis(self.activity.last_ms.load(Ordering::Relaxed))
    }
}

// === impl Activity, Watching ===

impl Activity {
    fn touch(&self) {
        let now_ms = u64::try_from(self.clock.now().as_millis()).unwrap_or(u64::MAX);
        self.last_ms.store(now_ms, Ordering::Relaxed);
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.0.touch();
    }
}
