//! The handle of an xDS stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    mem,
    sync::Arc,
    time::Duration,
};

use quorate_model::{ReadableServices, Revision, ServiceKey, SessionId, TokenId};
use tokio::sync::Notify;

use super::{Marks, Proxy, RECONNECT_TIME, earliest, lowered};
use crate::{Hub, Watcher, disconnected::DisconnectedSession};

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
            awaited_for: RECONNECT_TIME,
            readable: ReadableServices::matching([]),
            services: BTreeMap::new(),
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
        table.open.insert(number, proxy);
        Some(Self {
            hub: hub.clone(),
            number,
            woken,
        })
    }

    /// Sets the services that the client may read at a revision. All its services become due.
    pub fn set_readable(&self, readable: &ReadableServices, revision: Revision) {
        let readable = match readable {
            ReadableServices::All => ReadableServices::All,
            ReadableServices::Matching(patterns) => ReadableServices::matching(patterns.iter().map(lowered)),
        };
        let mut table = self.hub.proxies().table();
        let mut changed = Vec::new();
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
        }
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
            let all_due = proxy.all_due.take();
            let mut due = mem::take(&mut proxy.due);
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
        self.await_for(Duration::ZERO);
    }

    /// Sets how long barriers wait for the client after the session is dropped.
    pub fn await_for(&self, time: Duration) {
        self.with(|proxy| proxy.awaited_for = time);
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
        let now = self.hub.now();
        let (_, reached) = self.hub.position();
        let mut table = self.hub.proxies().table();
        table.wildcards.remove(&self.number);
        if let Some(proxy) = table.open.remove(&self.number) {
            let mut services = Vec::new();
            for (key, marks) in &proxy.services {
                table.unindex(self.number, key);
                services.extend(proxy.confirmed(marks, reached).map(|revision| (key.clone(), revision)));
            }
            if !proxy.awaited_for.is_zero() && !services.is_empty() {
                let record = DisconnectedSession {
                    watcher: proxy.watcher,
                    watched: services,
                    until: now + proxy.awaited_for,
                };
                table.disconnected.add(record, proxy.readable, now);
            }
        }
        drop(table);
        self.hub.uncount_session();
    }
}
