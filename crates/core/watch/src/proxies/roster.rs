//! The roster of a member: its xDS clients, with their services.
//!
//! The other members copy the roster, so that barriers can still name the clients after the removal of the member.

use std::{sync::Arc, time::Duration};

use quorate_model::{MemberId, NamespaceName, RunId, ServiceKey, SessionId, WatchScope};
use tokio::sync::{mpsc, oneshot};
use xxhash_rust::xxh3::xxh3_64;

use super::{Presence, Proxy, Table};
use crate::{Hub, Watcher};

/// The services after which a page takes no further client. Listing them locks the hub for about a millisecond.
const PAGE_SERVICES: usize = 10_000;

/// The clients of a page: at most 150 KiB.
const PAGE_CLIENTS_MAX: usize = 1_000;

/// The age at which a stream has sent all subscriptions of the client's previous stream.
const SUBSCRIBED_WITHIN: Duration = Duration::from_millis(500);

/// The bits of a hash that identify the service. The higher bits identify the namespace.
const SERVICE_BITS: u64 = (1 << 40) - 1;

pub(super) type PageRequest = (Option<RosterPosition>, oneshot::Sender<RosterPage>);

/// The own roster of a hub, and its copies of other rosters. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Rosters(Hub);

/// A position among the changes of a roster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RosterPosition {
    /// The process of the member.
    pub run: RunId,
    /// Grows with each change of a client's services.
    pub sequence: u64,
}

/// The changes of a roster after a position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterPage {
    /// The position after these changes.
    pub position: RosterPosition,
    /// Whether there are further changes.
    pub has_more: bool,
    /// The clients whose services have changed.
    pub changed: Vec<RosterClient>,
    /// All clients that have arrived at the member, and have therefore left their previous member.
    pub arrived: Vec<SessionId>,
    /// All other clients: those that are still subscribing, or have fallen silent.
    pub uncertain: Vec<SessionId>,
}

/// An xDS client of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterClient {
    /// Its identity.
    pub watcher: Watcher,
    /// The hashes of the services that it uses and may read, in ascending order.
    pub services: Arc<[u64]>,
}

// === impl Rosters ===

impl Rosters {
    /// The rosters of this hub.
    pub fn of(hub: &Hub) -> Self {
        Self(hub.clone())
    }

    /// Answers [`Rosters::page`] until the future is dropped. Drop it before a shutdown ends the streams, so that the
    /// copies keep their clients.
    pub async fn serve(&self, run: RunId) {
        let (sender, mut requests) = mpsc::channel(1);
        drop(self.0.proxies().page_requests.set(sender));
        while let Some((after, response)) = requests.recv().await {
            let sequence = after.filter(|after| after.run == run).map_or(0, |after| after.sequence);
            let after = RosterPosition { run, sequence };
            drop(response.send(self.0.proxies().table().page(after, self.0.now())));
        }
    }

    /// A page of the own roster, or `None` if the member is starting or stopping. The caller's thread takes no lock.
    pub async fn page(&self, after: Option<RosterPosition>) -> Option<RosterPage> {
        let (sender, response) = oneshot::channel();
        self.0.proxies().page_requests.get()?.send((after, sender)).await.ok()?;
        response.await.ok()
    }

    /// The position of the copy of a member's roster.
    pub fn position(&self, member: MemberId) -> Option<RosterPosition> {
        self.0.proxies().copies().position(member)
    }

    /// Records the response of a member, or its absence.
    pub fn record(&self, member: MemberId, page: Option<RosterPage>) {
        self.0.proxies().copies().record(member, page);
    }

    /// Sets the current members, and drops the clients that have arrived here or are no longer expected.
    pub fn update(&self, members: &[MemberId]) {
        let now = self.0.now();
        let arrived = self.0.proxies().table().sessions(|proxy| proxy.has_arrived(now));
        let mut copies = self.0.proxies().copies();
        copies.remove_arrived(&arrived);
        copies.set_members(members, now);
    }

    /// All copies that have clients, if any has changed since the last call. Recording them in order restores them.
    pub fn take_changed(&self) -> Option<Vec<(MemberId, RosterPage)>> {
        self.0.proxies().copies().take_changed()
    }
}

// === impl RosterClient ===

impl RosterClient {
    /// Whether the client uses a service of a scope in lower case. A prefix stands for its whole namespace.
    pub(super) fn uses(&self, scope: &WatchScope) -> bool {
        let (first, ignored) = match scope {
            WatchScope::Service(key) => (service_hash(key), 0),
            WatchScope::Prefix(namespace, _) | WatchScope::Namespace(namespace) => {
                (namespace_hash(namespace), SERVICE_BITS)
            }
        };
        let next = self.services.get(self.services.partition_point(|hash| *hash < first));
        next.is_some_and(|hash| hash & !ignored == first)
    }
}

fn namespace_hash(namespace: &NamespaceName) -> u64 {
    xxh3_64(namespace.as_str().as_bytes()) & !SERVICE_BITS
}

fn service_hash(key: &ServiceKey) -> u64 {
    namespace_hash(&key.namespace) | (xxh3_64(key.service.as_str().as_bytes()) & SERVICE_BITS)
}

// === impl Table ===

impl Table {
    fn page(&self, mut position: RosterPosition, now: Duration) -> RosterPage {
        let mut due: Vec<_> = (self.open.values().filter(|proxy| proxy.sequence > position.sequence)).collect();
        due.sort_unstable_by_key(|proxy| proxy.sequence);
        let (mut changed, mut count) = (Vec::new(), 0);
        for proxy in due.iter().take(PAGE_CLIENTS_MAX) {
            let readable = proxy.services.iter().filter(|(_, marks)| marks.is_readable);
            let mut services: Vec<_> = readable.map(|(key, _)| service_hash(key)).collect();
            services.sort_unstable();
            changed.push(RosterClient {
                watcher: proxy.watcher.clone(),
                services: services.into(),
            });
            position.sequence = proxy.sequence;
            count += proxy.services.len();
            if count >= PAGE_SERVICES {
                break;
            }
        }
        RosterPage {
            position,
            has_more: changed.len() < due.len(),
            changed,
            arrived: self.sessions(|proxy| proxy.has_arrived(now)),
            uncertain: self.sessions(|proxy| !proxy.has_arrived(now)),
        }
    }

    fn sessions(&self, is_selected: impl Fn(&Proxy) -> bool) -> Vec<SessionId> {
        let selected = self.open.values().filter(|proxy| is_selected(proxy));
        selected.filter_map(|proxy| proxy.watcher.session).collect()
    }
}

// === impl Proxy ===

impl Proxy {
    fn has_arrived(&self, now: Duration) -> bool {
        self.presence == Presence::Connected && !self.services.is_empty() && now >= self.opened_at + SUBSCRIBED_WITHIN
    }
}
