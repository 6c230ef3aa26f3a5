//! Ends faults, and evaluates the run.

use std::time::Duration;

use quorate_tests::watching::record::Cause;
use rand::RngExt as _;

use super::Simulation;
use crate::{
    fault::{ActiveFault, FaultEnd, FaultKind},
    node::FREE_BYTES,
    operator::OperatorAction,
    seed_result::SeedResult,
    telemetry,
};

/// How long a host without renewals leads: longer than the grace period of a new leader.
const LEADS_WITHOUT_RENEWALS: Duration = Duration::from_secs(2);

impl ActiveFault {
    /// Whether a node on this host may exit because of the fault.
    pub(super) fn explains_exit(&self, host: usize) -> bool {
        let fails = matches!(self.end, FaultEnd::Failed { .. });
        fails && self.hosts.contains(&host)
    }
}

impl Simulation<'_> {
    pub(super) fn count(&mut self, kind: FaultKind) {
        *self.fired.entry(kind).or_default() += 1;
    }

    /// Ends all faults after their time, or when their condition is met.
    pub(super) fn end_faults(&mut self) {
        for active in std::mem::take(&mut self.active) {
            let is_over = match active.until {
                Some(until) => self.sim.elapsed() >= until && self.has_taken_effect(&active),
                None => self.has_finished(&active),
            };
            let next = if is_over { self.end(active) } else { Some(active) };
            self.active.extend(next);
        }
    }

    /// Whether it has had an effect. Requests that may be duplicated can be rare.
    fn has_taken_effect(&self, active: &ActiveFault) -> bool {
        !matches!(active.end, FaultEnd::StopRelayFaults) || self.relay.has_interfered()
    }

    fn has_finished(&mut self, active: &ActiveFault) -> bool {
        let host = active.hosts.first().copied();
        let ended = host.and_then(|host| self.hosts[host].ended());
        match &active.end {
            FaultEnd::Failed { deadline, .. } => {
                if let Some(host) = host.filter(|_| self.sim.elapsed() == *deadline) {
                    self.hosts[host].disk.fail_syncs_after(0, std::io::ErrorKind::Other);
                }
                matches!(ended, Some(Err(_)))
            }
            FaultEnd::Stopped => ended.is_some(),
            FaultEnd::Done(completion) => completion.is_done(),
            FaultEnd::Replaced { by } => self.votes(*by) == Some(true),
            FaultEnd::LearnerJoined { host } => self.votes(*host) == Some(false),
            FaultEnd::LogPurged => host.is_some_and(|host| self.needs_snapshot(host)),
            FaultEnd::LogPurgedOrTimeout { kill_at, .. } => {
                self.sim.elapsed() >= *kill_at || host.is_some_and(|host| self.needs_snapshot(host))
            }
            FaultEnd::NewLeader { until, .. } => {
                let leader = self.statuses.leader();
                self.sim.elapsed() >= *until || leader.is_some_and(|leader| !active.hosts.contains(&leader))
            }
            // These end after a fixed time.
            FaultEnd::Start
            | FaultEnd::FreeDisk
            | FaultEnd::Resume
            | FaultEnd::Repair(_)
            | FaultEnd::Release(_)
            | FaultEnd::RestoreLatency(_)
            | FaultEnd::FastDisk
            | FaultEnd::StopRelayFaults
            | FaultEnd::ResumeRenewals
            | FaultEnd::TransferLeadership
            | FaultEnd::RestoreRenewals => true,
        }
    }

    /// Whether the member on a host has a vote according to the leader; none if it is not a member.
    fn votes(&self, host: usize) -> Option<bool> {
        let id = self.hosts[host].member()?;
        let recently = self.sim.elapsed().saturating_sub(Duration::from_secs(1));
        let leader = self.statuses.leader()?;
        let status = self.statuses.latest(leader, recently)?.value;
        let member = status.members.into_iter().find(|member| member.id == id)?;
        Some(member.voter)
    }

    /// Whether the leader has purged entries that a host needs.
    fn needs_snapshot(&self, host: usize) -> bool {
        let last = |host: usize| self.hosts[host].disk.durable_indexes();
        let Some(leader) = self.statuses.leader().filter(|leader| *leader != host) else {
            return false;
        };
        matches!((last(leader), last(host)), (Some((first, _)), Some((_, end))) if first > end + 1)
    }

    /// Connects a host again. If it could catch up from the log, it is killed first.
    fn reconnect(&mut self, kind: FaultKind, hosts: Vec<usize>, links: &[(String, String)]) -> Option<ActiveFault> {
        for (one, other) in links {
            self.sim.repair(one.as_str(), other.as_str());
        }
        self.watchers.control.set_stay_connected(false);
        if hosts.iter().all(|host| self.needs_snapshot(*host)) {
            self.count(kind);
            return None;
        }
        for host in &hosts {
            self.crash(*host, false);
        }
        self.update_addresses();
        Some(ActiveFault {
            kind,
            hosts,
            until: None,
            end: FaultEnd::LogPurged,
        })
    }

    /// Ends a fault. Returns the fault that continues it, if any.
    fn end(&mut self, active: ActiveFault) -> Option<ActiveFault> {
        let ActiveFault { kind, hosts, end, .. } = active;
        tracing::info!(kind = kind.name(), ?hosts, "a fault ends");
        match end {
            FaultEnd::Start => self.restart(&hosts),
            FaultEnd::Resume => {
                for host in &hosts {
                    self.hosts[*host].gate.open();
                }
                self.holders.set_suspended(false);
            }
            FaultEnd::Repair(links) | FaultEnd::NewLeader { links, .. } => links
                .iter()
                .for_each(|(one, other)| self.sim.repair(one.as_str(), other.as_str())),
            FaultEnd::Release(links) => links
                .iter()
                .for_each(|(one, other)| self.sim.release(one.as_str(), other.as_str())),
            FaultEnd::RestoreLatency(links) => {
                let max = self.plan.latency_max;
                let restore = |(one, other): &(String, String)| {
                    self.sim.set_link_max_message_latency(one.as_str(), other.as_str(), max);
                };
                links.iter().for_each(restore);
            }
            FaultEnd::FastDisk => self.set_sync_times(&hosts, None),
            FaultEnd::FreeDisk => {
                for host in &hosts {
                    self.hosts[*host].disk.set_free_bytes(FREE_BYTES);
                }
            }
            FaultEnd::Failed { torn, .. } => self.repair_disk(kind, &hosts, torn),
            FaultEnd::StopRelayFaults => {
                if self.relay.stop_interfering() > 0 {
                    self.count(kind);
                }
            }
            FaultEnd::ResumeRenewals => self.holders.set_zone_paused(false),
            FaultEnd::TransferLeadership => return Some(self.transfer_without_renewals(kind, hosts)),
            FaultEnd::RestoreRenewals => {
                self.count(kind);
                self.relay.block_renewals(None);
            }
            FaultEnd::Done(_) | FaultEnd::Replaced { .. } => self.count(kind),
            FaultEnd::Stopped | FaultEnd::LogPurged => {
                self.count(kind);
                self.restart(&hosts);
            }
            FaultEnd::LogPurgedOrTimeout { links, .. } => return self.reconnect(kind, hosts, &links),
            FaultEnd::LearnerJoined { host } => return self.remove(kind, host),
        }
        None
    }

    /// Makes a host without renewals the leader. It receives renewals again a little later.
    fn transfer_without_renewals(&mut self, kind: FaultKind, hosts: Vec<usize>) -> ActiveFault {
        for member in hosts.iter().filter_map(|host| self.hosts[*host].member()) {
            // The transfer may fail.
            drop(self.operator.push(OperatorAction::TransferTo(member)));
        }
        ActiveFault {
            kind,
            hosts,
            until: Some(self.sim.elapsed() + LEADS_WITHOUT_RENEWALS),
            end: FaultEnd::RestoreRenewals,
        }
    }

    pub(super) fn restart(&mut self, hosts: &[usize]) {
        for host in hosts {
            let name = self.hosts[*host].name.to_string();
            self.sim.bounce(name);
        }
    }

    /// Discards the unsynced data of disks after a failed sync, and restarts the nodes. With `torn`, a random part of
    /// the data survives.
    fn repair_disk(&mut self, kind: FaultKind, hosts: &[usize], torn: bool) {
        self.count(kind);
        for host in hosts {
            self.crash(*host, false);
            let disk = &self.hosts[*host].disk;
            let unsynced = disk.unsynced_writes();
            let surviving = if torn { self.rng.random_range(0..=unsynced) } else { 0 };
            self.hosts[*host].disk.power_loss_keeping(surviving);
            self.hosts[*host].disk.heal();
        }
        self.restart(hosts);
    }

    /// Removes the learner from the cluster. Its host is not used again.
    fn remove(&mut self, kind: FaultKind, host: usize) -> Option<ActiveFault> {
        let id = self.hosts[host].member()?;
        self.retired.insert(host);
        let completion = self.operator.push(OperatorAction::Remove(id));
        Some(ActiveFault {
            kind,
            hosts: vec![host],
            until: None,
            end: FaultEnd::Done(completion),
        })
    }

    /// Evaluates the run.
    pub(super) fn evaluate(mut self, outcome: Result<(), String>) -> SeedResult {
        self.problems.extend(outcome.err());
        let (compared, problems) = self.statuses.results();
        self.problems.extend(problems);
        self.problems.extend(self.invariants.problems());
        self.problems.extend(self.liveness.problem());
        self.problems.extend(self.conditional.problems());
        let (problems, key_counts) = self.key_clients.results();
        self.problems.extend(problems);
        let (problems, counts) = self.holders.results();
        self.problems.extend(problems);
        let mut result = SeedResult::of(&self.plan, &self.recorder.record(), self.problems);
        if telemetry::snapshots_installed() > 0 {
            self.watchers.recorder.add_cause(Cause::Snapshot);
        }
        result.check_watches(&self.watchers.recorder.record(), &self.recorder.record());
        result.simulated_ms = u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX);
        result.faults = self
            .fired
            .iter()
            .map(|(kind, count)| (kind.name().to_owned(), *count))
            .collect();
        let past = [
            ("past/reads compared", self.past.compared),
            ("past/gaps reported", self.past.gaps),
        ];
        let counts = counts.into_iter().chain(key_counts).chain(past);
        result
            .counts
            .extend(counts.map(|(what, count)| (what.to_owned(), count)));
        let outage = "longest ms without writes while a majority was connected".to_owned();
        result.counts.insert(outage, self.liveness.longest_ms());
        if let Some((fault, recovery)) = self.plan.lasting.zip(self.recovery) {
            let (name, ms) = (
                fault.kind.name(),
                u64::try_from(recovery.as_millis()).unwrap_or(u64::MAX),
            );
            result.faults.insert(format!("lasting/{name}"), 1);
            result
                .counts
                .insert(format!("lasting/{name}: longest ms until recovery"), ms);
        }
        result.hashes_compared = compared;
        result.snapshots_installed = telemetry::snapshots_installed();
        result.acknowledgements_checked = self.invariants.checked();
        result.check_coverage(&self.plan);
        result
    }
}
