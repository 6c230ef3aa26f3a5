//! The recent events of services, in the memory of this member.

mod events;
mod requests;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use quorate_consensus::Consensus;
use quorate_model::{Changes, Clock, GuardScope, Resync, Revision, ServiceKey, WatchScope};
use quorate_watch::Observer;

pub use events::{EventKind, ServiceEvent};

/// The events of all services: some 15 MiB, and more with long outputs of checks.
const EVENTS_MAX: usize = 100_000;

/// The events of one service, so that a flapping one does not displace the others.
const EVENTS_PER_SERVICE_MAX: usize = 1_000;

/// A full history first shortens the longest lists, down to this length, so that many flapping services do not either.
const EVENTS_PER_SERVICE_MIN: usize = 100;

/// The events that concern many services: gaps, and guards of namespaces and of the cluster. They are rare.
const WIDE_EVENTS_MAX: usize = 1_000;

/// The events of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventList {
    /// The events, the oldest first.
    pub events: Vec<ServiceEvent>,
    /// The wall-clock time from which on they are complete, apart from gaps.
    pub since_ms: u64,
    /// Whether earlier events were dropped.
    pub has_dropped: bool,
}

/// Records the changes that the hub has processed as events.
#[derive(Debug)]
pub(crate) struct Timeline {
    consensus: Consensus,
    clock: Arc<dyn Clock>,
    /// Absent until the member has caught up: the entries that it applies before are old, and their times unknown.
    history: Mutex<Option<History>>,
}

#[derive(Debug, Default)]
struct History {
    /// The revision and the time of its beginning.
    start: (Revision, u64),
    services: HashMap<ServiceKey, Events>,
    /// Each service by the number of its oldest event.
    oldest: BTreeMap<u64, ServiceKey>,
    /// The services with more than [`EVENTS_PER_SERVICE_MIN`] events, by their number of events.
    longest: BTreeSet<(usize, ServiceKey)>,
    wide: VecDeque<(u64, Resync, ServiceEvent)>,
    /// The time of the last event that was dropped for the limits of all services.
    dropped_ms: Option<u64>,
    last_number: u64,
    len: usize,
}

/// The events of a service with their numbers. Never empty.
#[derive(Debug)]
struct Events {
    numbered: VecDeque<(u64, ServiceEvent)>,
    /// The time of the last event that was dropped for the limit of this service.
    dropped_ms: Option<u64>,
}

// === impl Timeline ===

impl Timeline {
    pub(crate) fn new(consensus: Consensus, clock: Arc<dyn Clock>) -> Self {
        Self {
            consensus,
            clock,
            history: Mutex::default(),
        }
    }

    /// Begins the history after the current state.
    pub(crate) fn begin(&self) {
        // Locked first, so that the hub cannot skip a change that is newer than the state.
        let mut history = self.history();
        *history = Some(History {
            start: (self.consensus.view().revision(), self.clock.wall_ms()),
            ..History::default()
        });
    }

    pub(crate) fn list(&self, service: &ServiceKey) -> EventList {
        let empty = || History {
            start: (Revision::ZERO, self.clock.wall_ms()),
            ..History::default()
        };
        (self.history().as_ref()).map_or_else(|| empty().list(service), |history| history.list(service))
    }

    /// Passes the history and the time to `record`, if the history includes the revision.
    fn record(&self, revision: Revision, record: impl FnOnce(&mut History, u64)) {
        if let Some(history) = self.history().as_mut().filter(|history| revision > history.start.0) {
            record(history, self.clock.wall_ms());
        }
    }

    fn history(&self) -> MutexGuard<'_, Option<History>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for Timeline {
    fn changed(&self, revision: Revision, changes: &Changes) {
        self.record(revision, |history, at_ms| {
            let (at, state) = ((revision, at_ms), self.consensus.view());
            for guard in &changes.guards {
                let event = events::of_guard(at, guard);
                match &guard.scope {
                    GuardScope::Service(service) => history.add(service, event),
                    GuardScope::Zone(_) => {
                        for service in &guard.services {
                            history.add(service, event.clone());
                        }
                    }
                    GuardScope::Namespace(name) => {
                        history.add_wide(Resync::Scope(WatchScope::Namespace(name.clone())), event);
                    }
                    GuardScope::Cluster => history.add_wide(Resync::All, event),
                }
            }
            for change in &changes.instances {
                if let Some(event) = events::of_instance(at, change, &state) {
                    history.add(&change.key().service_key(), event);
                }
            }
            for scope in &changes.anew {
                let event = events::gap(at, "an override or a guard has changed too many instances to list them");
                history.add_wide(scope.clone(), event);
            }
        });
    }

    fn skipped(&self, revision: Revision) {
        self.record(revision, |history, at_ms| {
            let explanation = "this member has fallen behind, and has skipped changes up to this revision";
            history.add_wide(Resync::All, events::gap((revision, at_ms), explanation));
        });
    }
}

// === impl History ===

impl History {
    fn add(&mut self, service: &ServiceKey, event: ServiceEvent) {
        self.last_number += 1;
        self.len += 1;
        let events = self.services.entry(service.clone()).or_insert_with(|| {
            self.oldest.insert(self.last_number, service.clone());
            Events {
                numbered: VecDeque::new(),
                dropped_ms: None,
            }
        });
        events.numbered.push_back((self.last_number, event));
        let count = events.numbered.len();
        self.note_count(service, count - 1, count);
        if (count > EVENTS_PER_SERVICE_MAX || self.len > EVENTS_MAX)
            && let Some((_, longest)) = self.longest.last().cloned()
            && let Some(events) = self.services.get_mut(&longest)
        {
            events.dropped_ms = events.numbered.front().map(|(_, event)| event.at_ms);
            self.drop_oldest(&longest);
        } else if self.len > EVENTS_MAX
            && let Some(service) = self.oldest.values().next().cloned()
        {
            self.dropped_ms = self.dropped_ms.max(self.drop_oldest(&service));
        }
    }

    /// Drops the oldest event of a service, and returns its time.
    fn drop_oldest(&mut self, service: &ServiceKey) -> Option<u64> {
        let events = &mut self.services.get_mut(service)?.numbered;
        let (number, dropped) = events.pop_front()?;
        self.len -= 1;
        self.oldest.remove(&number);
        if events.len() < events.capacity() / 4 {
            events.shrink_to_fit();
        }
        let count = events.len();
        match events.front() {
            Some((next, _)) => drop(self.oldest.insert(*next, service.clone())),
            None => drop(self.services.remove(service)),
        }
        self.note_count(service, count + 1, count);
        Some(dropped.at_ms)
    }

    /// Updates `longest` after the number of events of a service has changed.
    fn note_count(&mut self, service: &ServiceKey, before: usize, count: usize) {
        if before > EVENTS_PER_SERVICE_MIN {
            self.longest.remove(&(before, service.clone()));
        }
        if count > EVENTS_PER_SERVICE_MIN {
            self.longest.insert((count, service.clone()));
        }
    }

    fn add_wide(&mut self, scope: Resync, event: ServiceEvent) {
        if let Resync::Scope(WatchScope::Service(service)) = &scope {
            self.add(service, event);
            return;
        }
        self.last_number += 1;
        self.wide.push_back((self.last_number, scope, event));
        if self.wide.len() > WIDE_EVENTS_MAX {
            self.dropped_ms = self
                .dropped_ms
                .max(self.wide.pop_front().map(|(.., event)| event.at_ms));
        }
    }

    fn list(&self, service: &ServiceKey) -> EventList {
        let (own, scope) = (self.services.get(service), WatchScope::Service(service.clone()));
        let dropped_ms = self.dropped_ms.max(own.and_then(|own| own.dropped_ms));
        let wide = self.wide.iter().filter(|(_, wide, _)| wide.touches(&scope));
        let wide = wide.map(|(number, _, event)| (number, event));
        let own = own
            .iter()
            .flat_map(|own| &own.numbered)
            .map(|(number, event)| (number, event));
        let mut events: Vec<_> = own.chain(wide).collect();
        events.retain(|(_, event)| Some(event.at_ms) >= dropped_ms);
        events.sort_by_key(|(number, _)| *number);
        EventList {
            events: events.into_iter().map(|(_, event)| event.clone()).collect(),
            since_ms: dropped_ms.unwrap_or(self.start.1),
            has_dropped: dropped_ms.is_some(),
        }
    }
}
