//! Names the members that cause the faults in a topology. All functions are pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::MemberId;

use super::{LinkState, Report, SLOW_SYNC, Topology};
use crate::{
    problem::{Problem, ProblemKind},
    status::{Member, MemberRole},
};

/// A commit that waits for this time is shown as stalled even if slow disks explain it: clients have given up by then.
const COMMIT_WAIT_SHOWN: Duration = Duration::from_secs(10);

/// A follower that acknowledges no entry for this time is shown. A short outage or a restart ends earlier.
const REPLICATION_WAIT_SHOWN: Duration = Duration::from_secs(10);

/// The connections that the first member opens to the second member.
type Direction = (MemberId, MemberId);

/// The knowledge of one member.
#[derive(Debug)]
pub(crate) struct Diagnosis<'a> {
    pub(crate) own: MemberId,
    pub(crate) members: &'a [Member],
    pub(crate) topology: &'a Topology,
    /// For how long followers that lack committed entries have acknowledged none. Only the leader knows these times.
    pub(crate) replication_waits: BTreeMap<MemberId, Duration>,
    /// The ids of the members with a wrong clock, each with the milliseconds by which it is ahead.
    pub(crate) wrong_clocks: Vec<(u64, i128)>,
    /// A member with a younger report is still running, even if links to it are down.
    pub(crate) running_within: Duration,
}

// === impl Diagnosis ===

impl Diagnosis<'_> {
    /// Returns all problems, the most severe first.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let silent: Vec<Problem> = self.ids().filter_map(|id| self.silence(id)).collect();
        let is_silent = |id: &MemberId| silent.iter().any(|problem| problem.member == Some(*id));
        let running: Vec<MemberId> = self.ids().filter(|id| !is_silent(id)).collect();
        let mut problems = silent;
        problems.extend(self.leadership());
        for state in [
            LinkState::Down,
            LinkState::ShortOnly,
            LinkState::EstablishedOnly,
            LinkState::Lossy,
        ] {
            problems.extend(self.link_problems(&running, state));
        }
        for (id, report) in self.topology.reports.iter().filter(|(id, _)| running.contains(id)) {
            problems.extend(self.stall(*id, report));
            problems.extend(self.low_disk(*id, report));
            problems.extend(self.slow_disk(*id, report));
            problems.extend(self.wrong_clock(*id));
        }
        for id in running {
            if problems.iter().all(|problem| problem.member != Some(id)) {
                problems.extend(self.stuck_replication(id));
            }
        }
        problems.sort_by_key(|problem| (problem.kind, problem.member));
        problems
    }

    fn leadership(&self) -> Option<Problem> {
        if self.topology.leader().is_some() {
            return None;
        }
        let (kind, message, advice) = if self.knows_majority() || self.members.is_empty() {
            let advice = "wait for the election; if it takes longer than some seconds, read the logs of the voters";
            (ProblemKind::NoLeader, "the cluster has no leader".to_owned(), advice)
        } else {
            let message = format!("{} reaches no majority of the voters", self.name(self.own));
            let advice = "start the missing voters, or repair the network between the members";
            (ProblemKind::NoQuorum, message, advice)
        };
        Some(problem(kind, None, message, advice))
    }

    /// Whether a majority of the voters is known to be connected.
    fn knows_majority(&self) -> bool {
        let has_contact = |id: MemberId| {
            self.topology
                .reports
                .get(&id)
                .is_some_and(|it| it.age < self.running_within)
        };
        self.topology.fitness(self.own).quorum_link.works()
            || self.topology.rivals(self.own).any(|(id, _)| has_contact(id))
    }

    fn silence(&self, id: MemberId) -> Option<Problem> {
        let report = self.topology.reports.get(&id);
        let callers = self
            .ids()
            .filter(|from| self.topology.outgoing(*from, id) == LinkState::Down);
        let callers: Vec<MemberId> = callers.collect();
        // Of a member with an older version, only the tests of the voters are known.
        let reaches = |from: &MemberId| self.topology.reports.contains_key(from) && !callers.contains(from);
        let is_running = match report {
            Some(report) => report.age < self.running_within,
            None => self.topology.voters.voters().iter().any(reaches),
        };
        if callers.is_empty() || is_running {
            return None;
        }
        let name = self.name(id);
        let callers = self.names(&callers);
        let address = self.address(id);
        let message = format!("{name} does not respond to {callers} at {address}");
        let advice = if self.knows_majority() {
            format!("check that {name} is running and that its host is reachable; replace {name} if it is lost")
        } else {
            format!(
                "check that {name} is running, and the network of {}",
                self.name(self.own)
            )
        };
        Some(problem(ProblemKind::MemberDown, Some(id), message, &advice))
    }

    fn stall(&self, id: MemberId, report: &Report) -> Option<Problem> {
        let is_replaced = self.topology.leader().is_some_and(|newest| newest.node_id != id.get());
        let disks_hang = report.commit_wait >= COMMIT_WAIT_SHOWN;
        (!is_replaced && (disks_hang || self.topology.is_stalled(id))).then(|| {
            let name = self.name(id);
            let seconds = report.commit_wait.as_secs();
            let message = format!("the leader {name} has committed none of its waiting entries for {seconds} s");
            let advice = "repair the links and disks of the voters: a majority has to receive and sync each entry";
            problem(ProblemKind::CommitStalled, Some(id), message, advice)
        })
    }

    fn stuck_replication(&self, id: MemberId) -> Option<Problem> {
        let wait = *self.replication_waits.get(&id)?;
        (wait >= REPLICATION_WAIT_SHOWN && self.topology.link(self.own, id).works()).then(|| {
            let name = self.name(id);
            let seconds = wait.as_secs();
            let message = format!("{name} lacks committed entries, and has acknowledged none for {seconds} s");
            let advice =
                format!("wait if {name} is receiving a snapshot; otherwise read the logs of {name} and of the leader");
            problem(ProblemKind::NotReady, Some(id), message, &advice)
        })
    }

    fn low_disk(&self, id: MemberId, report: &Report) -> Option<Problem> {
        let shortage = report.space.shortage?;
        let name = self.name(id);
        let effect = match self.member(id)?.role {
            MemberRole::Voter => "counts as a failed voter",
            MemberRole::Learner => "gets no vote",
        };
        let message = format!("{name} {shortage}, and {effect}");
        let advice = format!("delete other files on the disk of {name}, or enlarge it: {name} exits when it is full");
        Some(problem(ProblemKind::LowDisk, Some(id), message, &advice))
    }

    fn slow_disk(&self, id: MemberId, report: &Report) -> Option<Problem> {
        let name = self.name(id);
        let message = if let Some(hang) = report.disk_hang() {
            let seconds = hang.as_secs();
            format!("the disk of {name} has completed no sync for {seconds} s")
        } else if report.last_sync >= SLOW_SYNC {
            format!(
                "the disk of {name} needs {:.1} s for a sync",
                report.last_sync.as_secs_f64()
            )
        } else {
            return None;
        };
        let advice = format!("check the disk of {name} for errors, throttling and the load of other programs");
        Some(problem(ProblemKind::SlowDisk, Some(id), message, &advice))
    }

    fn wrong_clock(&self, id: MemberId) -> Option<Problem> {
        let (_, error_ms) = self.wrong_clocks.iter().find(|(member, _)| *member == id.get())?;
        let distance = match (error_ms.abs() + 500) / 1_000 {
            seconds @ ..120 => format!("{seconds} s"),
            seconds @ ..7_200 => format!("{} min", (seconds + 30) / 60),
            seconds @ ..172_800 => format!("{} h", (seconds + 1_800) / 3_600),
            seconds => format!("{} days", (seconds + 43_200) / 86_400),
        };
        let direction = if *error_ms > 0 { "ahead of" } else { "behind" };
        let name = self.name(id);
        let message = format!("the clock of {name} is {distance} {direction} the median of the voters");
        let advice = format!("check the time synchronization of {name}; meanwhile, it uses that median");
        Some(problem(ProblemKind::WrongClock, Some(id), message, &advice))
    }

    /// Explains the links in `state` with few members: the member with the most such links first.
    fn link_problems(&self, running: &[MemberId], state: LinkState) -> Vec<Problem> {
        let all = running.iter().flat_map(|from| running.iter().map(|to| (*from, *to)));
        let is_faulty = |(from, to): &Direction| {
            self.topology.outgoing(*from, *to) == state && self.topology.link(*from, *to) == state
        };
        let mut faulty: BTreeSet<Direction> = all.filter(is_faulty).collect();
        let mut problems = Vec::new();
        loop {
            let suspects = running.iter().map(|id| LinkFault::of(*id, running, &faulty));
            let worst = suspects
                .rev()
                .max_by_key(|fault| (fault.peers.len(), fault.callers.len()));
            let Some(fault) = worst.filter(|fault| !fault.peers.is_empty()) else {
                return problems;
            };
            faulty.retain(|(from, to)| *from != fault.member && *to != fault.member);
            problems.push(self.link_problem(&fault, state));
        }
    }

    fn link_problem(&self, fault: &LinkFault, state: LinkState) -> Problem {
        let name = self.name(fault.member);
        let peers = self.names(&fault.peers);
        // The cause of one faulty link may be at either end.
        let (culprit, links, place) = if fault.peers.len() > 1 {
            (
                Some(fault.member),
                format!("on the links of {name} to {peers}"),
                format!("of {name}"),
            )
        } else {
            let between = format!("between {name} and {peers}");
            (None, between.clone(), between)
        };
        match state {
            LinkState::Down | LinkState::EstablishedOnly if !fault.has_outgoing => {
                let message = format!(
                    "{name} accepts no connections from {peers} at {}",
                    self.address(fault.member)
                );
                let advice = format!("open this port in the firewall, and check `advertise_peer` and TLS of {name}");
                problem(ProblemKind::NoConnections, Some(fault.member), message, &advice)
            }
            LinkState::Down => {
                let message = if fault.callers.is_empty() {
                    format!("{name} cannot open connections to {peers}")
                } else {
                    format!("connections fail {links}")
                };
                let advice = format!("check the firewall rules, the routes and TLS {place}");
                problem(ProblemKind::NoConnections, culprit, message, &advice)
            }
            LinkState::EstablishedOnly => {
                let message = format!("only established connections work {links}");
                let advice = format!("check the firewall rules, the name resolution and the certificates {place}");
                problem(ProblemKind::NoConnections, culprit, message, &advice)
            }
            LinkState::ShortOnly => {
                let advice = format!("check the MTU of the interfaces and tunnels {place}");
                problem(
                    ProblemKind::LargePacketsLost,
                    culprit,
                    format!("large packets are lost {links}"),
                    &advice,
                )
            }
            LinkState::Lossy | LinkState::Unsteady | LinkState::Good => {
                let advice = format!("check the network {place} for errors and congestion");
                problem(
                    ProblemKind::PacketLoss,
                    culprit,
                    format!("packets are lost or delayed {links}"),
                    &advice,
                )
            }
        }
    }

    fn ids(&self) -> impl Iterator<Item = MemberId> {
        self.members.iter().map(|member| member.id)
    }

    fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    fn address(&self, id: MemberId) -> String {
        let address = self.member(id).map(|member| member.info.peer_address.to_string());
        address.unwrap_or_default()
    }

    fn name(&self, id: MemberId) -> String {
        let name = self.member(id).and_then(|member| member.info.name.as_ref());
        // Members on one host have the same name by default.
        let mut others = self.members.iter().filter(|other| other.id != id);
        let name = name.filter(|_| others.all(|other| other.info.name.as_ref() != name));
        name.map_or_else(|| format!("member {id}"), ToString::to_string)
    }

    fn names(&self, ids: &[MemberId]) -> String {
        let mut names: Vec<String> = ids.iter().map(|id| self.name(*id)).collect();
        names.sort();
        let last = names.pop().unwrap_or_default();
        if names.is_empty() {
            last
        } else {
            format!("{} and {last}", names.join(", "))
        }
    }
}

/// The faulty links of one member.
struct LinkFault {
    member: MemberId,
    /// The other ends of the links.
    peers: Vec<MemberId>,
    /// The peers whose connections to the member are faulty.
    callers: Vec<MemberId>,
    /// Whether connections that the member opens are faulty.
    has_outgoing: bool,
}

// === impl LinkFault ===

impl LinkFault {
    fn of(member: MemberId, running: &[MemberId], faulty: &BTreeSet<Direction>) -> Self {
        let calls = |peer: &MemberId| faulty.contains(&(*peer, member));
        let is_called = |peer: &MemberId| faulty.contains(&(member, *peer));
        Self {
            member,
            peers: running
                .iter()
                .copied()
                .filter(|peer| calls(peer) || is_called(peer))
                .collect(),
            callers: running.iter().copied().filter(calls).collect(),
            has_outgoing: running.iter().any(is_called),
        }
    }
}

fn problem(kind: ProblemKind, member: Option<MemberId>, message: String, advice: &str) -> Problem {
    let advice = advice.to_owned();
    Problem {
        kind,
        member,
        message,
        advice,
    }
}
