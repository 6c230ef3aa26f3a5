//! Begins faults.

use std::{io, ops::Range, sync::Arc, time::Duration};

use quorate_storage::{FailPoint, Slot};
use rand::{RngExt as _, seq::IndexedRandom as _};

use super::Simulation;
use crate::{
    fault::{ActiveFault, FaultEnd, FaultKind},
    node::Start,
    operator::OperatorAction,
};

/// One in this many faults may leave no quorum.
const NO_QUORUM_ONE_IN: u32 = 4;

/// Time after which a disk fails at any sync, because elections and purges may not occur.
const FAIL_ANY_SYNC_AFTER: Duration = Duration::from_secs(3);

/// How long a host may be disconnected before it is killed instead.
const DISCONNECTED_MAX: Duration = Duration::from_secs(8);

/// Longest time in which the majority may fail to elect another leader: longer than the liveness check allows.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Simulation<'_> {
    /// Begins a fault; none if it cannot begin now.
    pub(super) fn inject(&mut self, kind: FaultKind) -> Option<ActiveFault> {
        match kind {
            FaultKind::Kill | FaultKind::PowerLoss => self.kill(kind),
            FaultKind::PowerLossOfAll => self.kill_all(),
            FaultKind::TornWrite | FaultKind::FailingDisk => self.fail_disk(kind),
            FaultKind::SlowDisk => self.slow_disk(),
            FaultKind::FullDisk => self.fill_disk(),
            FaultKind::Pause => self.pause(),
            FaultKind::PauseOfMost => self.pause_most(),
            FaultKind::Suspension => self.suspend(),
            FaultKind::Isolation | FaultKind::InboundPartition | FaultKind::OutboundPartition => self.cut_off(kind),
            FaultKind::HeldLinks => self.hold_links(),
            FaultKind::BrokenLink => self.break_link(),
            FaultKind::MinorityLeader => self.isolate_leader(),
            FaultKind::CutOffClient => self.cut_off_client(),
            FaultKind::SlowLinks => self.slow_links(),
            FaultKind::LateRequests | FaultKind::RepeatedRequests => self.interfere(kind),
            FaultKind::MissedRenewals => self.miss_renewals(),
            FaultKind::Transfer => Some(self.queue_action(kind, Vec::new(), OperatorAction::Transfer)),
            FaultKind::Stop => self.stop_node(),
            FaultKind::Replacement => self.replace(),
            FaultKind::Learner => self.add_learner(),
            FaultKind::Demotion => self.demote(),
            FaultKind::FarBehind => self.disconnect_until_purged(),
            FaultKind::ZoneLoss => self.pause_zone(),
        }
    }

    fn active(&mut self, kind: FaultKind, hosts: Vec<usize>, millis: Range<u64>, end: FaultEnd) -> ActiveFault {
        let time = Duration::from_millis(self.rng.random_range(millis));
        ActiveFault {
            kind,
            hosts,
            until: Some(self.sim.elapsed() + time),
            end,
        }
    }

    /// Selects a host without a fault, half of the time the leader; none if no quorum would remain. Faults that end
    /// after a fixed time may occasionally leave no quorum.
    fn victim(&mut self, kind: FaultKind) -> Option<usize> {
        let unaffected = self.unaffected();
        let affected = self.live_hosts().len() - unaffected.len();
        let tolerated = (self.plan.members - 1) / 2;
        let may_lose_quorum = !kind.is_open_ended() && self.rng.random_range(0..NO_QUORUM_ONE_IN) == 0;
        if affected >= tolerated && !may_lose_quorum {
            return None;
        }
        let leader = self.statuses.leader().filter(|host| unaffected.contains(host));
        if let Some(leader) = leader
            && self.rng.random()
        {
            return Some(leader);
        }
        unaffected.choose(&mut self.rng).copied()
    }

    /// Members without a fault.
    fn unaffected(&self) -> Vec<usize> {
        let affected = |host: &usize| self.active.iter().any(|active| active.hosts.contains(host));
        let live_hosts = self.live_hosts().into_iter();
        live_hosts
            .filter(|host| !affected(host) && self.hosts[*host].member().is_some() && self.hosts[*host].is_up())
            .collect()
    }

    pub(super) fn name(&self, host: usize) -> String {
        self.hosts[host].name.to_string()
    }

    fn kill(&mut self, kind: FaultKind) -> Option<ActiveFault> {
        let host = self.victim(kind)?;
        self.crash(host, kind == FaultKind::PowerLoss);
        self.count(kind);
        Some(self.active(kind, vec![host], 50..1_500, FaultEnd::Start))
    }

    fn kill_all(&mut self) -> Option<ActiveFault> {
        let hosts = self.unaffected();
        if hosts.len() < self.live_hosts().len() {
            return None;
        }
        for host in &hosts {
            self.crash(*host, true);
        }
        self.count(FaultKind::PowerLossOfAll);
        Some(self.active(FaultKind::PowerLossOfAll, hosts, 20..400, FaultEnd::Start))
    }

    /// Kills the processes on a host.
    pub(super) fn crash(&mut self, host: usize, loses_power: bool) {
        let name = self.name(host);
        self.sim.crash(name);
        let host = &self.hosts[host];
        host.gate.open();
        host.record_crash();
        if loses_power {
            host.disk.power_loss();
        }
    }

    fn fail_disk(&mut self, kind: FaultKind) -> Option<ActiveFault> {
        let host = self.victim(kind)?;
        let points = [
            FailPoint::Put,
            FailPoint::Remove,
            FailPoint::Save(Slot::Vote),
            FailPoint::Save(Slot::Committed),
            FailPoint::Save(Slot::Purged),
        ];
        let point = *points.choose(&mut self.rng).expect("one of several");
        let after = self.rng.random_range(0..=1);
        if point == FailPoint::Save(Slot::Vote) {
            // The result is not needed: every candidate saves a vote.
            drop(self.operator.push(OperatorAction::Transfer));
        }
        self.hosts[host]
            .disk
            .fail_sync_after(point, after, io::ErrorKind::Other);
        Some(ActiveFault {
            kind,
            hosts: vec![host],
            until: None,
            end: FaultEnd::Failed {
                torn: kind == FaultKind::TornWrite,
                deadline: self.sim.elapsed() + FAIL_ANY_SYNC_AFTER,
            },
        })
    }

    fn slow_disk(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::SlowDisk)?;
        let time = Duration::from_millis(self.rng.random_range(100..1_500));
        self.hosts[host].disk.set_sync_time(time);
        self.count(FaultKind::SlowDisk);
        Some(self.active(FaultKind::SlowDisk, vec![host], 500..4_000, FaultEnd::FastDisk))
    }

    fn fill_disk(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::FullDisk)?;
        self.past.shortened.push(host);
        self.hosts[host].disk.set_free_bytes(0);
        self.count(FaultKind::FullDisk);
        // The longer ones outlast the hand-over of a leader.
        Some(self.active(FaultKind::FullDisk, vec![host], 1_000..8_000, FaultEnd::FreeDisk))
    }

    fn pause_zone(&mut self) -> Option<ActiveFault> {
        if self.active.iter().any(|active| active.kind == FaultKind::ZoneLoss) {
            return None;
        }
        self.holders.set_zone_paused(true);
        self.count(FaultKind::ZoneLoss);
        Some(self.active(FaultKind::ZoneLoss, Vec::new(), 2_000..9_000, FaultEnd::ResumeRenewals))
    }

    fn pause(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::Pause)?;
        self.hosts[host].gate.close();
        self.count(FaultKind::Pause);
        Some(self.active(FaultKind::Pause, vec![host], 300..4_000, FaultEnd::Resume))
    }

    fn pause_most(&mut self) -> Option<ActiveFault> {
        let mut hosts = self.unaffected();
        if hosts.len() < self.live_hosts().len() {
            return None;
        }
        let max = self.plan.members / 2 + 1;
        while hosts.len() > max {
            hosts.swap_remove(self.rng.random_range(0..hosts.len()));
        }
        for host in &hosts {
            self.hosts[*host].gate.close();
        }
        self.count(FaultKind::PauseOfMost);
        Some(self.active(FaultKind::PauseOfMost, hosts, 300..2_500, FaultEnd::Resume))
    }

    fn suspend(&mut self) -> Option<ActiveFault> {
        let hosts = self.unaffected();
        if hosts.len() < self.live_hosts().len() {
            return None;
        }
        for host in &hosts {
            self.hosts[*host].gate.close();
        }
        self.holders.set_suspended(true);
        self.count(FaultKind::Suspension);
        let millis = self.lapse_time_ms();
        Some(self.active(FaultKind::Suspension, hosts, millis, FaultEnd::Resume))
    }

    /// A time in which leases without renewals lapse, with a random margin of up to half of it.
    fn lapse_time_ms(&self) -> Range<u64> {
        let ttl_ms = u64::try_from(self.plan.ttl.as_millis()).expect("a few seconds");
        ttl_ms + ttl_ms / 8..ttl_ms + ttl_ms / 2
    }

    /// Names of all other hosts, and half of the time also of the clients.
    fn others(&mut self, host: usize) -> Vec<String> {
        let members = (0..self.hosts.len())
            .filter(|other| *other != host)
            .map(|other| self.name(other));
        let mut others: Vec<_> = members.collect();
        // Without the clients in the list, they can still reach the host.
        if self.rng.random() {
            others.extend((1..=self.plan.clients).map(|client| format!("client-{client}")));
        }
        others
    }

    fn cut_off(&mut self, kind: FaultKind) -> Option<ActiveFault> {
        let host = self.victim(kind)?;
        let (name, others) = (self.name(host), self.others(host));
        for other in &others {
            if kind == FaultKind::InboundPartition {
                self.sim.partition_oneway(other.as_str(), name.as_str());
            } else if kind == FaultKind::OutboundPartition {
                self.sim.partition_oneway(name.as_str(), other.as_str());
            } else {
                self.sim.partition(other.as_str(), name.as_str());
            }
        }
        self.count(kind);
        let links = others.into_iter().map(|other| (other, name.clone())).collect();
        Some(self.active(kind, vec![host], 300..7_000, FaultEnd::Repair(links)))
    }

    fn hold_links(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::HeldLinks)?;
        let (name, others) = (self.name(host), self.others(host));
        for other in &others {
            self.sim.hold(other.as_str(), name.as_str());
        }
        self.count(FaultKind::HeldLinks);
        let links = others.into_iter().map(|other| (other, name.clone())).collect();
        Some(self.active(FaultKind::HeldLinks, vec![host], 300..4_000, FaultEnd::Release(links)))
    }

    fn break_link(&mut self) -> Option<ActiveFault> {
        let mut unaffected = self.unaffected();
        if unaffected.len() < 2 {
            return None;
        }
        let one = unaffected.swap_remove(self.rng.random_range(0..unaffected.len()));
        let other = unaffected.swap_remove(self.rng.random_range(0..unaffected.len()));
        let link = (self.name(one), self.name(other));
        self.sim.partition(link.0.as_str(), link.1.as_str());
        self.count(FaultKind::BrokenLink);
        Some(self.active(
            FaultKind::BrokenLink,
            vec![one, other],
            500..4_000,
            FaultEnd::Repair(vec![link]),
        ))
    }

    /// Leaves the leader connected to one other member, and isolates one more.
    fn isolate_leader(&mut self) -> Option<ActiveFault> {
        let mut others = self.unaffected();
        if others.len() < self.live_hosts().len() {
            return None;
        }
        let leader = self.statuses.leader()?;
        others.retain(|host| *host != leader);
        let _reached = others.swap_remove(self.rng.random_range(0..others.len()));
        let isolated = others.swap_remove(self.rng.random_range(0..others.len()));
        let of_leader = others.iter().map(|host| (leader, *host));
        let of_isolated = (0..self.hosts.len())
            .filter(|host| *host != isolated)
            .map(|host| (isolated, host));
        let links = of_leader
            .chain(of_isolated)
            .map(|(one, other)| (self.name(one), self.name(other)));
        let links: Vec<_> = links.collect();
        for (one, other) in &links {
            self.sim.partition(one.as_str(), other.as_str());
        }
        self.count(FaultKind::MinorityLeader);
        let until = self.sim.elapsed() + ELECTION_TIMEOUT;
        Some(ActiveFault {
            kind: FaultKind::MinorityLeader,
            hosts: vec![leader, isolated],
            until: None,
            end: FaultEnd::NewLeader { links, until },
        })
    }

    fn cut_off_client(&mut self) -> Option<ActiveFault> {
        let client = format!("client-{}", self.rng.random_range(1..=self.plan.clients));
        let mut members = self.unaffected();
        if members.is_empty() {
            return None;
        }
        members.swap_remove(self.rng.random_range(0..members.len()));
        let links: Vec<_> = members.iter().map(|host| (client.clone(), self.name(*host))).collect();
        for (client, host) in &links {
            self.sim.partition(client.as_str(), host.as_str());
        }
        self.count(FaultKind::CutOffClient);
        // No host fails, but other faults must not repair or hold these links.
        Some(self.active(FaultKind::CutOffClient, members, 500..3_000, FaultEnd::Repair(links)))
    }

    fn slow_links(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::SlowLinks)?;
        let (name, others) = (self.name(host), self.others(host));
        let max = Duration::from_millis(self.rng.random_range(50..500));
        for other in &others {
            self.sim
                .set_link_max_message_latency(other.as_str(), name.as_str(), max);
        }
        self.count(FaultKind::SlowLinks);
        let links = others.into_iter().map(|other| (other, name.clone())).collect();
        Some(self.active(
            FaultKind::SlowLinks,
            vec![host],
            500..4_000,
            FaultEnd::RestoreLatency(links),
        ))
    }

    fn interfere(&mut self, kind: FaultKind) -> Option<ActiveFault> {
        if self.relay.is_interfering() {
            return None;
        }
        if kind == FaultKind::LateRequests {
            self.relay.delay();
        } else {
            self.relay.duplicate();
        }
        Some(self.active(kind, Vec::new(), 1_000..5_000, FaultEnd::StopRelayFaults))
    }

    /// Withholds renewals from a member until those that it has are older than the TTL.
    fn miss_renewals(&mut self) -> Option<ActiveFault> {
        let leader = self.statuses.leader()?;
        let host = self.victim(FaultKind::MissedRenewals).filter(|host| *host != leader)?;
        if self.relay.blocks_renewals() {
            return None;
        }
        self.relay.block_renewals(Some(Arc::clone(&self.hosts[host].name)));
        let millis = self.lapse_time_ms();
        Some(self.active(
            FaultKind::MissedRenewals,
            vec![host],
            millis,
            FaultEnd::TransferLeadership,
        ))
    }

    fn queue_action(&mut self, kind: FaultKind, hosts: Vec<usize>, action: OperatorAction) -> ActiveFault {
        let completion = self.operator.push(action);
        ActiveFault {
            kind,
            hosts,
            until: None,
            end: FaultEnd::Done(completion),
        }
    }

    fn stop_node(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::Stop)?;
        self.hosts[host].terminate();
        Some(ActiveFault {
            kind: FaultKind::Stop,
            hosts: vec![host],
            until: None,
            end: FaultEnd::Stopped,
        })
    }

    /// A host that was not used yet.
    fn spare_host(&self) -> Option<usize> {
        (0..self.hosts.len()).find(|host| !self.hosts[*host].was_started())
    }

    /// Hosts through which a new node joins.
    fn join_hosts(&self) -> Vec<Arc<str>> {
        let live_hosts = self.live_hosts().into_iter();
        live_hosts.map(|host| Arc::clone(&self.hosts[host].name)).collect()
    }

    /// Whether a membership change is in progress. They are done one at a time.
    fn is_changing(&self) -> bool {
        let changes = |kind| matches!(kind, FaultKind::Replacement | FaultKind::Learner | FaultKind::Demotion);
        self.active.iter().any(|active| changes(active.kind))
    }

    fn replace(&mut self) -> Option<ActiveFault> {
        let by = self.spare_host().filter(|_| !self.is_changing())?;
        let old = self.victim(FaultKind::Replacement)?;
        let member = self.hosts[old].member()?;
        self.crash(old, true);
        self.retired.insert(old);
        self.hosts[by].start(Start::Join {
            hosts: self.join_hosts(),
            learner: false,
            replace: Some(member),
        });
        Some(ActiveFault {
            kind: FaultKind::Replacement,
            hosts: vec![by],
            until: None,
            end: FaultEnd::Replaced { by },
        })
    }

    fn add_learner(&mut self) -> Option<ActiveFault> {
        let host = self.spare_host().filter(|_| !self.is_changing())?;
        self.hosts[host].start(Start::Join {
            hosts: self.join_hosts(),
            learner: true,
            replace: None,
        });
        Some(ActiveFault {
            kind: FaultKind::Learner,
            hosts: vec![host],
            until: None,
            end: FaultEnd::LearnerJoined { host },
        })
    }

    fn demote(&mut self) -> Option<ActiveFault> {
        if self.is_changing() || self.plan.members < 5 && self.unaffected().len() < self.live_hosts().len() {
            return None;
        }
        let leader = self.statuses.leader();
        let unaffected: Vec<_> = self
            .unaffected()
            .into_iter()
            .filter(|host| Some(*host) != leader)
            .collect();
        let host = *unaffected.choose(&mut self.rng)?;
        let member = self.hosts[host].member()?;
        Some(self.queue_action(
            FaultKind::Demotion,
            vec![host],
            OperatorAction::DemoteAndPromote(member),
        ))
    }

    fn disconnect_until_purged(&mut self) -> Option<ActiveFault> {
        let host = self.victim(FaultKind::FarBehind)?;
        let is_cut_off = self.rng.random_range(0..3) > 0;
        let end = if is_cut_off {
            let links = self.isolate_from_members(host);
            let kill_at = self.sim.elapsed() + DISCONNECTED_MAX;
            FaultEnd::LogPurgedOrTimeout { links, kill_at }
        } else {
            self.crash(host, false);
            FaultEnd::LogPurged
        };
        Some(ActiveFault {
            kind: FaultKind::FarBehind,
            hosts: vec![host],
            until: None,
            end,
        })
    }

    /// Disconnects a host from the other members, but not from clients. Its watchers stay connected, and have to be
    /// reset when the host installs a snapshot.
    fn isolate_from_members(&mut self, host: usize) -> Vec<(String, String)> {
        let name = self.name(host);
        let others: Vec<usize> = (0..self.hosts.len()).filter(|other| *other != host).collect();
        let links: Vec<_> = others
            .into_iter()
            .map(|other| (self.name(other), name.clone()))
            .collect();
        for (other, name) in &links {
            self.sim.partition(other.as_str(), name.as_str());
        }
        self.watchers.control.set_stay_connected(true);
        links
    }
}
