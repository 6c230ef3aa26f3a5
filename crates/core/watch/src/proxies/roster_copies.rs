//! The copies of the rosters of all members, from which a member learns of missing clients.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use quorate_model::{MemberId, RunId, SessionId};

use super::{
    Dismissal, RosterClient, RosterPage, RosterPosition,
    missing::{MissingClients, MissingKey},
    roster::UNKNOWN_STREAM,
};

/// The processes of a member whose clients are kept, so that a member that keeps restarting takes limited memory.
const RUNS_MAX: usize = 4;

/// The time in which the clients of a restarted member return, unless they have exited. gRPC needs up to 6 minutes.
const RETURN_TIME: Duration = Duration::from_secs(400);

#[derive(Debug, Default)]
pub(super) struct RosterCopies {
    members: BTreeMap<MemberId, MemberCopies>,
    pub(super) missing: MissingClients,
    /// Whether the cluster has ever had an xDS client.
    pub(super) uses_xds: bool,
    /// This process, until it has ended its streams in order.
    pub(super) open_run: Option<RunId>,
    pub(super) has_changed: bool,
}

#[derive(Debug, Default)]
struct MemberCopies {
    /// A copy for each process, the latest last.
    runs: Vec<RunCopy>,
    is_responding: bool,
}

#[derive(Debug)]
struct RunCopy {
    position: RosterPosition,
    address: String,
    /// By the numbers of their streams.
    clients: BTreeMap<u64, RosterClient>,
    /// When this member noticed the process.
    began_at: Option<Duration>,
    /// When this member noticed that the process had a successor.
    ended_at: Option<Duration>,
}

/// The content of the copies that outlasts a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredRosters {
    /// For each member, the earlier processes come first. All clients are in `changed`.
    pub copies: Vec<(MemberId, RosterPage)>,
    /// The missing clients, each with its former member.
    pub missing: Vec<RosterClient>,
    /// The process that has stored this, unless it has ended its streams in order.
    pub open_run: Option<RunId>,
}

// === impl RosterCopies ===

impl RosterCopies {
    pub(super) fn position(&self, member: MemberId) -> Option<RosterPosition> {
        Some(self.members.get(&member)?.runs.last()?.position)
    }

    pub(super) fn record(&mut self, member: MemberId, page: Option<RosterPage>) {
        self.members.entry(member).or_default().is_responding = page.is_some();
        let Some(page) = page else {
            return;
        };
        if self.position(member).is_none_or(|it| it.run != page.position.run) {
            self.begin_run(member, &page);
        }
        let Some(copy) = self.members.get_mut(&member).and_then(|it| it.runs.last_mut()) else {
            return;
        };
        copy.position = page.position;
        let (open, count) = (page.streams.iter().collect::<BTreeSet<_>>(), copy.clients.len());
        copy.clients
            .retain(|stream, _| open.contains(stream) || *stream == UNKNOWN_STREAM);
        self.has_changed |= copy.clients.len() != count;
        for client in page.changed {
            if client.services.is_empty() && client.former_member.is_none() {
                self.has_changed |= copy.clients.remove(&client.stream).is_some();
            } else {
                copy.clients.insert(client.stream, client);
                (self.has_changed, self.uses_xds) = (true, true);
            }
        }
        self.remove_arrived(&page.arrived);
    }

    /// The clients of the earlier processes are missing if they were not told of the end, or cannot return to the new
    /// address.
    fn begin_run(&mut self, member: MemberId, page: &RosterPage) {
        let runs = &mut self.members.entry(member).or_default().runs;
        for copy in &mut *runs {
            let has_moved = !page.address.is_empty() && copy.address != page.address;
            self.has_changed |= !copy.clients.is_empty();
            // The files of the member cover its unknown and missing clients, and are more recent.
            (copy.clients).retain(|_, client| !client.is_unknown() && client.former_member.is_none());
            if has_moved || page.crashed_run == Some(copy.position.run) {
                for client in mem::take(&mut copy.clients).into_values() {
                    self.missing.add((member, &copy.address), client);
                }
            }
        }
        runs.retain(|copy| !copy.clients.is_empty());
        if runs.len() >= RUNS_MAX {
            runs.remove(0);
        }
        runs.push(RunCopy::new(page.position, &page.address));
    }

    /// See [`super::Rosters::add_unknown_clients`].
    pub(super) fn add_unknown_clients(&mut self, member: MemberId, address: &str) {
        if self.uses_xds {
            let runs = &mut self.members.entry(member).or_default().runs;
            let mut copy = (runs.pop()).unwrap_or_else(|| RunCopy::new(RosterPosition::of_unknown_run(), address));
            self.has_changed |= (copy.clients.insert(UNKNOWN_STREAM, RosterClient::unknown(address))).is_none();
            runs.push(copy);
        }
    }

    /// See [`super::Rosters::remove_unknown_clients`].
    pub(super) fn remove_unknown_clients(&mut self, member: MemberId, is_removed: bool) {
        if let Some(copy) = self.members.get_mut(&member).and_then(|it| it.runs.last_mut()) {
            self.has_changed |= copy.clients.remove(&UNKNOWN_STREAM).is_some();
        }
        self.has_changed |= is_removed && self.missing.note_stopped(member);
    }

    pub(super) fn responds_at(&self, address: &str) -> bool {
        let mut responding = self.members.values().filter(|copies| copies.is_responding);
        responding.any(|it| it.runs.last().is_some_and(|copy| copy.address == address))
    }

    /// Removes clients from the missing clients, and from the copies that their members no longer update.
    fn remove_arrived(&mut self, arrived: &[SessionId]) {
        let arrived: BTreeSet<_> = arrived.iter().copied().map(Some).collect();
        self.has_changed |= (self.missing).remove_if(|client| arrived.contains(&client.watcher.session));
        for copies in self.members.values_mut() {
            for copy in copies.runs.iter_mut().rev().skip(usize::from(copies.is_responding)) {
                let count = copy.clients.len();
                (copy.clients).retain(|_, client| !arrived.contains(&client.watcher.session));
                if copy.clients.len() != count {
                    // If the member responds again, the clients may still be there.
                    copy.position.sequence = 0;
                    self.has_changed = true;
                }
            }
        }
    }

    /// The clients of all other members are missing. An empty list is that of a node that has not joined.
    pub(super) fn set_members(&mut self, members: &[MemberId], now: Duration) {
        self.members.retain(|member, copies| {
            let count = copies.runs.len();
            if !members.is_empty() && !members.contains(member) {
                for copy in copies.runs.drain(..) {
                    for client in copy.clients.into_values() {
                        self.missing.add((*member, &copy.address), client);
                    }
                }
            }
            for copy in copies.runs.iter_mut().rev().skip(1) {
                copy.ended_at.get_or_insert(now);
            }
            (copies.runs).retain(|copy| copy.ended_at.is_none_or(|at| now < at + RETURN_TIME));
            self.has_changed |= copies.runs.len() != count;
            !copies.runs.is_empty()
        });
        // Unknown clients reach another member at the address of their former member.
        let responding = self.members.values_mut().filter(|copies| copies.is_responding);
        for copy in responding.filter_map(|copies| copies.runs.last_mut()) {
            if now >= *copy.began_at.get_or_insert(now) + RETURN_TIME {
                self.has_changed |=
                    (self.missing).remove_if(|it| it.is_unknown() && it.watcher.address == copy.address);
            }
        }
    }

    /// Also changes the copies, because their members may stop before they report the dismissal.
    pub(super) fn dismiss(&mut self, dismissal: &Dismissal, dismissed: &mut BTreeSet<MissingKey>) {
        dismissal.apply(&mut self.missing.clients, dismissed);
        for copy in self.members.values_mut().flat_map(|copies| &mut copies.runs) {
            dismissal.apply(&mut copy.clients, dismissed);
        }
        self.has_changed |= !dismissed.is_empty();
    }

    pub(super) fn take_changed(&mut self) -> Option<StoredRosters> {
        let page = |copy: &RunCopy| RosterPage {
            position: copy.position,
            address: copy.address.clone(),
            crashed_run: None,
            has_more: false,
            changed: copy.clients.values().cloned().collect(),
            arrived: Vec::new(),
            streams: Vec::new(),
        };
        let pages = self.members.iter().flat_map(|(member, copies)| {
            let runs = copies.runs.iter().filter(|copy| !copy.clients.is_empty());
            runs.map(move |copy| (*member, page(copy)))
        });
        (mem::take(&mut self.has_changed) && self.uses_xds).then(|| StoredRosters {
            copies: pages.collect(),
            missing: self.missing.clients.values().cloned().collect(),
            open_run: self.open_run,
        })
    }

    pub(super) fn restore(&mut self, stored: StoredRosters) {
        (self.uses_xds, self.open_run) = (true, stored.open_run);
        for (member, page) in stored.copies {
            let mut copy = RunCopy::new(page.position, &page.address);
            copy.clients
                .extend(page.changed.into_iter().map(|client| (client.stream, client)));
            self.members.entry(member).or_default().runs.push(copy);
        }
        let keyed = |client: RosterClient| Some(((client.former_member?, client.watcher.session), client));
        self.missing
            .clients
            .extend(stored.missing.into_iter().filter_map(keyed));
    }
}

// === impl StoredRosters ===

impl StoredRosters {
    /// The content for a restored cluster, which knows no client of the former members with these addresses.
    pub fn after_restore(members: impl Iterator<Item = (MemberId, String)>) -> Self {
        let unknown = members.map(|(member, address)| RosterClient {
            former_member: Some(member),
            ..RosterClient::unknown(&address)
        });
        Self {
            missing: unknown.collect(),
            ..Self::default()
        }
    }
}

// === impl RunCopy ===

impl RunCopy {
    fn new(position: RosterPosition, address: &str) -> Self {
        Self {
            position,
            address: address.to_owned(),
            clients: BTreeMap::new(),
            began_at: None,
            ended_at: None,
        }
    }
}
