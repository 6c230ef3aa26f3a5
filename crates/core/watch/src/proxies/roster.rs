//! The roster of a member: its xDS clients, with their services.
//!
//! The other members copy the roster, so that barriers can still name the clients after the removal of the member, or a
//! change of its address. Until they arrive at another member, such clients are *stranded*.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{MemberId, NamespaceName, RunId, ServiceKey, SessionId, WatchScope};
use tokio::sync::{mpsc, oneshot};
use xxhash_rust::xxh3::xxh3_64;

use super::{Presence, Proxy, Table};
use crate::{Hub, Watcher};

/// The services after which a page takes no further client. Listing them locks the hub for about a millisecond.
const PAGE_SERVICES: usize = 10_000;

/// The clients of a page: at most 150 KiB.
const PAGE_CLIENTS_MAX: usize = 1_000;

/// The stranded clients in a roster: those of five full members.
const ADOPTED_MAX: usize = 50_000;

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
    /// The address of the process for clients; empty if it is unknown.
    pub address: String,
    /// Whether there are further changes.
    pub has_more: bool,
    /// The clients whose services have changed.
    pub changed: Vec<RosterClient>,
    /// All clients that have arrived at the member, and have therefore left their previous member.
    pub arrived: Vec<SessionId>,
    /// The numbers of all streams, including those of silent clients.
    pub streams: Vec<u64>,
}

/// An xDS client of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterClient {
    /// The number of its stream. Several streams may have the same session.
    pub stream: u64,
    /// The member that has stranded the client, if that is not the member of the roster.
    pub former_member: Option<MemberId>,
    /// Its identity.
    pub watcher: Watcher,
    /// The hashes of the services that it uses and may read, in ascending order.
    pub services: Arc<[u64]>,
}

/// A client that a page may contain.
enum Source<'a> {
    Stream(u64, &'a Proxy),
    Adopted(&'a RosterClient),
}

// === impl Rosters ===

impl Rosters {
    /// The rosters of this hub.
    pub fn of(hub: &Hub) -> Self {
        Self(hub.clone())
    }

    /// Answers [`Rosters::page`] until the future is dropped. Drop it before a shutdown ends the streams, so that the
    /// copies keep their clients.
    pub async fn serve(&self, run: RunId, address: &str) {
        let (sender, mut requests) = mpsc::channel(1);
        drop(self.0.proxies().page_requests.set(sender));
        while let Some((after, response)) = requests.recv().await {
            let sequence = after.filter(|after| after.run == run).map_or(0, |after| after.sequence);
            let after = RosterPosition { run, sequence };
            drop(response.send(self.0.proxies().table().page(after, address, self.0.now())));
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
        let arrived = self.0.proxies().table().arrived(now);
        let mut copies = self.0.proxies().copies();
        copies.remove_arrived(&arrived);
        copies.set_members(members, now);
        let stranded = copies.stranded().filter_map(|(member, client)| {
            let former_member = Some(member);
            Some((
                client.watcher.session?,
                RosterClient {
                    former_member,
                    ..client.clone()
                },
            ))
        });
        let stranded = stranded.collect();
        drop(copies);
        self.0.proxies().table().adopt(stranded);
    }

    /// All copies that have clients, if any has changed since the last call. Recording them in order restores them.
    pub fn take_changed(&self) -> Option<Vec<(MemberId, RosterPage)>> {
        self.0.proxies().copies().take_changed()
    }
}

// === impl RosterClient ===

impl RosterClient {
    fn of(stream: u64, proxy: &Proxy) -> Self {
        let readable = proxy.services.iter().filter(|(_, marks)| marks.is_readable);
        let mut services: Vec<_> = readable.map(|(key, _)| service_hash(key)).collect();
        services.sort_unstable();
        Self {
            stream,
            former_member: None,
            watcher: proxy.watcher.clone(),
            services: services.into(),
        }
    }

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
    fn page(&self, mut position: RosterPosition, address: &str, now: Duration) -> RosterPage {
        let own = (self.open.iter()).map(|(number, proxy)| (proxy.sequence, Source::Stream(*number, proxy)));
        let adopted = (self.adopted.values()).map(|(sequence, client)| (*sequence, Source::Adopted(client)));
        let mut due: Vec<_> = (own.chain(adopted).filter(|(sequence, _)| *sequence > position.sequence)).collect();
        due.sort_unstable_by_key(|(sequence, _)| *sequence);
        let (mut changed, mut count) = (Vec::new(), 0);
        for (sequence, source) in due.iter().take(PAGE_CLIENTS_MAX) {
            let (client, examined) = match *source {
                Source::Stream(number, proxy) => (RosterClient::of(number, proxy), proxy.services.len()),
                Source::Adopted(client) => (client.clone(), client.services.len()),
            };
            changed.push(client);
            position.sequence = *sequence;
            count += examined;
            if count >= PAGE_SERVICES {
                break;
            }
        }
        let adopted = self.adopted.values().map(|(_, client)| client.stream);
        RosterPage {
            position,
            address: address.to_owned(),
            has_more: changed.len() < due.len(),
            changed,
            arrived: self.arrived(now),
            streams: self.open.keys().copied().chain(adopted).collect(),
        }
    }

    fn adopt(&mut self, stranded: BTreeMap<SessionId, RosterClient>) {
        self.adopted.retain(|session, _| stranded.contains_key(session));
        for (session, client) in stranded.into_iter().take(ADOPTED_MAX) {
            self.adopted.entry(session).or_insert_with(|| {
                self.last_number += 1;
                self.last_sequence += 1;
                let stream = self.last_number;
                (self.last_sequence, RosterClient { stream, ..client })
            });
        }
    }

    fn arrived(&self, now: Duration) -> Vec<SessionId> {
        let connected = self.open.values().filter(|proxy| proxy.presence == Presence::Connected);
        let arrived =
            connected.filter(|proxy| !proxy.services.is_empty() && now >= proxy.opened_at + SUBSCRIBED_WITHIN);
        arrived.filter_map(|proxy| proxy.watcher.session).collect()
    }
}
