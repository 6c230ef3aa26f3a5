//! What this member knows about the links and disks of all members. See docs/adr/0045-sick-members.md.
//!
//! `network::links` tests links and exchanges reports, and `handle::monitor` observes this member. The results decide
//! which voter should lead, when a voter campaigns, and whether this member accepts requests.
//!
//! # Invariants
//! - These decisions affect only progress. A wrong report causes an election or a refusal, and never a wrong result.
//! - A member without a report counts as working, unless another member reports a broken link to it.

mod diagnosis;
mod hand_overs;
mod link;
mod successor;
mod topology;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Clock, MemberId};
use tokio::{sync::watch, time::Instant};

pub use self::topology::{DiskSpace, Shortage};
pub(crate) use self::{
    diagnosis::Diagnosis,
    hand_overs::{Decision, HandOver, HandOverTimer},
    link::{LinkHistory, LinkState, RareTest},
    successor::{Reason, Successor, advantage, choose_successor, rank},
    topology::{FAST_SYNC, Fitness, Report, SLOW_SYNC, SYNCS_PER_WRITE_MAX, Topology},
};
use crate::{
    causes::Causes,
    confirmations::Confirmations,
    runtime::next_tick,
    snapshot::{catch_ups::CatchUps, transfers::SnapshotTransfers},
    timing::Timing,
    voter_sets::VoterSets,
};

/// The interval at which this member observes itself and draws conclusions.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The number of ticks whose delays show how busy the process is.
const LAGS_KEPT: usize = 20;

/// The reports in one message, besides that of the sender. With them, a short test still fits into one packet.
const RELAYED_REPORTS_MAX: usize = 8;

/// The observations and conclusions of this member.
#[derive(Debug)]
pub(crate) struct Health {
    own: MemberId,
    timing: Timing,
    /// Locked for a look-up, never across an await.
    observations: Mutex<Observations>,
    /// Requests of this member cannot reach a leader.
    pub(crate) isolated: Flag,
    /// This member needs lossy links for a majority.
    pub(crate) lossy: Flag,
    /// This member leaves the first attempts of an election to other voters.
    pub(crate) abstains: Flag,
    /// This leader has lost its quorum, and sends no heartbeats.
    pub(crate) heartbeats_paused: Flag,
    /// The leader rejects commands that make the state grow.
    pub(crate) read_only: Flag,
    /// No test of this member has failed, and no member reports a fault.
    pub(crate) quiet: Flag,
    pub(crate) confirmations: Confirmations,
    pub(crate) causes: Causes,
    pub(crate) snapshot_transfers: SnapshotTransfers,
    pub(crate) catch_ups: CatchUps,
    /// The first index after the requested purges.
    pub(crate) log_start: AtomicU64,
}

/// A conclusion that other tasks read without a lock.
#[derive(Debug, Default)]
pub(crate) struct Flag(AtomicBool);

#[derive(Debug, Default)]
struct Observations {
    /// The report of this member, without its links.
    own: Report,
    /// One entry for each other member.
    peers: BTreeMap<MemberId, Peer>,
    hand_over: Option<(HandOver, Instant)>,
    tick_due_at: Option<Instant>,
    /// The delays of the last ticks.
    lags: [Duration; LAGS_KEPT],
}

#[derive(Debug, Default)]
struct Peer {
    link: LinkHistory,
    /// The last report from the peer itself, and when it arrived.
    direct: Option<(Report, Instant)>,
    /// The newest report that another member has passed on. It is not passed on again, so that reports never circle.
    relayed: Option<(Report, Instant)>,
    /// When the last request on a connection of the peer arrived.
    called_at: Option<Instant>,
    /// While this member leads and the peer lacks committed entries: the next entry of the peer, and since when.
    lacks: Option<(u64, Instant)>,
}

/// The content of a test of a link, and of its response.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Gossip {
    pub(crate) reports: BTreeMap<MemberId, Report>,
    /// The last hand-over, and its age.
    pub(crate) hand_over: Option<(HandOver, Duration)>,
    /// The longest recent delay of a tick of the sender.
    pub(crate) lag: Duration,
}

// === impl Health ===

impl Health {
    pub(crate) fn new(own: MemberId, timing: Timing, clock: Arc<dyn Clock>) -> Self {
        let last = watch::Sender::default();
        Self {
            own,
            timing,
            observations: Mutex::default(),
            isolated: Flag::default(),
            lossy: Flag::default(),
            abstains: Flag::default(),
            heartbeats_paused: Flag::default(),
            read_only: Flag::default(),
            quiet: Flag::default(),
            confirmations: Confirmations { clock, last },
            causes: Causes::default(),
            snapshot_transfers: SnapshotTransfers::default(),
            catch_ups: CatchUps::default(),
            log_start: AtomicU64::default(),
        }
    }

    /// Sets the members about which observations are recorded.
    pub(crate) fn set_peers(&self, ids: &[MemberId]) {
        let peers = &mut self.lock().peers;
        *peers = ids
            .iter()
            .map(|id| (*id, peers.remove(id).unwrap_or_default()))
            .collect();
    }

    /// Records the report of this member. Called once in each [`TICK`]. Returns when the next call is due.
    pub(crate) fn tick(&self, own: Report) -> Instant {
        let mut observations = self.lock();
        observations.lags.rotate_right(1);
        observations.lags[0] = observations.current_lag();
        let space = observations.own.space;
        observations.own = Report { space, ..own };
        *observations.tick_due_at.insert(next_tick(TICK))
    }

    /// Records the space on the disk of this member, and returns the previous record.
    pub(crate) fn set_disk_space(&self, space: DiskSpace) -> DiskSpace {
        std::mem::replace(&mut self.lock().own.space, space)
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        self.lock().own.space
    }

    /// The longest recent delay of a tick.
    pub(crate) fn lag(&self) -> Duration {
        self.lock().lag()
    }

    /// Reads or changes the history of the link to a member.
    pub(crate) fn with_link<T>(&self, peer: MemberId, action: impl FnOnce(&mut LinkHistory) -> T) -> Option<T> {
        self.lock().peers.get_mut(&peer).map(|peer| action(&mut peer.link))
    }

    /// Whether the last test of each kind has passed on all links.
    pub(crate) fn have_tests_passed(&self) -> bool {
        self.lock().peers.values().all(|peer| peer.link.have_tests_passed())
    }

    /// Records a request on a connection that `peer` has opened.
    pub(crate) fn note_call(&self, peer: MemberId) {
        if let Some(peer) = self.lock().peers.get_mut(&peer) {
            peer.called_at = Some(Instant::now());
        }
    }

    /// Records the first committed entry that each peer lacks.
    pub(crate) fn note_lacking(&self, first_lacking: impl Fn(MemberId) -> Option<u64>) {
        for (id, peer) in &mut self.lock().peers {
            let unchanged = |index| peer.lacks.filter(|(known, _)| *known == index);
            peer.lacks = first_lacking(*id).map(|index| unchanged(index).unwrap_or((index, Instant::now())));
        }
    }

    /// For how long each peer that lacks committed entries has acknowledged none.
    pub(crate) fn replication_waits(&self) -> BTreeMap<MemberId, Duration> {
        let peers = &self.lock().peers;
        peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, peer.lacks?.1.elapsed())))
            .collect()
    }

    /// The shortest time within which a majority of the voters has called this member.
    pub(crate) fn called_by_majority_within(&self, voters: &VoterSets) -> Option<Duration> {
        let observations = self.lock();
        let now = Instant::now();
        let called_at = |id| {
            if id == self.own {
                Some(now)
            } else {
                observations.peers.get(&id)?.called_at
            }
        };
        let times = voters.voters().into_iter().filter_map(called_at);
        let latest = times
            .filter(|time| voters.is_majority(|id| called_at(id) >= Some(*time)))
            .max();
        latest.map(|time| now - time)
    }

    /// Returns the last hand-over in the cluster, and its time.
    pub(crate) fn hand_over(&self) -> Option<(HandOver, Instant)> {
        self.lock().hand_over
    }

    pub(crate) fn note_hand_over(&self, hand_over: HandOver, at: Instant) {
        let last = &mut self.lock().hand_over;
        if last.is_none_or(|(last, _)| last < hand_over) {
            *last = Some((hand_over, at));
        }
    }

    /// Returns the message for `receiver`, with the reports of the members to which its own links are faulty.
    pub(crate) fn gossip_for(&self, receiver: MemberId) -> Gossip {
        let observations = self.lock();
        let direct = |id: &MemberId| self.recent(observations.peers.get(id)?.direct.as_ref());
        let faulty = direct(&receiver).unwrap_or_default().links.into_keys();
        let relayed = faulty
            .filter_map(|id| Some((id, direct(&id)?)))
            .take(RELAYED_REPORTS_MAX);
        Gossip {
            reports: relayed.chain([(self.own, observations.own_report())]).collect(),
            hand_over: observations.hand_over.map(|(last, at)| (last, at.elapsed())),
            lag: observations.lag(),
        }
    }

    /// Records a message of `sender`, unless the sender is not a member.
    pub(crate) fn receive(&self, sender: MemberId, gossip: Gossip) {
        let mut observations = self.lock();
        let now = Instant::now();
        if !observations.peers.contains_key(&sender) {
            return;
        }
        for (id, report) in gossip.reports {
            match observations.peers.get_mut(&id) {
                Some(peer) if id == sender => peer.direct = Some((report, now)),
                Some(peer)
                    if self
                        .recent(peer.relayed.as_ref())
                        .is_none_or(|known| known.age > report.age) =>
                {
                    peer.relayed = Some((report, now));
                }
                Some(_) | None => {}
            }
        }
        drop(observations);
        if let Some((hand_over, age)) = gossip.hand_over {
            self.note_hand_over(hand_over, now.checked_sub(age).unwrap_or(now));
        }
    }

    pub(crate) fn report_of(&self, peer: MemberId) -> Option<Report> {
        self.newest(self.lock().peers.get(&peer)?)
    }

    pub(crate) fn topology(&self, voters: VoterSets) -> Topology {
        let observations = self.lock();
        let reports = observations
            .peers
            .iter()
            .filter_map(|(id, peer)| Some((*id, self.newest(peer)?)));
        Topology {
            voters,
            reports: reports.chain([(self.own, observations.own_report())]).collect(),
        }
    }

    fn newest(&self, peer: &Peer) -> Option<Report> {
        let reports = [&peer.direct, &peer.relayed].map(|report| self.recent(report.as_ref()));
        reports.into_iter().flatten().min_by_key(|report| report.age)
    }

    /// Returns a report with its current age, unless two tests could have failed since.
    fn recent(&self, received: Option<&(Report, Instant)>) -> Option<Report> {
        let (report, arrived_at) = received?;
        let age = report.age + arrived_at.elapsed();
        (age < 2 * self.timing.link_timeout()).then(|| Report {
            age,
            leader: report.leader.filter(|_| age < self.timing.link_timeout()),
            ..report.clone()
        })
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock()
    }
}

// === impl Observations ===

impl Observations {
    fn own_report(&self) -> Report {
        let links = self.peers.iter().map(|(id, peer)| (*id, peer.link.state()));
        Report {
            links: links.filter(|(_, state)| *state != LinkState::Good).collect(),
            ..self.own
        }
    }

    fn lag(&self) -> Duration {
        self.lags.iter().copied().fold(self.current_lag(), Duration::max)
    }

    fn current_lag(&self) -> Duration {
        self.tick_due_at.map_or(Duration::ZERO, |at| at.elapsed())
    }
}

// === impl Flag ===

impl Flag {
    pub(crate) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, value: bool) {
        self.0.store(value, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
