//! The handle of an xDS stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    mem,
    sync::Arc,
};

use quorate_model::{ReadableServices, Revision, ServiceKey, SessionId, TokenId};
use tokio::sync::Notify;

use super::{Marks, Presence, Proxy, earliest, lowered, roster::service_hash};
use crate::{Hub, Watcher, disconnected::DisconnectedSession};

/// Limits the memory while no roster can be stored. A tenth of this number already stands for all services.
const SUMMARIZED_MAX: usize = 200_000;

/// The approximate memory of a session without its services, and of a service beside twice its name.
const SESSION_LEN: usize = 4 << 10;
const SERVICE_LEN: usize = 300;

/// The client of an xDS stream. Its texts are short, and have no control characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyClient {
    /// Identifies the client across its streams.
    pub session: Option<SessionId>,
    /// The id of its node.
    pub node_id: String,
    /// The group to which its node belongs.
    pub node_cluster: String,
    /// The name of the program.
    pub user_agent: String,
    /// Its network address.
    pub address: String,
    /// Its token.
    pub token: Option<TokenId>,
    /// Whether it uses the delta variant of the protocol.
    pub is_delta: bool,
    /// The services that its wildcard stands for, as far as it may read them.
    pub wildcard: ReadableServices,
}

/// The permissions of a client.
pub trait ProxyAccess: Debug + Send {
    /// The services that it may read now. The hub is locked during the call.
    fn readable(&self) -> ReadableServices;
}

/// An xDS stream in the hub. Dropping it without [`ProxySession::close`] means that the client has disconnected.
///
/// The keys of services are in [lower case](super::lower_case), unless they are those of a wildcard.
#[derive(Debug)]
pub struct ProxySession {
    hub: Hub,
    number: u64,
    woken: Arc<Notify>,
}

impl ProxySession {
    /// Opens a session that may read no service yet. `None` if the limit of sessions is reached.
    pub fn open(hub: &Hub, client: ProxyClient, access: Box<dyn ProxyAccess>) -> Option<Self> {
        hub.count_session()?;
        Some(Self::insert(hub, client, access, Presence::Connected))
    }

    /// Opens the session of a client whose stream is refused. The limit of sessions does not count it.
    pub fn open_absent(hub: &Hub, client: ProxyClient, access: Box<dyn ProxyAccess>) -> Self {
        Self::insert(hub, client, access, Presence::Absent)
    }

    fn insert(hub: &Hub, client: ProxyClient, access: Box<dyn ProxyAccess>, presence: Presence) -> Self {
        let name = (0..=client.node_id.len()).rev();
        let woken = Arc::<Notify>::default();
        let proxy = Proxy {
            watcher: Watcher {
                // As much of the id as fits.
                client: name
                    .filter_map(|len| client.node_id.get(..len))
                    .find_map(|id| id.parse().ok()),
                session: client.session,
                address: client.address.clone(),
            },
            client,
            access,
            opened_at: hub.now(),
            presence,
            absent_since: (presence == Presence::Absent).then(|| hub.now()),
            readable: ReadableServices::matching([]),
            services: BTreeMap::new(),
            sequence: 0,
            due: BTreeSet::new(),
            all_due: None,
            listed: None,
            acknowledged_at: None,
            is_rejecting: false,
            last_rejection: None,
            problem: None,
            woken: Arc::clone(&woken),
        };
        let mut table = hub.proxies().table();
        table.last_number += 1;
        let number = table.last_number;
        table.by_session.extend(proxy.watcher.session.map(|id| (id, number)));
        table.open.insert(number, proxy);
        Self {
            hub: hub.clone(),
            number,
            woken,
        }
    }

    /// Sets the services that the client may read at a revision. All its services become due.
    pub fn set_readable(&self, readable: &ReadableServices, revision: Revision) {
        let readable = match readable {
            ReadableServices::All => ReadableServices::All,
            ReadableServices::Matching(patterns) => ReadableServices::matching(patterns.iter().map(lowered)),
        };
        let (mut table, mut changed) = (self.hub.proxies().table(), Vec::new());
        if let Some(proxy) = table.open.get_mut(&self.number) {
            for (key, marks) in &mut proxy.services {
                if mem::replace(&mut marks.is_readable, readable.contains(key)) != marks.is_readable {
                    changed.push((key.clone(), marks.is_readable));
                }
            }
            proxy.readable = readable;
            proxy.change_all(revision);
        }
        for (key, is_readable) in changed {
            table.index(self.number, &key, is_readable);
        }
        self.hub.proxies().subscribed.notify_one();
    }

    /// Adds a service. The client may have any older state of it, until [`ProxySession::confirm`].
    pub fn watch(&self, key: &ServiceKey) {
        let table = &mut *self.hub.proxies().table();
        if let Some(proxy) = table.open.get_mut(&self.number) {
            let is_readable = proxy.readable.contains(key);
            proxy.services.entry(key.clone()).or_insert(Marks {
                due: None,
                taken: Some(Revision::ZERO),
                is_readable,
            });
            table.index(self.number, key, is_readable);
            self.hub.proxies().subscribed.notify_one();
        }
    }

    /// Records that the client gets endpoints of a service.
    pub fn record_served(&self, key: &ServiceKey) {
        let mut table = self.hub.proxies().table();
        if table.by_service.contains_key(key) && table.served.insert(key.clone()) {
            self.hub.proxies().subscribed.notify_one();
        }
    }

    /// Whether a restart would wait for the clients of a service.
    pub fn is_stored(&self, key: &ServiceKey) -> bool {
        self.hub.proxies().stored.borrow().contains(key)
    }

    /// Waits until [`ProxySession::is_stored`] holds for these served services.
    pub async fn wait_until_stored(&self, keys: &[ServiceKey]) {
        let mut stored = self.hub.proxies().stored.subscribe();
        drop(
            stored
                .wait_for(|stored| keys.iter().all(|key| stored.contains(key)))
                .await,
        );
    }

    /// Removes a service.
    pub fn unwatch(&self, key: &ServiceKey) {
        self.with(|proxy| (proxy.services.remove(key), proxy.due.remove(key)));
        self.hub.proxies().table().unindex(self.number, key);
        self.hub.notify_ack_waiters();
    }

    /// Starts or ends the wildcard.
    pub fn set_wildcard(&self, is_on: bool) {
        self.with(|proxy| proxy.listed = None);
        let wildcards = &mut self.hub.proxies().table().wildcards;
        if is_on {
            wildcards.insert(self.number);
        } else {
            wildcards.remove(&self.number);
        }
    }

    /// Waits until there may be changes to take. Cancel-safe.
    pub async fn wait_for_changes(&self) {
        self.woken.notified().await;
    }

    /// Returns the services that have changed. A state that is read afterwards contains the changes.
    pub fn take_changed(&self) -> BTreeSet<ServiceKey> {
        self.with(|proxy| {
            let (all_due, mut due) = (proxy.all_due.take(), mem::take(&mut proxy.due));
            if all_due.is_some() {
                due = proxy.services.keys().cloned().collect();
            }
            for key in &due {
                if let Some(marks) = proxy.services.get_mut(key) {
                    marks.taken = earliest(marks.taken, earliest(marks.due.take(), all_due));
                }
            }
            due
        })
    }

    /// Returns the services of the wildcard that may have appeared or disappeared. None stands for all.
    pub fn take_listed(&self) -> Option<BTreeSet<ServiceKey>> {
        self.with(|proxy| proxy.listed.replace(BTreeSet::new()))
    }

    /// Records that the client has the taken changes of these services. `has_acknowledged` is false if they needed no
    /// response.
    pub fn confirm<'a>(&self, keys: impl IntoIterator<Item = &'a ServiceKey>, has_acknowledged: bool) {
        let at = has_acknowledged.then(|| self.hub.now());
        self.with(|proxy| {
            for key in keys {
                if let Some(marks) = proxy.services.get_mut(key) {
                    marks.taken = None;
                }
            }
            proxy.acknowledged_at = at.or(proxy.acknowledged_at);
        });
        self.hub.notify_ack_waiters();
    }

    /// Records that the client has rejected a response.
    pub fn reject(&self, message: String) {
        let now = self.hub.now();
        self.with(|proxy| proxy.last_rejection = Some((message, now)));
    }

    /// Sets whether the client lacks a resource because it has rejected the response.
    pub fn set_rejecting(&self, is_rejecting: bool) {
        self.with(|proxy| proxy.is_rejecting = is_rejecting);
    }

    /// Records a part of a request that is not served, for operators.
    pub fn report_problem(&self, problem: String) {
        self.with(|proxy| proxy.problem = Some(problem));
    }

    /// Dropping the session no longer counts as a disconnect: the client has ended the stream.
    pub fn close(&self) {
        self.with(|proxy| proxy.presence = Presence::Closed);
    }

    /// Records that the stream has ended while the client was silent. The session no longer counts as open.
    pub fn mark_absent(&self) {
        if self.with(|proxy| mem::replace(&mut proxy.presence, Presence::Absent)) != Presence::Absent {
            let now = self.hub.now();
            self.with(|proxy| proxy.absent_since = Some(now));
            self.hub.uncount_session();
            self.hub.proxies().table().note_in_roster(self.number);
        }
        self.hub.notify_ack_waiters();
    }

    /// The approximate memory of the session.
    pub fn memory(&self) -> usize {
        let len = |key: &ServiceKey| SERVICE_LEN + 2 * (key.namespace.as_str().len() + key.service.as_str().len());
        SESSION_LEN + self.with(|proxy| proxy.services.keys().map(len).sum::<usize>())
    }

    /// Records a missing client whose session the member cannot keep. Barriers wait for its services until a
    /// dismissal. Clients can invent names, so a service counts only if it `exists` or has had endpoints.
    pub fn add_to_summary(&self, exists: impl Fn(&ServiceKey) -> bool) {
        let table = self.hub.proxies().table();
        let services = table
            .open
            .get(&self.number)
            .into_iter()
            .flat_map(|proxy| &proxy.services);
        let readable = services.filter(|(_, marks)| marks.is_readable);
        let keys: Vec<_> = readable
            .map(|(key, _)| (key.clone(), table.served.contains(key)))
            .collect();
        let Some(member) = table.member else { return };
        drop(table);
        let used = keys.into_iter().filter(|(key, is_served)| *is_served || exists(key));
        let used: Vec<_> = used.map(|(key, _)| key).collect();
        let hashes = used.iter().map(service_hash).collect();
        let mut copies = self.hub.proxies().copies();
        if copies.missing.add_to_summaries(member, hashes) {
            (copies.has_changed, copies.uses_xds) = (true, true);
            copies.new_missing += 1;
        }
        drop(copies);
        let summarized = &mut self.hub.proxies().table().summarized;
        if summarized.len() < SUMMARIZED_MAX {
            summarized.extend(used);
        }
        self.hub.proxies().subscribed.notify_one();
    }

    /// Whether a barrier may still wait for the client: it has a service that it may read, and was not dismissed.
    pub fn is_awaited(&self) -> bool {
        self.with(|proxy| {
            proxy.services.values().any(|marks| marks.is_readable)
                && proxy.access.readable() != ReadableServices::matching([])
        })
    }

    /// Whether the client has a newer stream at this member.
    pub fn has_successor(&self) -> bool {
        self.with(|proxy| proxy.watcher.session).is_some_and(|id| {
            let newer = (id, self.number + 1)..=(id, u64::MAX);
            self.hub.proxies().table().by_session.range(newer).next().is_some()
        })
    }

    fn with<T>(&self, change: impl FnOnce(&mut Proxy) -> T) -> T {
        let mut table = self.hub.proxies().table();
        change(
            table
                .open
                .get_mut(&self.number)
                .expect("only dropping removes a session"),
        )
    }
}

impl Drop for ProxySession {
    fn drop(&mut self) {
        let is_counted = self.with(|proxy| proxy.presence != Presence::Absent);
        let (at, (_, reached)) = (self.hub.now(), self.hub.position());
        let mut table = self.hub.proxies().table();
        table.wildcards.remove(&self.number);
        if let Some(proxy) = table.open.remove(&self.number) {
            if let Some(id) = proxy.watcher.session {
                table.by_session.remove(&(id, self.number));
            }
            let mut services = Vec::new();
            for (key, marks) in &proxy.services {
                table.unindex(self.number, key);
                services.extend(proxy.confirmed(marks, reached).map(|revision| (key.clone(), revision)));
            }
            if proxy.presence != Presence::Closed && !services.is_empty() {
                let record = DisconnectedSession {
                    watcher: proxy.watcher,
                    watched: services,
                    at,
                };
                table.disconnected.add(record, proxy.readable);
            }
        }
        drop(table);
        if is_counted {
            self.hub.uncount_session();
        }
    }
}
