//! Pages of callers: selects the records of this member, and merges the pages of several members.
//!
//! The position of a caller is a hash of its identity. So the first `n` callers of the cluster are among the first `n`
//! of each member, and a page token is valid at every member, also after a restart.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use quorate_model::{Filter, ReadableServices, ServiceKey, Version, WatchScope};
use quorate_peers::{CallerQuery, CallerRecord, CallerRecords, Observation};
use quorate_state::State;
use ring::digest::{SHA256, digest};

use super::{Counted, Lookups, Versions};
use crate::catalog::selection::select_instances;

/// The records with the lowest positions. Records of the same caller are added up.
#[derive(Debug)]
pub(crate) struct Page {
    size: usize,
    records: BTreeMap<u64, CallerRecord>,
    has_more: bool,
}

/// A version, and the other versions of the available instances of its service.
struct Withdrawal {
    version: Version,
    others: BTreeSet<Option<Version>>,
}

// === impl Lookups ===

impl Lookups {
    /// A page of the records that concern `operable` services. Only the copy of the records holds the lock.
    pub(crate) fn page(&self, query: &CallerQuery, operable: &ReadableServices, state: &State) -> CallerRecords {
        let service = query.service_key();
        let version = query.service.as_ref().and_then(|(_, version)| version.clone());
        let withdrawn = (service.as_ref().zip(version)).map(|(key, version)| Withdrawal::new(state, key, version));
        let in_scope = self.list(|lookup| match &service {
            Some(service) => lookup.scope.covers(service),
            None => *lookup.scope.namespace() == query.namespace,
        });
        let selected = in_scope.into_iter().filter(|Counted { lookup, .. }| {
            operable.touches(&lookup.scope) && withdrawn.as_ref().is_none_or(|it| it.affects(&lookup.versions))
        });
        let mut page = Page::new(query.page.size);
        let records = selected.map(|counted| record(counted, state));
        page.add(records.filter(|record| Some(record.position) > query.page.after), false);
        CallerRecords {
            has_more: page.has_more,
            records: page.into_records().collect(),
            observation: self.observation_of(state, service.as_ref()),
        }
    }

    /// Dropped records of missing services count, unless the service has existed since before their last lookup.
    fn observation_of(&self, state: &State, key: Option<&ServiceKey>) -> Observation {
        let with_missing = self.observation(true);
        let service = key.and_then(|key| state.service(key));
        let instances = service.iter().flat_map(|service| service.instances());
        let first_ms = instances.map(|instance| instance.registered_at_ms()).min();
        let age = first_ms.map(|first_ms| Duration::from_millis(self.clock.wall_ms().saturating_sub(first_ms)));
        if age > Some(with_missing.duration) {
            return self.observation(false);
        }
        with_missing
    }
}

fn record(Counted { lookup, count, idle }: Counted, state: &State) -> CallerRecord {
    let token = lookup.token.and_then(|id| state.access().token(id));
    let token = token.map_or_default(|token| token.description.to_string());
    let client = lookup.client.filter(|_| token.is_empty());
    let mut record = CallerRecord {
        position: 0,
        scope: lookup.scope,
        token,
        client: client.map_or_default(String::from),
        api: lookup.api.to_owned(),
        version: match lookup.versions {
            Versions::Any => String::new(),
            Versions::Matching(required) => required.to_string(),
            Versions::Unknown => "?".to_owned(),
        },
        address: lookup.address,
        lookups: count,
        idle,
    };
    record.position = position(&record);
    record
}

/// Members of all releases must compute the same position. The hash is cryptographic, because a caller could otherwise
/// choose a client id that replaces the record of another caller.
fn position(record: &CallerRecord) -> u64 {
    let (service, prefix) = match &record.scope {
        WatchScope::Service(key) => (key.service.as_str(), ""),
        WatchScope::Prefix(_, prefix) => ("", prefix.as_str()),
        WatchScope::Namespace(_) => ("", ""),
    };
    let address = record.address.map_or_default(|it| it.to_string());
    let api = &record.api;
    let version = &record.version;
    let token = &record.token;
    let client = &record.client;
    let fields: [&str; 7] = [service, prefix, api, version, &address, token, client];
    // UTF-8 never contains the separator.
    let hash = digest(&SHA256, &fields.map(str::as_bytes).join(&0xff));
    u64::from_be_bytes(hash.as_ref().first_chunk().copied().unwrap_or_default())
}

// === impl Page ===

impl Page {
    pub(crate) fn new(size: usize) -> Self {
        Self {
            size,
            records: BTreeMap::new(),
            has_more: false,
        }
    }

    /// Adds records. `has_more` states that their source has further records, with higher positions.
    pub(crate) fn add(&mut self, records: impl IntoIterator<Item = CallerRecord>, has_more: bool) {
        self.has_more |= has_more;
        for record in records {
            match self.records.entry(record.position) {
                Entry::Vacant(entry) => {
                    entry.insert(record);
                }
                Entry::Occupied(entry) => {
                    let known = entry.into_mut();
                    known.lookups = known.lookups.saturating_add(record.lookups);
                    // `None` is less than any time, so that an open watch wins.
                    known.idle = known.idle.min(record.idle);
                }
            }
            if self.records.len() > self.size {
                self.records.pop_last();
                self.has_more = true;
            }
        }
    }

    /// The position after which the next page begins.
    pub(crate) fn next(&self) -> Option<u64> {
        self.records.keys().next_back().copied().filter(|_| self.has_more)
    }

    pub(crate) fn into_records(self) -> impl Iterator<Item = CallerRecord> {
        self.records.into_values()
    }
}

// === impl Withdrawal ===

impl Withdrawal {
    fn new(state: &State, key: &ServiceKey, version: Version) -> Self {
        let mut others = BTreeSet::new();
        if let Some(service) = state.service(key) {
            let available = Filter::default();
            others.extend(select_instances(state, &service, &available).map(|it| it.instance.version().cloned()));
        }
        others.remove(&Some(version.clone()));
        Self { version, others }
    }

    /// Whether a caller would find no instance without the version.
    fn affects(&self, accepted: &Versions) -> bool {
        match accepted {
            Versions::Any => self.others.is_empty(),
            Versions::Matching(required) => {
                required.matches(&self.version) && !self.others.iter().flatten().any(|other| required.matches(other))
            }
            Versions::Unknown => true,
        }
    }
}
