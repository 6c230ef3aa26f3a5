//! The reports of all members at one moment, and how well each voter could lead.

use std::{collections::BTreeMap, fmt, time::Duration};

use quorate_model::MemberId;

use super::LinkState;
use crate::{type_config::LeaderId, voter_sets::VoterSets};

/// A disk is slow from this time for a sync on. Writes then take about a second.
pub(crate) const SLOW_SYNC: Duration = Duration::from_millis(500);

/// A disk is fast below this time for a sync: clearly better than a slow disk, and no concern for elections.
pub(crate) const FAST_SYNC: Duration = Duration::from_millis(100);

/// An entry or a vote waits for at most this many syncs: the running sync, up to two for the watermark, and its own.
pub(crate) const SYNCS_PER_WRITE_MAX: u32 = 4;

/// A commit is stalled after this time beyond what the disks need: several retransmissions of TCP.
const COMMIT_STALLED_AFTER: Duration = Duration::from_secs(3);

/// The observations of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// The time since the member made the report.
    pub(crate) age: Duration,
    /// The links on which the member opens connections, unless they are good.
    pub(crate) links: BTreeMap<MemberId, LinkState>,
    /// The duration of its last sync.
    pub(crate) last_sync: Duration,
    /// For how long its disk has had work without completing any.
    pub(crate) disk_wait: Duration,
    /// The leader from which it receives heartbeats, or itself while a quorum responds to its heartbeats.
    pub(crate) leader: Option<LeaderId>,
    /// For how long it has had entries as the leader without committing any.
    pub(crate) commit_wait: Duration,
    pub(crate) space: DiskSpace,
}

/// The space on the disk that holds the data of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The free bytes; absent if the data is in memory.
    pub free_bytes: Option<u64>,
    /// Present if the disk must not be filled further.
    pub shortage: Option<Shortage>,
}

/// What a disk is short of. Displayed as a predicate of its member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// Less than `min_free_disk_bytes` is free.
    Bytes,
    /// Few more files can be created.
    Inodes,
}

/// The recent reports. A member without a report is down, cut off, or of an older version.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topology {
    pub(crate) voters: VoterSets,
    pub(crate) reports: BTreeMap<MemberId, Report>,
}

/// How well a voter could lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fitness {
    /// The worst link that it needs for a majority.
    pub(crate) quorum_link: LinkState,
    /// The number of voters that it works with, including itself.
    pub(crate) voters_reached: usize,
    /// The same without lossy links, which are down at times.
    pub(crate) steady_voters: usize,
    /// The time that its disk needs for a sync.
    pub(crate) sync: Duration,
    /// The slowest sync that it needs for a majority; absent without a majority.
    pub(crate) quorum_sync: Option<Duration>,
    /// Whether its disk has a [`Shortage`].
    pub(crate) is_short_of_space: bool,
}

// === impl Report ===

impl Report {
    pub(crate) fn sync(&self) -> Duration {
        self.last_sync.max(self.disk_wait)
    }

    /// For how long the disk has been hanging: its wait, unless its last sync explains the wait.
    pub(crate) fn disk_hang(&self) -> Option<Duration> {
        let limit = (2 * SLOW_SYNC).max(self.last_sync * SYNCS_PER_WRITE_MAX);
        (self.disk_wait >= limit).then_some(self.disk_wait)
    }
}

// === impl Shortage ===

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bytes => "is short of disk space",
            Self::Inodes => "is short of inodes on its disk",
        })
    }
}

// === impl Fitness ===

impl Fitness {
    /// Whether the disk of the member is slow, while the disks of a majority are fast.
    pub(crate) fn is_outpaced(self) -> bool {
        self.sync >= SLOW_SYNC && self.quorum_sync.is_some_and(|sync| sync < FAST_SYNC)
    }
}

// === impl Topology ===

impl Topology {
    /// The state of the connections that `from` opens to `to`. Unknown counts as good.
    pub(crate) fn outgoing(&self, from: MemberId, to: MemberId) -> LinkState {
        let reported = self.reports.get(&from).and_then(|report| report.links.get(&to));
        reported.copied().unwrap_or_default()
    }

    /// The worse direction of a link. A leader opens connections for entries, and a follower for requests.
    pub(crate) fn link(&self, one: MemberId, other: MemberId) -> LinkState {
        self.outgoing(one, other).max(self.outgoing(other, one))
    }

    pub(crate) fn fitness(&self, member: MemberId) -> Fitness {
        let voters = self.voters.voters();
        let link = |id| self.link(member, id);
        let sync = |id| self.reports.get(&id).map_or(Duration::ZERO, Report::sync);
        let links = voters.iter().map(|id| link(*id));
        let quorum_links = links.filter(|worst| self.voters.is_majority(|id| link(id) <= *worst));
        let syncs = voters.iter().map(|id| sync(*id));
        let suffices = |slowest: &Duration| self.voters.is_majority(|id| link(id).works() && sync(id) <= *slowest);
        Fitness {
            quorum_link: quorum_links.min().unwrap_or(LinkState::Down),
            voters_reached: voters.iter().filter(|id| link(**id).works()).count(),
            steady_voters: voters.iter().filter(|id| link(**id) <= LinkState::Unsteady).count(),
            sync: sync(member),
            quorum_sync: syncs.filter(suffices).min(),
            is_short_of_space: self.shortage(member).is_some(),
        }
    }

    fn shortage(&self, member: MemberId) -> Option<Shortage> {
        self.reports.get(&member)?.space.shortage
    }

    /// The voters whose disks must not be filled further.
    pub(crate) fn short_voters(&self) -> Vec<(MemberId, Shortage)> {
        let voters = self.voters.voters().into_iter();
        voters.filter_map(|id| Some((id, self.shortage(id)?))).collect()
    }

    /// Whether each majority of the running voters includes one that is short of space.
    pub(crate) fn is_read_only(&self) -> bool {
        let has_space = |id| self.reports.get(&id).is_some_and(|it| it.space.shortage.is_none());
        !self.short_voters().is_empty() && !self.voters.is_majority(has_space)
    }

    /// The voters that have a report and work with a majority, apart from `member`.
    pub(crate) fn rivals(&self, member: MemberId) -> impl Iterator<Item = (MemberId, Fitness)> {
        let voters = self.voters.voters().into_iter();
        voters
            .filter(move |id| *id != member && self.reports.contains_key(id))
            .map(|id| (id, self.fitness(id)))
            .filter(|(_, fitness)| fitness.quorum_link.works())
    }

    /// The newest leadership that is active according to any report.
    pub(crate) fn leader(&self) -> Option<LeaderId> {
        self.reports.values().filter_map(|report| report.leader).max()
    }

    /// Whether all reports have the same leader, good links and a fast disk.
    pub(crate) fn is_quiet(&self) -> bool {
        let leader = self.leader();
        let is_quiet = |it: &Report| it.leader == leader && it.links.is_empty() && it.sync() < FAST_SYNC;
        leader.is_some() && self.reports.values().all(is_quiet)
    }

    /// The active leader and its voters, as far as `member` reaches them, the best first. Empty if `member` leads.
    pub(crate) fn peers_with_quorum(&self, member: MemberId) -> Vec<MemberId> {
        let newest = self.leader();
        let is_active = |id: &MemberId| self.reports.get(id).is_some_and(|report| report.leader == newest);
        let leader = newest.and_then(|newest| MemberId::try_from(newest.node_id).ok());
        // A leader without a quorum still sends some heartbeats, so only its own report shows a quorum.
        let Some(leader) = leader.filter(|id| *id != member && is_active(id)) else {
            return Vec::new();
        };
        let mut peers: Vec<_> = self.voters.voters().into_iter().filter(is_active).collect();
        peers.retain(|id| *id != member && self.outgoing(member, *id) != LinkState::Down);
        peers.sort_by_key(|id| (!self.outgoing(member, *id).works(), *id != leader));
        peers
    }

    /// Whether `leader` has committed nothing for longer than the disks explain.
    pub(crate) fn is_stalled(&self, leader: MemberId) -> bool {
        let wait = self.reports.get(&leader).map(|report| report.commit_wait);
        wait >= Some(COMMIT_STALLED_AFTER + self.write_time(leader))
    }

    /// Whether an election of `member` may be waiting for a disk. Disks that no majority needs do not count.
    pub(crate) fn are_disks_busy(&self, member: MemberId) -> bool {
        let voters = self.voters.voters();
        let write_time = self.write_time(member);
        let mut reports = voters.iter().filter_map(|id| self.reports.get(id));
        reports.any(|report| !report.disk_wait.is_zero() && report.sync() <= write_time)
    }

    /// The time that the disks of a majority may need for an entry or a vote. Zero if they are fast.
    fn write_time(&self, member: MemberId) -> Duration {
        let sync = self.fitness(member).quorum_sync.filter(|sync| *sync >= FAST_SYNC);
        sync.unwrap_or_default() * SYNCS_PER_WRITE_MAX
    }

    /// Whether `member` cannot work with a leader, and an election would not change that.
    pub(crate) fn is_isolated(&self, member: MemberId, known_leader: Option<MemberId>) -> bool {
        let reaches = |id| match self.outgoing(member, id) {
            LinkState::Good | LinkState::Unsteady | LinkState::Lossy | LinkState::EstablishedOnly => true,
            // If all members lose large packets, short requests are still worth an attempt.
            LinkState::ShortOnly => self.rivals(member).next().is_none(),
            LinkState::Down => false,
        };
        let is_usable = |leader: &MemberId| self.leader().is_none_or(|newest| newest.node_id == leader.get());
        let leader = known_leader.filter(is_usable).filter(|leader| *leader != member);
        let is_connected = |leader| reaches(leader) && self.outgoing(leader, member) <= LinkState::EstablishedOnly;
        if self.voters.voters().is_empty() || leader.is_some_and(is_connected) {
            return false;
        }
        // Raft follows a new leader only after the sync of its vote.
        let waits_for_disk =
            leader.is_none() && self.reports.get(&member).is_some_and(|own| own.disk_wait >= SLOW_SYNC);
        let leads_without_member = |(id, _): (MemberId, Fitness)| {
            self.leader().is_some_and(|newest| newest.node_id == id.get())
                && self.leader() == self.reports.get(&id).and_then(|report| report.leader)
                && (waits_for_disk || !self.link(member, id).works())
        };
        !self.voters.is_majority(reaches) || self.rivals(member).any(leads_without_member)
    }
}
