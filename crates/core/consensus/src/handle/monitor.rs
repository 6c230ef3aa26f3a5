//! Observes the disk and the commits of this member, and draws the conclusions from the reports of all members.

use std::{collections::BTreeMap, time::Duration};

use openraft::{ServerState, async_runtime::WatchReceiver as _, raft::AppendEntriesRequest};
use quorate_model::MemberId;
use quorate_storage::Log;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Consensus, campaigns::Campaigns, heartbeats::quorum_silence};
use crate::{
    health::{Diagnosis, FAST_SYNC, LinkState, Report, SYNCS_PER_WRITE_MAX, TICK, Topology},
    problem::{Problem, ProblemKind},
    type_config::{LeaderId, Vote},
};

/// An idle disk whose last sync was not fast is tested again after this time, so that one slow sync does not last.
const DISK_TEST_AFTER: Duration = Duration::from_secs(1);

/// The interval at which problems are logged. A problem has to be present twice, which an ordinary election is not.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A problem has ended for the log after this time, so that an intermittent fault has one line.
const ENDED_AFTER: Duration = Duration::from_secs(15);

/// After a hand-over, clients have this time to leave the old leader, whose connections may hang: two attempts to renew
/// a lease with the default TTL.
const CLIENTS_MOVE_WITHIN: Duration = Duration::from_secs(5);

/// Measures for how long a value has not changed. It counts ticks, so that a pause of the process does not count.
#[derive(Debug, Default)]
struct Stopwatch {
    /// The value, and the time of its first tick.
    first: Option<(u64, Instant)>,
    time: Duration,
}

/// Observes the writer of the log.
#[derive(Debug, Default)]
struct DiskMonitor {
    busy: Stopwatch,
    idle: Stopwatch,
    /// The pause before the next test, which leaves a slow disk most of its time for entries.
    test_pause: Duration,
}

// === impl Monitoring ===

/// The health of this member, of the others, and of the links between them.
#[derive(Debug, Clone, Copy)]
pub struct Monitoring<'a> {
    pub(crate) consensus: &'a Consensus,
}

impl Consensus {
    /// The health of this member, of the others, and of the links between them.
    pub fn monitoring(&self) -> Monitoring<'_> {
        Monitoring { consensus: self }
    }
}

impl Monitoring<'_> {
    /// Returns the faults of members, links and disks that this member knows.
    pub fn problems(self) -> Vec<Problem> {
        let mut topology = self.topology();
        let own = self.consensus.identity.member_id;
        // An election may have ended since the last tick.
        topology.reports.entry(own).or_default().leader = self.active_leader();
        let diagnosis = Diagnosis {
            own,
            members: &self.consensus.status().members,
            topology: &topology,
            replication_waits: self.consensus.health.replication_waits(),
            wrong_clocks: self.consensus.wall_clock().wrong_clocks(),
            running_within: self
                .consensus
                .timing
                .link_timeout()
                .saturating_sub(self.consensus.timing.link_interval()),
        };
        let mut problems = diagnosis.problems();
        let leads = self.active_leader().is_some_and(|leader| leader.node_id == own.get());
        let is_refusing = problems
            .iter()
            .any(|problem| problem.kind == ProblemKind::NoConnections);
        if leads && is_refusing && !self.is_reached_by_majority() && topology.rivals(own).next().is_none() {
            problems.push(Problem {
                kind: ProblemKind::NoConnections,
                member: None,
                message: "no lease lapses, because a majority cannot send renewals to the leader".to_owned(),
                advice: "repair the links to the leader: dead instances and their locks stay until then".to_owned(),
            });
        }
        problems
    }

    /// Returns for each healthy member the healthy members to which it has a good link, including itself.
    pub fn healthy_links(self) -> BTreeMap<MemberId, Vec<MemberId>> {
        let topology = self.topology();
        let mut faults = self.problems();
        faults.retain(|it| {
            matches!(
                it.kind,
                ProblemKind::MemberDown | ProblemKind::LowDisk | ProblemKind::SlowDisk | ProblemKind::NotReady
            )
        });
        let mut healthy: Vec<MemberId> = topology.reports.keys().copied().collect();
        healthy.retain(|id| faults.iter().all(|fault| fault.member != Some(*id)));
        let links = healthy.iter().map(|id| {
            let mut linked = healthy.clone();
            linked.retain(|other| topology.link(*id, *other) <= LinkState::Unsteady);
            (*id, linked)
        });
        links.collect()
    }

    /// Returns how much of each snapshot that it is sending this member has sent, by receiver.
    pub fn snapshot_percentages(self) -> BTreeMap<MemberId, u32> {
        self.consensus.health.snapshot_transfers.percentages()
    }

    /// Whether this member cannot work with a leader, so that clients should use another member.
    pub fn is_isolated(self) -> bool {
        self.consensus.health.isolated.get()
    }

    /// Whether this member is isolated, or has yet to draw its conclusion from a test or a report of the leader. After a
    /// restart, the leader reports the link as down until its next test.
    pub fn may_be_isolated(self) -> bool {
        let leader = self.consensus.leader();
        let responds = leader.and_then(|id| self.consensus.health.with_link(id, |link| link.responds()));
        responds == Some(false)
            || self.topology().is_isolated(self.consensus.identity.member_id, leader)
            || self.is_isolated()
    }

    /// Returns the reachable voters that work with a quorum, the best first. Empty while this member leads.
    pub fn peers_with_quorum(self) -> Vec<MemberId> {
        self.topology().peers_with_quorum(self.consensus.identity.member_id)
    }

    /// Whether the disk of this member is slow, while the disks of a majority are fast.
    pub fn is_outpaced(self) -> bool {
        self.topology().fitness(self.consensus.identity.member_id).is_outpaced()
    }

    /// Whether this member has heard from `member` within the last seconds, directly or through another member.
    pub fn hears(self, member: MemberId) -> bool {
        member == self.consensus.identity.member_id || self.consensus.health.report_of(member).is_some()
    }

    /// The time since the last entry of earlier leaders, by the median clock of the voters. Absent in a new or restored
    /// cluster.
    pub fn since_earlier_leaders(self) -> Option<Duration> {
        self.consensus.wall_clock().since_earlier_leaders()
    }

    /// Whether messages of any length pass between this member and `member`, in both directions.
    pub fn is_linked_with(self, member: MemberId) -> bool {
        self.topology().link(self.consensus.identity.member_id, member) <= LinkState::EstablishedOnly
    }

    /// Whether another member leads, and short requests reach it. Even an isolated member can then pass renewals on.
    pub fn can_call_leader(self) -> bool {
        let link = self
            .consensus
            .leader()
            .and_then(|id| self.consensus.health.with_link(id, |link| link.state()));
        link.is_some_and(|state| state != LinkState::Down)
    }

    /// Returns the shortest time within which requests of a majority of the voters have arrived at this member. Absent
    /// while this member is isolated.
    pub fn reached_by_majority_within(self) -> Option<Duration> {
        let within = self
            .consensus
            .health
            .called_by_majority_within(&self.consensus.voter_sets());
        within.filter(|_| !self.is_isolated())
    }

    /// Whether requests of a majority of the voters keep arriving at this member. Each voter sends its next request
    /// after a round trip at the latest, and a round trip is shorter than the minimum election timeout.
    pub fn is_reached_by_majority(self) -> bool {
        let limit = self
            .consensus
            .timing
            .election_min
            .max(2 * self.consensus.timing.link_interval())
            + TICK;
        self.reached_by_majority_within().is_some_and(|time| time < limit)
    }

    /// Whether a sick leader has handed over so recently that clients may still be waiting for it.
    pub fn follows_hand_over(self) -> bool {
        let last = self.consensus.health.hand_over();
        last.is_some_and(|(last, at)| last.count > 0 && at.elapsed() < CLIENTS_MOVE_WITHIN)
    }

    pub(super) fn topology(self) -> Topology {
        self.consensus.health.topology(self.consensus.voter_sets())
    }

    /// Updates the report and the conclusions of this member. Never returns.
    pub(super) async fn monitor(self) {
        let mut disk = DiskMonitor::default();
        let mut commit = Stopwatch::default();
        let mut campaigns = Campaigns::new();
        let own = self.consensus.identity.member_id;
        let health = &self.consensus.health;
        loop {
            let leader = self.active_leader();
            let due_at = health.tick(Report {
                leader,
                commit_wait: commit.tick(self.first_uncommitted()),
                ..disk.tick(&self.consensus.log, leader.is_some())
            });
            self.observe_replication();
            self.consensus.wall_clock().update();
            let topology = self.topology();
            health.isolated.set(topology.is_isolated(own, self.consensus.leader()));
            health.lossy.set(topology.fitness(own).quorum_link == LinkState::Lossy);
            health.read_only.set(topology.is_read_only());
            health.quiet.set(topology.is_quiet() && health.have_tests_passed());
            campaigns.tick(self.consensus, &topology);
            self.step_down_if_replaced(&topology);
            sleep_until(due_at).await;
        }
    }

    /// Logs one line when a problem begins, and one when it has ended. Never returns.
    pub(super) async fn log_problems(self) {
        let mut logged: BTreeMap<(ProblemKind, Option<MemberId>), (String, Instant)> = BTreeMap::new();
        let mut previous = Vec::new();
        loop {
            sleep(LOG_INTERVAL).await;
            let mut problems = self.problems();
            // Elections have their own lines.
            problems.retain(|problem| problem.kind != ProblemKind::NoLeader);
            for problem in &problems {
                let key = (problem.kind, problem.member);
                if let Some((_, seen_at)) = logged.get_mut(&key) {
                    *seen_at = Instant::now();
                } else if previous.contains(&key) {
                    tracing::warn!("{}: {}", problem.message, problem.advice);
                    logged.insert(key, (problem.message.clone(), Instant::now()));
                }
            }
            logged.retain(|_, (problem, seen_at)| {
                let lasts = seen_at.elapsed() < ENDED_AFTER;
                if !lasts {
                    tracing::info!(problem = problem.as_str(), "a problem has ended");
                }
                lasts
            });
            previous = problems.iter().map(|problem| (problem.kind, problem.member)).collect();
        }
    }

    /// The leader from which this member receives heartbeats, or this member while a quorum responds to it.
    pub(super) fn active_leader(self) -> Option<LeaderId> {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        let silence = if metrics.state == ServerState::Leader {
            quorum_silence(&metrics)?
        } else {
            self.consensus.leader_contact.last_message_at()?.elapsed()
        };
        (metrics.vote.committed && silence < self.consensus.timing.election_max).then_some(metrics.vote.leader_id)
    }

    /// The index of the first entry that waits for its commit, if this member leads.
    fn first_uncommitted(self) -> Option<u64> {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        let next = metrics.local_committed.map_or(0, |last| last.index + 1);
        (metrics.state == ServerState::Leader && metrics.last_log_index >= Some(next)).then_some(next)
    }

    fn observe_replication(self) {
        let (replication, committed) = {
            let metrics = self.consensus.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.replication.clone(), metrics.local_committed)
        };
        self.consensus.health.note_lacking(|peer| {
            let matched = *replication.as_ref()?.get(&peer.get())?;
            (matched < committed).then(|| matched.map_or(0, |last| last.index + 1))
        });
    }

    /// A leader that accepts no connections learns of its successor only from reports. Raft then gets the first
    /// heartbeat of that successor, which has no content besides the vote.
    fn step_down_if_replaced(self, topology: &Topology) {
        let own = self.consensus.identity.member_id.get();
        let Some(newest) = topology.leader().filter(|newest| newest.node_id != own) else {
            return;
        };
        if self
            .consensus
            .newest_vote()
            .is_some_and(|vote| vote.leader_id.node_id == own && vote.leader_id < newest)
        {
            self.consensus.deliver(AppendEntriesRequest {
                vote: Vote::new_committed(newest.term, newest.node_id),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            });
        }
    }
}

// === impl Stopwatch ===

impl Stopwatch {
    /// Returns for how long `value` has been the same; zero without a value.
    fn tick(&mut self, value: Option<u64>) -> Duration {
        match self.first.filter(|(known, _)| Some(*known) == value) {
            None => (self.first, self.time) = (value.map(|value| (value, Instant::now())), Duration::ZERO),
            // If the first tick was late, the next one follows too soon to count.
            Some((_, since)) if since.elapsed() < self.time + TICK * 9 / 10 => {}
            Some(_) => self.time += TICK,
        }
        self.time
    }
}

// === impl DiskMonitor ===

impl DiskMonitor {
    /// Returns the part of a report that concerns the disk. Without a leader, a test would delay the election.
    fn tick(&mut self, log: &Log, has_leader: bool) -> Report {
        let progress = log.progress();
        let idle_for = self.idle.tick((!progress.busy).then_some(progress.finished));
        if progress.last_sync < FAST_SYNC {
            self.test_pause = Duration::ZERO;
        } else if has_leader && idle_for >= DISK_TEST_AFTER.max(self.test_pause) {
            self.test_pause = progress.last_sync * SYNCS_PER_WRITE_MAX;
            log.test_sync();
        }
        Report {
            last_sync: progress.last_sync,
            disk_wait: self.busy.tick(progress.busy.then_some(progress.finished)),
            ..Report::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stopwatch_counts_neither_short_ticks_nor_pauses() {
        let mut stopwatch = Stopwatch::default();
        for (pause, ticks) in [(TICK, 0), (TICK / 5, 0), (TICK, 1), (TICK * 50, 2)] {
            sleep(pause).await;
            assert_eq!(stopwatch.tick(Some(7)), TICK * ticks);
        }
        assert_eq!(stopwatch.tick(Some(8)), Duration::ZERO);
    }
}
