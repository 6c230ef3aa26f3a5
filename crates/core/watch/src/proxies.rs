//! The streams of xDS clients: proxies, and gRPC clients without one.
//!
//! They receive whole lists of endpoints, so they need no history. The hub only marks which of their services have
//! changed, and since which revision. A mark is *due* until the stream takes it, and *taken* until the client has
//! acknowledged a list that was read afterwards. A stream has confirmed a revision if it has no mark up to it.
//!
//! Names in xDS ignore case, so the keys of services are in lower case here.

mod session;
mod status;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{ReadableServices, Revision, ServiceKey, SessionId, WatchScope};
use tokio::sync::Notify;

use crate::{AckStatus, LaggingSession, Limits, Watcher, disconnected::DisconnectedSessions, ring::EntryChanges};

pub use session::{ProxyAccess, ProxyClient, ProxySession};
pub use status::ProxyStatus;

/// The time between an acknowledgement and its effect: gRPC and the workers of Envoy apply a response afterwards.
const APPLY_TIME: Duration = Duration::from_millis(250);

/// How long a stream delays barriers after its client has seen it end: enough for three attempts of both kinds of client
/// to reconnect. It is shorter than for watches, because a client that exits looks the same.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// The services that are recorded for a wildcard. Beyond that, its stream lists all services again.
const LISTED_MAX: usize = 1_000;

/// The messages of rejections in the status of a barrier, so that it fits in one message between members.
const REJECTIONS_MAX: usize = 100;

/// The xDS streams of a member.
#[derive(Debug)]
pub(crate) struct Proxies {
    /// Never locked across an await.
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    /// By their numbers, which are in the order of opening.
    open: BTreeMap<u64, Proxy>,
    last_number: u64,
    /// The streams that have a service, and may read it.
    by_service: BTreeMap<ServiceKey, BTreeSet<u64>>,
    wildcards: BTreeSet<u64>,
    disconnected: DisconnectedSessions<ServiceKey>,
}

/// An open stream.
#[derive(Debug)]
struct Proxy {
    client: ProxyClient,
    access: Box<dyn ProxyAccess>,
    watcher: Watcher,
    opened_at: Duration,
    /// How long barriers wait for the client after the end of the stream.
    awaited_for: Duration,
    /// In lower case.
    readable: ReadableServices,
    services: BTreeMap<ServiceKey, Marks>,
    /// The services with a due mark.
    due: BTreeSet<ServiceKey>,
    /// A due mark for all services.
    all_due: Option<Revision>,
    /// The services that may have appeared or disappeared, as they are spelled. None stands for all.
    listed: Option<BTreeSet<ServiceKey>>,
    acknowledged_at: Option<Duration>,
    is_rejecting: bool,
    last_rejection: Option<(String, Duration)>,
    problem: Option<String>,
    woken: Arc<Notify>,
}

/// The revisions of the earliest changes of a service that a client has not acknowledged.
#[derive(Debug)]
struct Marks {
    due: Option<Revision>,
    taken: Option<Revision>,
    /// A client that may not read the service is not woken for it, and cannot delay its barriers.
    is_readable: bool,
}

/// The key of a service in lower case.
pub fn lower_case(key: &ServiceKey) -> ServiceKey {
    ServiceKey {
        namespace: lowered(&key.namespace),
        service: lowered(&key.service),
    }
}

fn lowered<T: Clone + ToString + std::str::FromStr>(name: &T) -> T {
    (name.to_string().to_ascii_lowercase().parse()).unwrap_or_else(|_| name.clone())
}

// === impl Proxies ===

impl Proxies {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            table: Mutex::new(Table {
                open: BTreeMap::new(),
                last_number: 0,
                by_service: BTreeMap::new(),
                wildcards: BTreeSet::new(),
                disconnected: DisconnectedSessions::new(limits.sessions_max),
            }),
        }
    }

    /// Marks the changes of an entry. Returns the number of wake-ups.
    pub(crate) fn apply(&self, entry: &EntryChanges) -> usize {
        let mut table = self.table();
        let mut woken = Vec::new();
        if table.open.is_empty() {
            return 0;
        }
        for (service, changes) in &entry.services {
            let mut changes = changes.iter().map(|change| change.change());
            let is_listed = changes.any(|change| change.before.is_none() || change.after.is_none());
            table.change(service, is_listed, entry.revision, &mut woken);
        }
        match entry.resets.few_services() {
            Some(services) => (services.iter()).for_each(|it| table.change(it, true, entry.revision, &mut woken)),
            None => table.open.values_mut().for_each(|it| it.change_all(entry.revision)),
        }
        // Woken streams need the lock at once.
        drop(table);
        for stream in &woken {
            stream.notify_one();
        }
        woken.len()
    }

    /// Marks all services: any of them may have changed after the revision `known`.
    pub(crate) fn change_all(&self, known: Revision) {
        for proxy in self.table().open.values_mut() {
            proxy.change_all(Revision::new(known.get().saturating_add(1)));
        }
    }

    /// See [`crate::Hub::ack_status`].
    pub(crate) fn ack_status(
        &self,
        written: &WatchScope,
        revision: Revision,
        lagging_elsewhere: &[SessionId],
        now: Duration,
    ) -> AckStatus {
        let scope = match written {
            WatchScope::Service(key) => WatchScope::Service(lower_case(key)),
            WatchScope::Prefix(namespace, prefix) => WatchScope::Prefix(lowered(namespace), lowered(prefix)),
            WatchScope::Namespace(namespace) => WatchScope::Namespace(lowered(namespace)),
        };
        let mut table = self.table();
        let may_read = |it: &ReadableServices| it.touches(&scope);
        let absent = table
            .disconnected
            .lagging(|key| scope.covers(key), may_read, revision, now);
        let mut status = AckStatus::new([].into_iter(), absent, revision, &[]);
        let mut acknowledged = BTreeSet::new();
        for proxy in table.open.values() {
            match proxy.confirmed_in(&scope, revision) {
                Some(confirmed) if confirmed >= revision => {
                    let applied_at = proxy.acknowledged_at.map_or(now, |at| at + APPLY_TIME);
                    status.applied_in = status.applied_in.max(applied_at.saturating_sub(now));
                    status.acknowledged += 1;
                    acknowledged.extend(proxy.watcher.session);
                }
                // A stream whose client reads nothing is not polled, and does not notice the loss of its permissions.
                Some(confirmed) if proxy.access.readable().touches(written) => {
                    let has_message = proxy.is_rejecting && status.lagging.len() < REJECTIONS_MAX;
                    let rejection = proxy.last_rejection.as_ref().filter(|_| has_message);
                    status.lagging.push(LaggingSession {
                        rejection: rejection.map(|(message, _)| message.clone()),
                        ..LaggingSession::of(&proxy.watcher, confirmed, None)
                    });
                }
                Some(_) | None => {}
            }
        }
        // A client has one stream at a time, so its other streams are over.
        (status.lagging).retain(|lagging| lagging.session.is_none_or(|id| !acknowledged.contains(&id)));
        (status.resumed).extend(lagging_elsewhere.iter().filter(|id| acknowledged.contains(*id)));
        status
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }
}

// === impl Table ===

impl Table {
    /// Marks a service. `is_listed` is whether it may have appeared or disappeared.
    fn change(&mut self, service: &ServiceKey, is_listed: bool, revision: Revision, woken: &mut Vec<Arc<Notify>>) {
        let key = lower_case(service);
        for number in self.by_service.get(&key).into_iter().flatten() {
            if let Some(proxy) = self.open.get_mut(number)
                && let Some(marks) = proxy.services.get_mut(&key)
                && marks.due.is_none()
            {
                marks.due = Some(revision);
                proxy.due.insert(key.clone());
                woken.push(Arc::clone(&proxy.woken));
            }
        }
        for number in self.wildcards.iter().take_while(|_| is_listed) {
            if let Some(proxy) = self.open.get_mut(number)
                && proxy.client.wildcard.contains(service)
                && proxy.readable.contains(&key)
                && let Some(listed) = &mut proxy.listed
            {
                listed.insert(service.clone());
                proxy.listed.take_if(|listed| listed.len() > LISTED_MAX);
                woken.push(Arc::clone(&proxy.woken));
            }
        }
    }

    fn index(&mut self, number: u64, key: &ServiceKey, is_readable: bool) {
        if is_readable {
            self.by_service.entry(key.clone()).or_default().insert(number);
        } else {
            self.unindex(number, key);
        }
    }

    fn unindex(&mut self, number: u64, key: &ServiceKey) {
        if let Some(numbers) = self.by_service.get_mut(key) {
            numbers.remove(&number);
            if numbers.is_empty() {
                self.by_service.remove(key);
            }
        }
    }
}

// === impl Proxy ===

impl Proxy {
    fn change_all(&mut self, revision: Revision) {
        self.all_due = earliest(self.all_due, Some(revision));
        self.listed = None;
        self.woken.notify_one();
    }

    /// The revision up to which the client has the changes of a service, and at most `reached`. None if it may not read
    /// the service.
    fn confirmed(&self, marks: &Marks, reached: Revision) -> Option<Revision> {
        let first = earliest(self.all_due, earliest(marks.due, marks.taken));
        let before = first.map(|first| Revision::new(first.get().saturating_sub(1)));
        earliest(before, Some(reached)).filter(|_| marks.is_readable)
    }

    /// The same for all its services in a scope.
    fn confirmed_in(&self, scope: &WatchScope, reached: Revision) -> Option<Revision> {
        if let WatchScope::Service(key) = scope {
            return self.confirmed(self.services.get(key)?, reached);
        }
        let covered = self.services.iter().filter(|(key, _)| scope.covers(key));
        covered.filter_map(|(_, marks)| self.confirmed(marks, reached)).min()
    }
}

fn earliest(one: Option<Revision>, other: Option<Revision>) -> Option<Revision> {
    one.into_iter().chain(other).min()
}
