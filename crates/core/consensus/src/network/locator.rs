//! Finds members that are not at the addresses in the membership, for example because all machines have moved to
//! another network.
//!
//! Connections to a member go to its recorded address. After an attempt to connect, `Joining.Identify` shows whether
//! the member runs there. If it does not, the nodes at other known addresses are identified: the last addresses that
//! members advertised in their calls, and those in the configuration. The member is then dialed where it was found,
//! until the membership contains its new address.
//!
//! A wrong process is never dialed intentionally, and rejects all calls in any case: see [`super::identity`].
//!
//! openraft advises against new addresses for a member, because a process of another cluster could take its place. That
//! cannot happen here, so no log has to be edited. The leader records all moved members in one entry, so that two can
//! swap their addresses. If two processes respond with the data of one member, neither is used.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Identity, MemberAddress, MemberId, MemberName};
use quorate_net::Backoff;
use tokio::sync::Notify;

use super::{BoxIo, Connector, NodeReport, SenderAddresses, identify_all, resolve_all, revocable::Revocable};
use crate::MemberChanges;
use crate::status::Member;

/// Timeout of an identify request: the same as for a connection attempt.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// Delays between two checks. The first check follows a connection attempt closely, so that a quorum forms soon. The
/// delay doubles while members stay missing.
const CHECK_DELAY_MIN: Duration = Duration::from_millis(100);
const CHECK_DELAY_MAX: Duration = Duration::from_secs(3);

/// The addresses at which members are dialed. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Locator(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    own: Identity,
    connector: Arc<dyn Connector>,
    /// The addresses of other nodes in the configuration.
    configured: Vec<MemberAddress>,
    advertised: SenderAddresses,
    /// Locked for a look-up, never across an await.
    locations: Mutex<BTreeMap<u64, Location>>,
    /// Notified of each connection attempt.
    dialed: Notify,
}

/// Where a member is dialed.
#[derive(Debug)]
struct Location {
    /// Its address in the membership.
    recorded: MemberAddress,
    /// Another address at which it responds, while it does not respond at the recorded one.
    found: Option<MemberAddress>,
    /// Whether it was dialed after the last check.
    is_unchecked: bool,
    /// Its last report.
    report: Option<NodeReport>,
    /// Set when another address is dialed from now on: connections to the previous one are closed.
    is_revoked: Arc<AtomicBool>,
}

/// Connects to one member at the address in use.
#[derive(Debug)]
struct MemberConnector {
    locator: Locator,
    member: u64,
}

// === impl MemberChanges ===

impl MemberChanges<'_> {
    /// Searches for members that do not respond at their recorded addresses. Never returns.
    pub async fn locate_members(self) {
        let members = || self.consensus.status().members;
        self.consensus.peer_channels().locator().run(members).await;
    }

    /// Returns the peer address at which `member` is dialed: the recorded one, unless the member was found at another
    /// one.
    pub fn address_in_use(self, member: &Member) -> MemberAddress {
        let locator = self.consensus.peer_channels().locator();
        locator.address(member.id.get(), &member.info.peer_address)
    }

    /// Returns the last report of each member that has identified itself to this one, and this member's own report.
    pub fn member_reports(self) -> BTreeMap<MemberId, NodeReport> {
        let mut reports = self.consensus.peer_channels().locator().reports();
        reports.insert(self.consensus.identity().member_id, self.consensus.node_report());
        reports
    }

    /// Whether the leader responds to requests of this member. The leader may still be unable to reach this member.
    pub fn leader_responds(self) -> bool {
        let responds = |leader| self.consensus.health().with_link(leader, |link| link.responds());
        self.consensus.leader().and_then(responds) == Some(true)
    }

    /// Whether requests of the leader arrive at this member, or it leads itself.
    pub fn is_reached_by_leader(self) -> bool {
        let last_message = self.consensus.leader_contact().last_message_at();
        last_message.is_some_and(|at| at.elapsed() < self.consensus.timing().election_max)
            || self.consensus.leader() == Some(self.consensus.identity().member_id)
    }
}

// === impl Locator ===

impl Locator {
    pub(crate) fn new(own: Identity, connector: Arc<dyn Connector>, configured: Vec<MemberAddress>) -> Self {
        Self(Arc::new(Shared {
            own,
            connector,
            configured,
            advertised: SenderAddresses::default(),
            locations: Mutex::default(),
            dialed: Notify::new(),
        }))
    }

    /// Returns a connector to `member`, which has the address `recorded` in the membership. The connector dials the
    /// address in use and ignores the one that it is called with: raft keeps its clients when the address of a member
    /// changes.
    pub(crate) fn connector(&self, member: u64, recorded: &MemberAddress) -> Arc<dyn Connector> {
        note_recorded(&mut self.lock(), member, recorded);
        Arc::new(MemberConnector {
            locator: self.clone(),
            member,
        })
    }

    /// Returns the addresses that members advertise in their calls.
    pub(crate) fn advertised(&self) -> &SenderAddresses {
        &self.0.advertised
    }

    /// Returns the connector that dials exactly the given address.
    pub(crate) fn connector_to_any(&self) -> &Arc<dyn Connector> {
        &self.0.connector
    }

    fn address(&self, member: u64, recorded: &MemberAddress) -> MemberAddress {
        let locations = self.lock();
        let found = locations
            .get(&member)
            .filter(|location| location.recorded == *recorded)
            .and_then(|location| location.found.clone());
        found.unwrap_or_else(|| recorded.clone())
    }

    fn reports(&self) -> BTreeMap<MemberId, NodeReport> {
        let locations = self.lock();
        let reports = locations.iter().filter_map(|(id, location)| {
            let report = location.report.clone()?;
            Some((MemberId::try_from(*id).ok()?, report))
        });
        reports.collect()
    }

    /// Checks the addresses of members after they were dialed. Never returns.
    async fn run(&self, members: impl Fn() -> Vec<Member>) {
        let mut backoff = Backoff::new(CHECK_DELAY_MIN, CHECK_DELAY_MAX);
        loop {
            self.0.dialed.notified().await;
            backoff.wait().await;
            self.update_members(&members());
            if self.check().await {
                backoff.reset();
            }
        }
    }

    /// Updates the recorded addresses of `members`, and removes all other members.
    fn update_members(&self, members: &[Member]) {
        let mut locations = self.lock();
        let ids: BTreeSet<u64> = members.iter().map(|member| member.id.get()).collect();
        locations.retain(|id, _| ids.contains(id));
        for member in members.iter().filter(|member| member.id != self.0.own.member_id) {
            note_recorded(&mut locations, member.id.get(), &member.info.peer_address);
        }
    }

    /// Identifies the nodes at the recorded addresses of the members that were dialed, and searches the other known
    /// addresses for the rest. Returns whether all of them were found.
    async fn check(&self) -> bool {
        let mut missing = self.take_unchecked();
        let recorded: Vec<MemberAddress> = missing.values().cloned().collect();
        let reports = self.identify(&recorded).await;
        missing.retain(|member, recorded| {
            let at_recorded = reports.iter().find(|(address, _)| address == recorded);
            let report = at_recorded.filter(|(_, report)| self.is_member(*member, report));
            report.is_none_or(|(_, report)| {
                self.record_result(*member, recorded, Some((None, report)));
                false
            })
        });
        if missing.is_empty() {
            return true;
        }
        let others = resolve_all(&self.0.connector, &self.other_addresses(&missing)).await;
        let reports = self.identify(&others).await;
        let mut is_complete = true;
        for (member, recorded) in &missing {
            let candidates: Vec<_> = reports
                .iter()
                .filter(|(_, report)| self.is_member(*member, report))
                .collect();
            let found = one_process(*member, &candidates);
            is_complete &= found.is_some();
            self.record_result(
                *member,
                recorded,
                found.map(|(address, report)| (Some(address.clone()), report)),
            );
        }
        is_complete
    }

    async fn identify(&self, addresses: &[MemberAddress]) -> Vec<(MemberAddress, NodeReport)> {
        let responses = identify_all(&self.0.connector, addresses, IDENTIFY_TIMEOUT).await;
        let reports = responses
            .into_iter()
            .filter_map(|(address, response)| Some((address, response.ok()?)));
        reports.collect()
    }

    fn is_member(&self, member: u64, report: &NodeReport) -> bool {
        report
            .identity
            .is_some_and(|identity| identity.cluster_id == self.0.own.cluster_id && identity.member_id.get() == member)
    }

    /// The recorded addresses of the members that were dialed after the last check.
    fn take_unchecked(&self) -> BTreeMap<u64, MemberAddress> {
        let mut locations = self.lock();
        let unchecked = locations.iter_mut().filter_map(|(member, location)| {
            let is_unchecked = std::mem::replace(&mut location.is_unchecked, false);
            is_unchecked.then(|| (*member, location.recorded.clone()))
        });
        unchecked.collect()
    }

    /// Returns other known addresses at which the missing members may be.
    fn other_addresses(&self, missing: &BTreeMap<u64, MemberAddress>) -> Vec<MemberAddress> {
        let advertised = missing.keys().filter_map(|member| {
            let member = MemberId::try_from(*member).ok()?;
            self.0.advertised.last(member)?.parse().ok()
        });
        let mut addresses: Vec<MemberAddress> = Vec::new();
        for address in advertised.chain(self.0.configured.iter().cloned()) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Records the result of a check: the address to use in place of the recorded one, if any, and the member's report.
    fn record_result(
        &self,
        member: u64,
        recorded: &MemberAddress,
        result: Option<(Option<MemberAddress>, &NodeReport)>,
    ) {
        let mut locations = self.lock();
        let Some(location) = locations
            .get_mut(&member)
            .filter(|location| location.recorded == *recorded)
        else {
            return;
        };
        let (found, report) = result.map_or((None, None), |(found, report)| (found, Some(report.clone())));
        // A member that has just started may respond at its recorded address only during the search.
        let found = found.filter(|found| found != recorded);
        if location.found != found {
            let name = report.as_ref().or(location.report.as_ref()).and_then(name_in);
            if let Some(address) = &found {
                tracing::info!(member, name, %recorded, %address, "found a member at another address");
            } else {
                tracing::info!(member, name, %recorded, "using the recorded address of a member again");
            }
            std::mem::take(&mut location.is_revoked).store(true, Ordering::Relaxed);
            location.found = found;
        }
        location.report = report.or(location.report.take());
    }

    /// Returns the address at which to dial `member`, and the flag that revokes the connection.
    fn dial(&self, member: u64, recorded: &MemberAddress) -> (MemberAddress, Arc<AtomicBool>) {
        let mut locations = self.lock();
        let location = locations
            .entry(member)
            .or_insert_with(|| Location::new(recorded.clone()));
        location.is_unchecked = true;
        self.0.dialed.notify_one();
        let address = location.found.as_ref().unwrap_or(&location.recorded);
        (address.clone(), Arc::clone(&location.is_revoked))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Location>> {
        self.0.locations.lock()
    }
}

/// Updates the recorded address of a member. An address that was found applies to the previous recorded one, and is
/// removed.
fn note_recorded(locations: &mut BTreeMap<u64, Location>, member: u64, recorded: &MemberAddress) {
    let location = locations
        .entry(member)
        .or_insert_with(|| Location::new(recorded.clone()));
    if location.recorded != *recorded {
        location.recorded = recorded.clone();
        location.found = None;
    }
}

/// Returns the one process that runs as `member`. With a copied data directory there may be two: then neither is
/// dialed.
fn one_process<'a>(
    member: u64,
    candidates: &[&'a (MemberAddress, NodeReport)],
) -> Option<&'a (MemberAddress, NodeReport)> {
    let first = *candidates.first()?;
    let other = candidates.iter().find(|(_, report)| report.run_id != first.1.run_id);
    if let Some((other, _)) = other {
        tracing::warn!(member, name = name_in(&first.1), one = %first.0, %other, "two processes run as the same member: stop one of them");
        return None;
    }
    Some(first)
}

fn name_in(report: &NodeReport) -> Option<&str> {
    report.name.as_ref().map(MemberName::as_str)
}

// === impl Location ===

impl Location {
    fn new(recorded: MemberAddress) -> Self {
        Self {
            recorded,
            found: None,
            is_unchecked: false,
            report: None,
            is_revoked: Arc::default(),
        }
    }
}

// === impl MemberConnector ===

impl Connector for MemberConnector {
    fn connect(&self, recorded: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
        let (address, is_revoked) = self.locator.dial(self.member, &recorded);
        let connecting = self.locator.0.connector.connect(address);
        Box::pin(async move { Ok(Revocable::wrap(connecting.await?, is_revoked)) })
    }
}

#[cfg(test)]
mod tests;
