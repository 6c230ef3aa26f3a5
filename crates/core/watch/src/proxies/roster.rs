//! The roster of a member: its xDS clients, with their services.
//!
//! All members copy the roster, so that barriers can still name the clients after a restart or the removal of the member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_model::{MemberId, NamespaceName, RecordedMirror, Revision, RunId, ServiceKey, SessionId, WatchScope};
use tokio::sync::{mpsc, oneshot};
use xxhash_rust::xxh3::xxh3_64;

use super::{Dismissal, Mirror, Presence, Proxy, StoredRosters, Table, lower_case, missing::MissingKey};
use crate::{Hub, LaggingSession, Watcher};

/// The services after which a page takes no further client. Listing them locks the hub for about a millisecond.
const PAGE_SERVICES: usize = 10_000;

/// The clients of a page: at most 150 KiB.
const PAGE_CLIENTS_MAX: usize = 1_000;

/// The number of [`RosterClient::unknown`]. No stream has this number.
pub(super) const UNKNOWN_STREAM: u64 = 0;

/// The age at which a stream has sent all subscriptions of the client's previous stream.
const SUBSCRIBED_WITHIN: Duration = Duration::from_millis(500);

/// The bits of a hash that identify the service. The higher bits identify the namespace.
const SERVICE_BITS: u64 = (1 << 40) - 1;

#[derive(Debug)]
pub(super) struct PageRequest {
    after: Option<RosterPosition>,
    is_of_peer: bool,
    response: oneshot::Sender<RosterPage>,
}

/// The own roster of a hub, and its copies of other rosters. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Rosters(pub(super) Hub);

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
    /// All clients that have arrived at the member, and have therefore left their previous member. Also the
    /// records of mirrors that its subscriptions replace.
    pub arrived: Vec<SessionId>,
    /// The numbers of all streams, including those of silent clients.
    pub streams: Vec<u64>,
}

/// The streams of a process at the beginning of its orderly stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastStreams {
    /// The process of the member.
    pub run: RunId,
    /// As in [`RosterPage::streams`].
    pub numbers: Vec<u64>,
}

/// An xDS client of a member, or the record of a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterClient {
    /// The number of its stream. Several streams may have the same session.
    pub stream: u64,
    /// The last member of the client, if the client is missing.
    pub former_member: Option<MemberId>,
    /// Its identity.
    pub watcher: Watcher,
    /// The hashes of the services that it uses and may read, in ascending order. For the unknown clients of a member,
    /// and for a mirror: the services for which they were dismissed.
    pub services: Arc<[u64]>,
    /// Present in the record of a mirror.
    pub mirror: Option<Box<Mirror>>,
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
        while let Some(PageRequest {
            after,
            is_of_peer,
            response,
        }) = requests.recv().await
        {
            let sequence = after.filter(|after| after.run == run).map_or(0, |after| after.sequence);
            if is_of_peer {
                let mut table = self.0.proxies().table();
                table.peer_sequence = table.peer_sequence.max(sequence);
            }
            let after = RosterPosition { run, sequence };
            let mut page = self.0.proxies().table().page(after, address, self.0.now());
            page.arrived.extend(self.0.proxies().copies().replaced_mirrors());
            drop(response.send(page));
        }
    }

    /// Sets the id of this member.
    pub fn set_member(&self, member: MemberId) {
        self.0.proxies().table().member = Some(member);
    }

    /// Begins an orderly stop, before the streams end. Clients that have already left are not missing afterwards.
    pub fn begin_stop(&self, run: RunId) {
        let (mut copies, table) = (self.0.proxies().copies(), self.0.proxies().table());
        let last = LastStreams {
            run,
            numbers: table.stream_numbers(),
        };
        if let Some(member) = table.member {
            copies.retain_streams(member, last.run, &last.numbers);
        }
        drop(self.0.proxies().last_streams.set(last));
    }

    /// The streams at [`Rosters::begin_stop`], after which this process accepts no further client.
    pub fn last_streams(&self) -> Option<&LastStreams> {
        self.0.proxies().last_streams.get()
    }

    /// Records the response of a member that is stopping.
    pub fn record_stop(&self, member: MemberId, last: &LastStreams) {
        (self.0.proxies().copies()).retain_streams(member, last.run, &last.numbers);
    }

    /// Whether the cluster has ever had an xDS client.
    pub fn uses_xds(&self) -> bool {
        self.0.proxies().copies().uses_xds
    }

    /// Whether this member has a stream, or a client that has not confirmed the end of its stream.
    pub fn has_streams(&self) -> bool {
        !self.0.proxies().table().open.is_empty()
    }

    /// Completes an orderly stop. Stores the clients that are still silent, which the copies may lack.
    pub fn close(&self) {
        let (mut copies, table) = (self.0.proxies().copies(), self.0.proxies().table());
        copies.has_changed = true;
        for (number, proxy) in &table.open {
            let client = RosterClient::of(*number, proxy, None);
            if let Some(member) = table.member.filter(|_| !client.services.is_empty()) {
                copies.missing.add(member, client);
                copies.uses_xds = true;
            }
        }
    }

    /// A page of the own roster, or `None` if the member is starting or stopping. The caller's thread takes no lock.
    pub async fn page(&self, after: Option<RosterPosition>) -> Option<RosterPage> {
        self.request_page(after, false).await
    }

    /// The same for another member, whose position confirms the earlier pages.
    pub async fn page_for_peer(&self, after: Option<RosterPosition>) -> Option<RosterPage> {
        self.request_page(after, true).await
    }

    async fn request_page(&self, after: Option<RosterPosition>, is_of_peer: bool) -> Option<RosterPage> {
        let (response, page) = oneshot::channel();
        let request = PageRequest {
            after,
            is_of_peer,
            response,
        };
        self.0.proxies().page_requests.get()?.send(request).await.ok()?;
        page.await.ok()
    }

    /// The position of the copy of a member's roster.
    pub fn position(&self, member: MemberId) -> Option<RosterPosition> {
        self.0.proxies().copies().position(member)
    }

    /// Records the response of a member, or its absence.
    pub fn record(&self, member: MemberId, page: Option<RosterPage>) {
        if let Some(page) = &page {
            self.0.proxies().table().forget_arrived(&page.arrived);
        }
        self.0.proxies().copies().record(member, page);
    }

    /// Records that a member may have clients that its roster lacks. They are missing once the member is removed. Has no
    /// effect in a cluster that has never had an xDS client.
    pub fn add_unknown_clients(&self, member: MemberId, address: &str) {
        self.0.proxies().copies().add_unknown_clients(member, address);
    }

    /// Records that a member has stopped without further clients.
    pub fn remove_unknown_clients(&self, member: MemberId, is_removed: bool) {
        self.0.proxies().copies().remove_unknown_clients(member, is_removed);
    }

    /// Whether a member with this address for clients sends its roster.
    pub fn responds_at(&self, address: &str) -> bool {
        self.0.proxies().copies().responds_at(address)
    }

    /// Records that the cluster has had an xDS client.
    pub fn set_uses_xds(&self) {
        self.0.proxies().copies().uses_xds = true;
    }

    /// The mirrors in all rosters, and whether each of these members has sent its roster.
    pub fn mirrors(&self, members: &[MemberId]) -> (BTreeSet<RecordedMirror>, bool) {
        let copies = self.0.proxies().copies();
        let mirrors: BTreeMap<_, Mirror> = copies
            .all_clients()
            .filter_map(|it| Some((it.watcher.session, it.mirror.as_deref()?.clone())))
            .collect();
        let is_complete = members.iter().all(|member| copies.responds(*member));
        drop(copies);
        (mirrors.values().flat_map(Mirror::to_recorded).collect(), is_complete)
    }

    /// Sets the current members.
    pub fn update(&self, members: &[MemberId]) {
        let now = self.0.now();
        let mut copies = self.0.proxies().copies();
        copies.set_members(members, now);
        let subscribed = copies.subscribed_mirrors();
        copies.missing.pass_time(now, &subscribed);
        (self.0.proxies().new_mirrors).send_modify(|new| new.retain(|key, _| copies.missing.clients.contains_key(key)));
        self.0.proxies().table().adopt(&copies.missing.clients);
    }

    /// Ends the wait for missing clients, and returns their number.
    pub fn dismiss(&self, dismissal: &Dismissal) -> usize {
        let (mut copies, mut dismissed) = (self.0.proxies().copies(), BTreeSet::new());
        copies.dismiss(dismissal, &mut dismissed);
        let mut table = self.0.proxies().table();
        table.adopt(&copies.missing.clients);
        let service = dismissal.service.as_ref().map(lower_case);
        let selected = table
            .open
            .iter()
            .filter(|(_, proxy)| dismissal.has_address(&proxy.watcher.address));
        let selected: Vec<_> = selected
            .map(|(number, proxy)| (*number, proxy.watcher.session))
            .collect();
        for (number, session) in selected {
            if table.forget_silent(number, service.as_ref()) {
                dismissed.extend(table.member.map(|member| (member, session)));
            }
        }
        drop((table, copies));
        self.0.notify_ack_waiters();
        dismissed.len()
    }

    /// The content to store, if that has changed since the last call. A cluster without xDS and mirrors
    /// stores nothing.
    pub fn take_changed(&self) -> Option<StoredRosters> {
        self.0.proxies().copies().take_changed()
    }

    /// Whether [`Self::take_changed`] has a missing client that its last result lacked.
    pub fn has_new_missing(&self) -> bool {
        self.0.proxies().copies().new_missing > 0
    }

    /// The services whose summary may not be stored. Call it before [`Self::take_changed`].
    pub fn summarized_services(&self) -> BTreeSet<ServiceKey> {
        self.0.proxies().table().summarized.clone()
    }

    /// Records that the stored summaries have these services.
    pub fn confirm_summarized(&self, services: &BTreeSet<ServiceKey>) {
        self.0
            .proxies()
            .table()
            .summarized
            .retain(|key| !services.contains(key));
    }

    /// Restores the content of an earlier process of `member`. If it has peers, only these know which of its connected
    /// clients have moved during the outage.
    pub fn restore(&self, mut stored: StoredRosters, member: MemberId, has_peers: bool) {
        for (_, page) in stored.copies.iter_mut().filter(|(id, _)| *id == member) {
            (stored.missing).extend(
                page.changed
                    .extract_if(.., |client| client.former_member == Some(member)),
            );
            page.changed.retain(|_| !has_peers);
        }
        self.0.proxies().copies().restore(stored);
    }
}

// === impl RosterPosition ===

impl RosterPosition {
    pub(super) fn of_unknown_run() -> Self {
        let run = RunId::try_from(1).expect("it is not 0");
        Self { run, sequence: 0 }
    }
}

// === impl RosterClient ===

impl RosterClient {
    /// Stands for the clients that the member at this address could not report. They may use any service.
    pub(super) fn unknown(address: &str) -> Self {
        Self {
            stream: UNKNOWN_STREAM,
            former_member: None,
            watcher: Watcher {
                client: None,
                session: None,
                address: address.to_owned(),
            },
            services: Arc::default(),
            mirror: None,
        }
    }

    pub(super) fn is_unknown(&self) -> bool {
        self.watcher.session.is_none()
    }

    /// Whether its `services` are those for which it was dismissed.
    pub(super) fn lists_dismissed(&self) -> bool {
        self.is_unknown() || self.mirror.is_some()
    }

    pub(super) fn lagging(&self, is_long_missing: bool) -> LaggingSession {
        LaggingSession {
            is_long_missing,
            former_member: self.former_member,
            ..LaggingSession::of(&self.watcher, Revision::ZERO, false)
        }
    }

    fn of(stream: u64, proxy: &Proxy, member: Option<MemberId>) -> Self {
        let readable = proxy.services.iter().filter(|(_, marks)| marks.is_readable);
        let mut services: Vec<_> = readable.map(|(key, _)| service_hash(key)).collect();
        services.sort_unstable();
        Self {
            stream,
            former_member: member.filter(|_| proxy.presence == Presence::Absent && !services.is_empty()),
            watcher: proxy.watcher.clone(),
            services: services.into(),
            mirror: None,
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
        let is_listed = next.is_some_and(|hash| hash & !ignored == first);
        if self.is_unknown() {
            !is_listed || ignored != 0
        } else {
            is_listed
        }
    }
}

fn namespace_hash(namespace: &NamespaceName) -> u64 {
    xxh3_64(namespace.as_str().as_bytes()) & !SERVICE_BITS
}

pub(super) fn service_hash(key: &ServiceKey) -> u64 {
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
                Source::Stream(number, proxy) => (RosterClient::of(number, proxy, self.member), proxy.services.len()),
                Source::Adopted(client) => (client.clone(), client.services.len()),
            };
            let patterns = client.mirror.as_ref().map_or(0, |it| it.patterns().concat().len());
            changed.push(client);
            position.sequence = *sequence;
            count += examined + patterns / size_of::<u64>();
            if count >= PAGE_SERVICES {
                break;
            }
        }
        RosterPage {
            position,
            address: address.to_owned(),
            has_more: changed.len() < due.len(),
            changed,
            arrived: self.arrived(now),
            streams: self.stream_numbers(),
        }
    }

    fn stream_numbers(&self) -> Vec<u64> {
        let adopted = self.adopted.values().map(|(_, client)| client.stream);
        self.open.keys().copied().chain(adopted).collect()
    }

    pub(super) fn adopt(&mut self, missing: &BTreeMap<MissingKey, RosterClient>) {
        let is_same = |one: &RosterClient, other: &RosterClient| Arc::ptr_eq(&one.services, &other.services);
        (self.adopted).retain(|key, (_, adopted)| missing.get(key).is_some_and(|client| is_same(client, adopted)));
        for (key, client) in missing {
            self.adopted.entry(*key).or_insert_with(|| {
                self.last_number += 1;
                self.last_sequence += 1;
                let stream = self.last_number;
                (
                    self.last_sequence,
                    RosterClient {
                        stream,
                        ..client.clone()
                    },
                )
            });
        }
    }

    /// Ends the silent streams of clients that have a new stream.
    fn forget_arrived(&mut self, arrived: &[SessionId]) {
        let streams = arrived
            .iter()
            .flat_map(|id| self.by_session.range((*id, 0)..=(*id, u64::MAX)));
        for (_, number) in streams.copied().collect::<Vec<_>>() {
            self.forget_silent(number, None);
        }
    }

    /// Removes one service or all services from a silent stream. Returns whether the stream had any of them.
    fn forget_silent(&mut self, number: u64, service: Option<&ServiceKey>) -> bool {
        let Some(proxy) = (self.open.get_mut(&number)).filter(|proxy| proxy.presence == Presence::Absent) else {
            return false;
        };
        let removed = match service {
            Some(key) => proxy.services.remove_entry(key).into_iter().collect(),
            None => std::mem::take(&mut proxy.services),
        };
        for key in removed.keys() {
            self.unindex(number, key);
        }
        !removed.is_empty()
    }

    fn arrived(&self, now: Duration) -> Vec<SessionId> {
        let connected = self.open.values().filter(|proxy| proxy.presence == Presence::Connected);
        let arrived =
            connected.filter(|proxy| !proxy.services.is_empty() && now >= proxy.opened_at + SUBSCRIBED_WITHIN);
        arrived.filter_map(|proxy| proxy.watcher.session).collect()
    }
}
