//! The copies of the rosters of other members.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use quorate_model::{MemberId, Revision, SessionId, WatchScope};

use super::{ABSENCE_MAX, RosterClient, RosterPage, RosterPosition};
use crate::LaggingSession;

/// The processes of a member whose clients are kept, so that a member that keeps restarting takes limited memory.
const RUNS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(super) struct RosterCopies {
    members: BTreeMap<MemberId, MemberCopies>,
    has_changed: bool,
}

#[derive(Debug, Default)]
struct MemberCopies {
    /// A copy for each process, the latest last.
    runs: Vec<RunCopy>,
    is_responding: bool,
    is_removed: bool,
}

#[derive(Debug)]
struct RunCopy {
    position: RosterPosition,
    address: String,
    /// By the numbers of their streams.
    clients: BTreeMap<u64, RosterClient>,
    /// When this member noticed that the process had a successor, or that its member was removed.
    ended_at: Option<Duration>,
}

impl RosterCopies {
    pub(super) fn position(&self, member: MemberId) -> Option<RosterPosition> {
        Some(self.members.get(&member)?.runs.last()?.position)
    }

    pub(super) fn record(&mut self, member: MemberId, page: Option<RosterPage>) {
        let copies = self.members.entry(member).or_default();
        copies.is_responding = page.is_some();
        let Some(page) = page else {
            return;
        };
        let same_run = copies.runs.pop_if(|copy| copy.position.run == page.position.run);
        let mut clients = same_run.map(|copy| copy.clients).unwrap_or_default();
        let open: BTreeSet<_> = page.streams.iter().collect();
        let count = clients.len();
        clients.retain(|stream, _| open.contains(stream));
        self.has_changed |= clients.len() != count || !page.changed.is_empty();
        clients.extend(page.changed.into_iter().map(|client| (client.stream, client)));
        copies.runs.retain(|copy| !copy.clients.is_empty());
        if copies.runs.len() >= RUNS_MAX {
            copies.runs.remove(0);
        }
        copies.runs.push(RunCopy {
            position: page.position,
            address: page.address,
            clients,
            ended_at: None,
        });
        self.remove_arrived(&page.arrived);
    }

    /// Removes clients from the copies that their members no longer update.
    pub(super) fn remove_arrived(&mut self, arrived: &[SessionId]) {
        let arrived: BTreeSet<_> = arrived.iter().copied().map(Some).collect();
        for copies in self.members.values_mut() {
            let updated = usize::from(copies.is_responding && !copies.is_removed);
            for copy in copies.runs.iter_mut().rev().skip(updated) {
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

    pub(super) fn set_members(&mut self, members: &[MemberId], now: Duration) {
        self.members.retain(|member, copies| {
            copies.is_removed = !members.contains(member);
            for (successors, copy) in copies.runs.iter_mut().rev().enumerate() {
                copy.ended_at = (copies.is_removed || successors > 0).then(|| copy.ended_at.unwrap_or(now));
            }
            let count = copies.runs.len();
            (copies.runs).retain(|copy| copy.ended_at.is_none_or(|at| now < at + ABSENCE_MAX));
            self.has_changed |= copies.runs.len() != count;
            !copies.runs.is_empty()
        });
    }

    /// The clients that cannot return to their member, each with that member.
    pub(super) fn stranded(&self) -> impl Iterator<Item = (MemberId, &RosterClient)> {
        self.members.iter().flat_map(|(member, copies)| {
            let address = copies.runs.last().map_or("", |copy| &copy.address);
            let is_gone = move |copy: &&RunCopy| copies.is_removed || (!address.is_empty() && copy.address != address);
            let clients = copies
                .runs
                .iter()
                .filter(is_gone)
                .flat_map(|copy| copy.clients.values());
            clients.map(move |client| (client.former_member.unwrap_or(*member), client))
        })
    }

    /// The stranded clients that use a service of a scope in lower case.
    pub(super) fn lagging(&self, scope: &WatchScope) -> Vec<LaggingSession> {
        let users = self.stranded().filter(|(_, client)| client.uses(scope));
        let lagging = users.map(|(member, client)| LaggingSession {
            former_member: Some(member),
            ..LaggingSession::of(&client.watcher, Revision::ZERO, false)
        });
        lagging.collect()
    }

    pub(super) fn take_changed(&mut self) -> Option<Vec<(MemberId, RosterPage)>> {
        let page = |copy: &RunCopy| RosterPage {
            position: copy.position,
            address: copy.address.clone(),
            has_more: false,
            changed: copy.clients.values().cloned().collect(),
            arrived: Vec::new(),
            streams: Vec::new(),
        };
        let pages = self.members.iter().flat_map(|(member, copies)| {
            let runs = copies.runs.iter().filter(|copy| !copy.clients.is_empty());
            runs.map(move |copy| (*member, page(copy)))
        });
        mem::take(&mut self.has_changed).then(|| pages.collect())
    }
}
