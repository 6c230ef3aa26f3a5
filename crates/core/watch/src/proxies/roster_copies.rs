//! The copies of the rosters of all members, from which a member learns of missing clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use quorate_model::{MemberId, RecordedMirror, RunId, SessionId};

use super::{
    Dismissal, RosterClient, RosterPage, RosterPosition,
    mirrors::{Subscribed, restored_record},
    missing::{MissingClients, MissingKey},
    roster::UNKNOWN_STREAM,
};

/// The time in which clients reach a new member at the address of their former member. gRPC needs up to 6 minutes.
const RETURN_TIME: Duration = Duration::from_secs(400);

#[derive(Debug, Default)]
pub(super) struct RosterCopies {
    members: BTreeMap<MemberId, RosterCopy>,
    pub(super) missing: MissingClients,
    /// Whether the cluster has ever had an xDS client.
    pub(super) uses_xds: bool,
    /// Whether it has ever had a mirror.
    pub(super) has_mirrors: bool,
    /// The subscriptions of mirrors at this member.
    pub(super) subscribed: BTreeMap<u64, Subscribed>,
    pub(super) has_changed: bool,
    /// The number of changes that concern missing clients.
    pub(super) new_missing: usize,
}

/// The roster of the latest process of a member.
#[derive(Debug)]
struct RosterCopy {
    position: RosterPosition,
    address: String,
    /// By the numbers of their streams.
    clients: BTreeMap<u64, RosterClient>,
    /// When this member noticed the process.
    began_at: Option<Duration>,
    is_responding: bool,
}

/// The content of the copies that outlasts a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredRosters {
    /// All clients are in `changed`.
    pub copies: Vec<(MemberId, RosterPage)>,
    /// The missing clients, each with its former member.
    pub missing: Vec<RosterClient>,
    /// Whether the cluster has had no xDS client.
    pub only_mirrors: bool,
}

// === impl RosterCopies ===

impl RosterCopies {
    pub(super) fn position(&self, member: MemberId) -> Option<RosterPosition> {
        Some(self.members.get(&member)?.position)
    }

    pub(super) fn all_clients(&self) -> impl Iterator<Item = &RosterClient> {
        let copied = self.members.values().flat_map(|copy| copy.clients.values());
        copied.chain(self.missing.clients.values())
    }

    pub(super) fn record(&mut self, member: MemberId, page: Option<RosterPage>) {
        let Some(page) = page else {
            self.members.entry(member).and_modify(|copy| copy.is_responding = false);
            return;
        };
        if self.position(member).is_some_and(|it| it.run != page.position.run) {
            self.end_run(member);
        }
        self.retain_streams(member, page.position.run, &page.streams);
        let copy = (self.members.entry(member)).or_insert_with(|| RosterCopy::new(page.position, &page.address));
        (copy.position, copy.is_responding) = (page.position, true);
        for client in page.changed {
            if client.services.is_empty() && client.former_member.is_none() {
                self.has_changed |= copy.clients.remove(&client.stream).is_some();
            } else {
                self.uses_xds |= client.mirror.is_none();
                self.has_mirrors |= client.mirror.is_some();
                self.has_changed = true;
                self.new_missing += usize::from(client.former_member.is_some());
                copy.clients.insert(client.stream, client);
            }
        }
        self.remove_arrived(&page.arrived);
    }

    /// Removes the clients whose streams a process no longer has.
    pub(super) fn retain_streams(&mut self, member: MemberId, run: RunId, streams: &[u64]) {
        if let Some(copy) = self.members.get_mut(&member).filter(|copy| copy.position.run == run) {
            let (open, count) = (streams.iter().collect::<BTreeSet<_>>(), copy.clients.len());
            (copy.clients).retain(|stream, _| open.contains(stream) || *stream == UNKNOWN_STREAM);
            self.has_changed |= copy.clients.len() != count;
        }
    }

    /// The clients of a process are missing after its end. Even a client that was told of the end may be cut off later.
    fn end_run(&mut self, member: MemberId) {
        let Some(copy) = self.members.remove(&member) else {
            return;
        };
        self.has_changed |= !copy.clients.is_empty();
        // The files of the member cover its unknown and missing clients, and are more recent.
        for client in (copy.clients.into_values()).filter(|it| !it.is_unknown() && it.former_member.is_none()) {
            self.missing.add(member, client);
            self.new_missing += 1;
        }
    }

    /// See [`super::Rosters::add_unknown_clients`].
    pub(super) fn add_unknown_clients(&mut self, member: MemberId, address: &str) {
        if self.uses_xds {
            let copy = self.members.entry(member);
            let copy = copy.or_insert_with(|| RosterCopy::new(RosterPosition::of_unknown_run(), address));
            self.has_changed |= (copy.clients.insert(UNKNOWN_STREAM, RosterClient::unknown(address))).is_none();
        }
    }

    /// See [`super::Rosters::remove_unknown_clients`].
    pub(super) fn remove_unknown_clients(&mut self, member: MemberId, is_removed: bool) {
        if let Some(copy) = self.members.get_mut(&member) {
            self.has_changed |= copy.clients.remove(&UNKNOWN_STREAM).is_some();
        }
        self.has_changed |= is_removed && self.missing.note_stopped(member);
    }

    pub(super) fn responds(&self, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|copy| copy.is_responding)
    }

    pub(super) fn responds_at(&self, address: &str) -> bool {
        (self.members.values()).any(|copy| copy.is_responding && copy.address == address)
    }

    /// Removes clients from the missing clients, and from the copies that their members no longer update.
    fn remove_arrived(&mut self, arrived: &[SessionId]) {
        let subscribed = self.subscribed_mirrors();
        let arrived = arrived.iter().copied().map(Some);
        let arrived: BTreeSet<_> = arrived.filter(|id| !subscribed.contains(id)).collect();
        self.has_changed |= (self.missing).remove_if(|client| arrived.contains(&client.watcher.session));
        for copy in self.members.values_mut().filter(|copy| !copy.is_responding) {
            let count = copy.clients.len();
            (copy.clients).retain(|_, client| !arrived.contains(&client.watcher.session));
            if copy.clients.len() != count {
                // If the member responds again, the clients may still be there.
                copy.position.sequence = 0;
                self.has_changed = true;
            }
        }
    }

    /// The clients of all other members are missing. An empty list is that of a node that has not joined.
    pub(super) fn set_members(&mut self, members: &[MemberId], now: Duration) {
        self.members.retain(|member, copy| {
            let is_removed = !members.is_empty() && !members.contains(member);
            if is_removed {
                for client in mem::take(&mut copy.clients).into_values() {
                    self.missing.add(*member, client);
                    self.new_missing += 1;
                }
                self.has_changed = true;
            }
            !is_removed
        });
        // Unknown clients reach another member at the address of their former member.
        for copy in self.members.values_mut().filter(|copy| copy.is_responding) {
            if now >= *copy.began_at.get_or_insert(now) + RETURN_TIME {
                self.has_changed |=
                    (self.missing).remove_if(|it| it.is_unknown() && it.watcher.address == copy.address);
            }
        }
    }

    /// Also changes the copies, because their members may stop before they report the dismissal.
    pub(super) fn dismiss(&mut self, dismissal: &Dismissal, dismissed: &mut BTreeSet<MissingKey>) {
        let subscribed = self.subscribed_mirrors();
        let is_subscribed = |client: &RosterClient| subscribed.contains(&client.watcher.session);
        dismissal.apply(&mut self.missing.clients, is_subscribed, dismissed);
        for copy in self.members.values_mut() {
            // Only its member knows whether a mirror is subscribed.
            dismissal.apply(&mut copy.clients, |client| client.mirror.is_some(), dismissed);
        }
        self.has_changed |= !dismissed.is_empty();
    }

    pub(super) fn take_changed(&mut self) -> Option<StoredRosters> {
        self.new_missing = 0;
        let page = |copy: &RosterCopy| RosterPage {
            position: copy.position,
            address: copy.address.clone(),
            has_more: false,
            changed: copy.clients.values().cloned().collect(),
            arrived: Vec::new(),
            streams: Vec::new(),
        };
        let copies = self.members.iter().filter(|(_, copy)| !copy.clients.is_empty());
        (mem::take(&mut self.has_changed) && (self.uses_xds || self.has_mirrors)).then(|| StoredRosters {
            only_mirrors: !self.uses_xds,
            copies: copies.map(|(member, copy)| (*member, page(copy))).collect(),
            missing: self.missing.clients.values().cloned().collect(),
        })
    }

    pub(super) fn restore(&mut self, stored: StoredRosters) {
        self.uses_xds |= !stored.only_mirrors;
        self.has_mirrors |= stored.only_mirrors;
        for (member, page) in stored.copies {
            let mut copy = RosterCopy::new(page.position, &page.address);
            copy.clients
                .extend(page.changed.into_iter().map(|client| (client.stream, client)));
            self.members.insert(member, copy);
        }
        let keyed = |client: RosterClient| Some(((client.former_member?, client.watcher.session), client));
        self.missing
            .clients
            .extend(stored.missing.into_iter().filter_map(keyed));
    }
}

// === impl StoredRosters ===

impl StoredRosters {
    /// The content for a restored cluster, which waits for the mirrors of its snapshot. If it `uses_xds`, it also waits
    /// for the unknown clients of the former members with these addresses.
    pub fn after_restore(members: &[(MemberId, String)], uses_xds: bool, mirrors: &[RecordedMirror]) -> Self {
        let unknown = members
            .iter()
            .filter(|_| uses_xds)
            .map(|(member, address)| RosterClient {
                former_member: Some(*member),
                ..RosterClient::unknown(address)
            });
        let first = members.first().map_or(MemberId::FIRST, |(member, _)| *member);
        let records = mirrors.iter().map(|mirror| restored_record(first, mirror));
        Self {
            copies: Vec::new(),
            missing: unknown.chain(records).collect(),
            only_mirrors: !uses_xds,
        }
    }
}

// === impl RosterCopy ===

impl RosterCopy {
    fn new(position: RosterPosition, address: &str) -> Self {
        Self {
            position,
            address: address.to_owned(),
            clients: BTreeMap::new(),
            began_at: None,
            is_responding: false,
        }
    }
}
