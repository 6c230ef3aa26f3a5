//! The members that a client can use: the configured ones, and those discovered through the cluster.

use std::{collections::BTreeMap, path::PathBuf, ptr, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{ClusterId, LogIndex, MemberAddress, MemberId, limits::MEMBERS_MAX};
use tokio::{sync::watch, time::Instant};

use crate::{
    CredentialsFile, Header,
    credentials::READ_INTERVAL,
    rpc::{ChannelFactory, Election, MemberChannel},
};

/// Interval between updates of the member list while the client is in use.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The shortest interval between updates, also if responses report a newer member list.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The channels to all known members, and the order in which they are tried.
#[derive(Debug)]
pub(super) struct MemberPool {
    /// The credentials file with the configured addresses, if they are from one.
    endpoints_file: Option<PathBuf>,
    /// Whether the cluster id was configured. Then no other cluster is accepted.
    is_pinned: bool,
    /// Whether to discover further members, and to send writes to the leader directly.
    discovers: bool,
    factory: ChannelFactory,
    discovered: Mutex<Discovered>,
    /// Also known without discovery. Changes only while `discovered` is locked.
    election: watch::Sender<Option<Arc<Election>>>,
}

/// Information received from the cluster, and the configured members.
#[derive(Debug, Default)]
struct Discovered {
    /// Change only with the credentials file.
    configured: Vec<Arc<MemberChannel>>,
    /// When that file was read.
    file_read_at: Option<Instant>,
    /// The cluster that the client uses.
    cluster: Option<ClusterId>,
    /// Channels to discovered members that are not configured: at most [`MEMBERS_MAX`].
    channels: Vec<Arc<MemberChannel>>,
    /// The members of the cluster: at most [`MEMBERS_MAX`].
    members: BTreeMap<MemberId, MemberAddress>,
    /// The log index of the latest membership change that is included in the member list.
    members_index: LogIndex,
    /// The leader. Other members would have to forward writes to it.
    leader: Option<MemberAddress>,
    /// The address of the last response.
    preferred: Option<MemberAddress>,
    /// The time of the last request for the member list.
    refreshed: Option<Instant>,
    /// Whether a response has reported a newer member list.
    is_outdated: bool,
}

// === impl MemberPool ===

impl MemberPool {
    pub(super) fn new(
        endpoints: Vec<MemberAddress>,
        cluster: Option<ClusterId>,
        discovers: bool,
        factory: ChannelFactory,
    ) -> Self {
        let endpoints = endpoints
            .into_iter()
            .map(|address| Arc::new(MemberChannel::new(address, factory.clone())));
        let configured = endpoints.collect();
        Self {
            endpoints_file: None,
            is_pinned: cluster.is_some(),
            discovers,
            factory,
            discovered: Mutex::new(Discovered {
                configured,
                cluster,
                ..Discovered::default()
            }),
            election: watch::Sender::default(),
        }
    }

    /// Follows the endpoints in a credentials file.
    pub(super) fn following(self, endpoints_file: Option<PathBuf>) -> Self {
        Self { endpoints_file, ..self }
    }

    /// Returns the latest election that any member has reported.
    pub(super) fn election(&self) -> Option<Arc<Election>> {
        self.election.borrow().clone()
    }

    /// Returns a receiver of [`election`](Self::election).
    pub(super) fn elections(&self) -> watch::Receiver<Option<Arc<Election>>> {
        self.election.subscribe()
    }

    /// Whether `channel` leads to the only endpoint, and no member is known to advertise that address.
    pub(super) fn may_be_load_balancer(&self, channel: &MemberChannel) -> bool {
        let address = channel.address();
        let discovered = self.discovered();
        let is_advertised = discovered.members.values().any(|other| other == address)
            || self.election().is_some_and(|latest| latest.was_won_by(address, None));
        !is_advertised && matches!(&discovered.configured[..], [only] if only.address() == address)
    }

    /// Prefers the member that reported `election` to `channel`, on which a request was abandoned.
    pub(super) fn leave(&self, channel: &MemberChannel, election: &Election) {
        self.discovered().leave(channel, election);
    }

    /// Sends further requests to `channel` first, except those for the leader.
    pub(super) fn prefer(&self, channel: &MemberChannel) {
        self.discovered().preferred = Some(channel.address().clone());
    }

    /// Returns all channels in the order in which to try them. For writes, the leader comes first: a follower would
    /// only forward them. Then come the member that responded last and those after it in the list. Members that did not
    /// respond follow, and those of another cluster come last: after a restore, each address has to be tried once.
    pub(super) fn by_preference(&self, for_write: bool) -> Vec<Arc<MemberChannel>> {
        let mut discovered = self.discovered();
        self.read_endpoints_if_due(&mut discovered);
        let mut channels: Vec<Arc<MemberChannel>> = discovered.all().cloned().collect();
        let index_of = |address: Option<&MemberAddress>| {
            address.and_then(|address| channels.iter().position(|channel| channel.address() == address))
        };
        let leader = index_of(discovered.leader.as_ref().filter(|_| for_write));
        let preferred = index_of(discovered.preferred.as_ref()).unwrap_or(0);
        let leader = leader.map(|index| Arc::clone(&channels[index]));
        channels.rotate_left(preferred);
        if let Some(leader) = leader {
            channels.sort_by_key(|channel| !Arc::ptr_eq(channel, &leader));
        }
        let is_foreign = |channel: &MemberChannel| {
            channel
                .cluster()
                .is_some_and(|cluster| discovered.cluster != Some(cluster))
        };
        channels.sort_by_cached_key(|channel| (is_foreign(channel), channel.is_cooling_down()));
        channels
    }

    /// Records that a member of the cluster `found` responded through `channel`. If this is not the cluster that the
    /// client uses, returns the expected one.
    ///
    /// Unless configured, the client uses the first cluster that responds. If a single address later leads to another
    /// cluster, that cluster is rejected. A restored cluster has another id, however, so the client switches when more
    /// than half of the configured addresses lead to the same other cluster, and no address last responded with the
    /// previous one.
    pub(super) fn check_cluster(&self, channel: &MemberChannel, found: ClusterId) -> Result<(), ClusterId> {
        channel.set_cluster(found);
        let mut discovered = self.discovered();
        let expected = *discovered.cluster.get_or_insert(found);
        if found == expected {
            return Ok(());
        }
        if self.is_pinned || !discovered.have_moved(expected, found) {
            return Err(expected);
        }
        discovered.cluster = Some(found);
        discovered.is_outdated = true;
        Ok(())
    }

    /// Records a response received through `channel`.
    pub(super) fn record_response(&self, channel: &MemberChannel, for_write: bool, header: &Header) {
        let mut discovered = self.discovered();
        // The leader responds to writes because it leads. Reads stay with the member that responded to them.
        if !for_write || discovered.leader.as_ref() != Some(channel.address()) {
            discovered.preferred = Some(channel.address().clone());
        }
        self.apply_header(&mut discovered, channel, header);
    }

    /// Records cluster information from a message that was received through `channel`.
    pub(super) fn record_header(&self, channel: &MemberChannel, header: &Header) {
        self.apply_header(&mut self.discovered(), channel, header);
    }

    fn apply_header(&self, discovered: &mut Discovered, channel: &MemberChannel, header: &Header) {
        channel.set_member_id(header.member_id);
        discovered.is_outdated |= header.members_index > discovered.members_index;
        let known = self.election();
        // A member that lags behind may still report an earlier leader.
        if known.as_ref().is_some_and(|known| known.is_newer_than(header)) {
            return;
        }
        if self.discovers {
            discovered.leader = header.leader.as_ref().and_then(|leader| leader.address.clone());
            self.add_leader(discovered);
        }
        if let Some(election) = Election::after(known.as_deref(), channel, header) {
            if let Some(known) = known {
                Self::replace_leader(discovered, channel, &known, &election);
            }
            self.election.send_replace(Some(election));
        }
    }

    /// Moves requests away from the leader of `old`, and streams as well if it hangs. `source` has reported `new`.
    fn replace_leader(discovered: &mut Discovered, source: &MemberChannel, old: &Election, new: &Election) {
        let channels: Vec<_> = discovered.all().cloned().collect();
        for channel in channels.iter().filter(|channel| !ptr::eq(source, Arc::as_ptr(channel))) {
            let address = channel.address();
            let id = channel.member_id();
            let is_stalled = channel.is_stalled();
            if new.was_won_by(address, id) {
                continue;
            }
            if old.was_won_by(address, id) {
                discovered.leave(channel, new);
                if is_stalled {
                    channel.mark_replaced();
                }
            }
            // Another connection to the same load balancer leads to a member that responds.
            if is_stalled && address == source.address() {
                channel.take_connection(source);
            }
        }
    }

    /// Records that the member did not execute a request.
    pub(super) fn record_failure(&self, channel: &MemberChannel) {
        self.discovered().leader.take_if(|leader| leader == channel.address());
    }

    /// Whether the member list is due for an update.
    pub(super) fn is_refresh_due(&self) -> bool {
        self.discovers && self.discovered().is_refresh_due()
    }

    /// As [`is_refresh_due`](Self::is_refresh_due). The first caller that gets `true` has to do the update.
    pub(super) fn claim_refresh(&self) -> bool {
        let mut discovered = self.discovered();
        let is_claimed = self.discovers && discovered.is_refresh_due();
        if is_claimed {
            discovered.refreshed = Some(Instant::now());
            discovered.is_outdated = false;
        }
        is_claimed
    }

    /// Records that an update of the member list failed. It is soon due again.
    pub(super) fn refresh_failed(&self) {
        self.discovered().is_outdated = true;
    }

    /// Updates the member list to the state after the membership change at `index`. A list that is not `complete`, from
    /// a member that lags behind, only adds members.
    pub(super) fn update_members(
        &self,
        members: impl IntoIterator<Item = (MemberId, MemberAddress)>,
        index: LogIndex,
        complete: bool,
    ) {
        let mut discovered = self.discovered();
        discovered.members_index = index;
        if complete {
            discovered.members.clear();
        }
        for (id, address) in members {
            if discovered.members.len() < MEMBERS_MAX {
                discovered.members.insert(id, address);
            }
        }
        let members: Vec<MemberAddress> = discovered.members.values().cloned().collect();
        discovered
            .channels
            .retain(|channel| members.contains(channel.address()));
        for address in members {
            self.add(&mut discovered, address);
        }
    }

    /// Removes a discovered address that no longer belongs to the cluster. Returns false if it is configured.
    pub(super) fn remove(&self, channel: &MemberChannel) -> bool {
        let mut discovered = self.discovered();
        let count = discovered.channels.len();
        discovered.channels.retain(|other| other.address() != channel.address());
        discovered.members.retain(|_, address| address != channel.address());
        discovered.is_outdated = true;
        discovered.channels.len() < count
    }

    /// Replaces the configured members by those in the credentials file. The token reports an unusable file.
    fn read_endpoints_if_due(&self, discovered: &mut Discovered) {
        let Some(path) = &self.endpoints_file else { return };
        if discovered.file_read_at.is_some_and(|at| at.elapsed() < READ_INTERVAL) {
            return;
        }
        discovered.file_read_at = Some(Instant::now());
        let Ok(file) = CredentialsFile::read(path) else { return };
        let channels = file.endpoints.into_iter().take(MEMBERS_MAX).map(|url| {
            let known = discovered
                .all()
                .find(|channel| *channel.address() == url.address)
                .cloned();
            known.unwrap_or_else(|| Arc::new(MemberChannel::new(url.address, self.factory.clone())))
        });
        let configured: Vec<_> = channels.collect();
        (discovered.channels).retain(|channel| !configured.iter().any(|other| Arc::ptr_eq(channel, other)));
        discovered.configured = configured;
    }

    /// Adds a channel to the leader, which may be a new member.
    fn add_leader(&self, discovered: &mut Discovered) {
        if let Some(address) = discovered.leader.clone() {
            self.add(discovered, address);
        }
    }

    fn add(&self, discovered: &mut Discovered, address: MemberAddress) {
        let is_new = discovered.all().all(|channel| *channel.address() != address);
        if is_new && discovered.channels.len() < MEMBERS_MAX {
            discovered
                .channels
                .push(Arc::new(MemberChannel::new(address, self.factory.clone())));
        }
    }

    fn discovered(&self) -> MutexGuard<'_, Discovered> {
        self.discovered.lock()
    }
}

// === impl Discovered ===

impl Discovered {
    fn all(&self) -> impl Iterator<Item = &Arc<MemberChannel>> {
        self.configured.iter().chain(&self.channels)
    }

    fn have_moved(&self, from: ClusterId, to: ClusterId) -> bool {
        let moved = self.configured.iter().filter(|channel| channel.cluster() == Some(to));
        moved.count() > self.configured.len() / 2 && self.all().all(|channel| channel.cluster() != Some(from))
    }

    fn is_refresh_due(&self) -> bool {
        let interval = if self.is_outdated {
            REFRESH_INTERVAL_MIN
        } else {
            REFRESH_INTERVAL
        };
        self.refreshed.is_none_or(|last| last.elapsed() >= interval)
    }

    fn leave(&mut self, channel: &MemberChannel, election: &Election) {
        if self
            .preferred
            .as_ref()
            .is_none_or(|address| address == channel.address())
        {
            self.preferred = Some(election.reported_by.clone());
        }
    }
}

#[cfg(test)]
mod tests;
