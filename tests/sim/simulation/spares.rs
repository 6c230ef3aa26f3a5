//! The scenario with spares: voters fail, and further faults disturb their replacement ([`episode`]).
//!
//! In addition to the checks of the history and the disks, a run checks that there are never two quorums, and that no
//! replacement costs a healthy voter. Both checks read the [`logs`] of all members.

mod episode;
mod logs;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::{FutureExt as _, join_all};
use quorate_tests::checker::{safe_replacement, single_quorum};
use rand::RngExt as _;

use super::{PHASE_TIMEOUT, Simulation};
use crate::{node::Start, plan::SILENCE_MS, seed_result::SeedResult};
use episode::Failure;
use logs::{DurableLog, EntryId, MembershipEntry};

/// Time after which a leader has to know of a failure, with a margin for a slow clock and a sync.
const DETECTION_TIME: Duration = Duration::from_millis(SILENCE_MS + 300);

const ZONES: [&str; 3] = ["a", "b", "c"];

/// A run of the scenario. All numbers of members are ids.
struct SparesRun<'a> {
    simulation: Simulation<'a>,
    /// The host of each member.
    hosts: BTreeMap<u64, usize>,
    logs: BTreeMap<u64, DurableLog>,
    /// The members that do not work, with the time of their failure.
    failed: BTreeMap<u64, (Failure, Duration)>,
    /// Includes the members that have returned, which a leader may still count as silent.
    ever_failed: BTreeSet<u64>,
    /// The memberships that were checked already.
    checked: BTreeSet<EntryId>,
    /// The joint configurations of all replacements, including those that a later leader has discarded.
    replacements: Vec<MembershipEntry>,
    /// Replacements that the failures so far justify.
    replacements_max: usize,
    has_zones: bool,
    /// The member whose role the operator changes.
    operator_target: Option<u64>,
    fired: BTreeMap<String, u64>,
    quorum_checks: u64,
}

/// Runs the scenario to its end.
pub(super) fn run(mut simulation: Simulation<'_>) -> SeedResult {
    let mut run = SparesRun {
        has_zones: simulation.rng.random(),
        simulation,
        hosts: BTreeMap::new(),
        logs: BTreeMap::new(),
        failed: BTreeMap::new(),
        ever_failed: BTreeSet::new(),
        checked: BTreeSet::new(),
        replacements: Vec::new(),
        replacements_max: 0,
        operator_target: None,
        fired: BTreeMap::new(),
        quorum_checks: 0,
    };
    let outcome = run.run_phases();
    run.evaluate(outcome)
}

// === impl SparesRun ===

impl SparesRun<'_> {
    fn run_phases(&mut self) -> Result<(), String> {
        self.start_members()?;
        self.start_clients();
        self.run_episodes()?;
        self.simulation.stop_load.store(true, Ordering::Relaxed);
        self.step_until("the clients stop", |run| {
            run.simulation.running_clients.load(Ordering::Relaxed) == 0
        })?;
        // The operator may have changed the number.
        self.simulation.plan.members = self.voters().len();
        self.step_until("the cluster recovers", |run| run.simulation.has_converged())?;
        self.simulation.read_all()?;
        self.check_logs()?;
        if self.completed_replacements() == 0 {
            return Err("no replacement was completed".to_owned());
        }
        Ok(())
    }

    fn start_members(&mut self) -> Result<(), String> {
        let simulation = &mut self.simulation;
        if self.has_zones {
            for (host, zone) in simulation.hosts.iter().zip(ZONES.into_iter().cycle()) {
                host.set_zone(zone);
            }
        }
        simulation.bootstrap()?;
        for host in &simulation.hosts[simulation.plan.members..] {
            host.start(Start::Spare(Arc::clone(&simulation.hosts[0].name)));
        }
        simulation.step_until(PHASE_TIMEOUT, "the spares join", |simulation| {
            let mut statuses = (0..simulation.hosts.len()).map(|host| simulation.statuses.latest(host, Duration::ZERO));
            statuses.all(|status| status.is_some_and(|status| status.value.ready))
                && simulation.hosts.iter().all(|it| it.disk.durable_indexes().is_some())
        })?;
        for (index, host) in simulation.hosts.iter().enumerate() {
            let id = host.member().expect("a ready node is a member").get();
            let log = DurableLog::new(host.disk.clone());
            self.checked.extend(log.memberships.iter().map(|entry| entry.id));
            self.hosts.insert(id, index);
            self.logs.insert(id, log);
        }
        self.step_until("all members have their roles", Self::is_repaired)
    }

    /// Starts the clients on a single host, which reaches both sides of each partition.
    fn start_clients(&mut self) {
        let simulation = &mut self.simulation;
        let (interval, stop) = (simulation.plan.client_interval, &simulation.stop_load);
        let workers = (1..=simulation.plan.clients).map(|number| simulation.worker(number, interval, Arc::clone(stop)));
        let working = join_all(workers);
        simulation.sim.client("clients", working.map(|_| Ok(())));
    }

    fn now(&self) -> Duration {
        self.simulation.sim.elapsed()
    }

    fn newest_log(&self) -> &DurableLog {
        let newest = self.logs.values().max_by_key(|log| log.last());
        newest.expect("the cluster has members")
    }

    fn leader(&self) -> u64 {
        self.newest_log().last().1
    }

    fn voters(&self) -> &BTreeSet<u64> {
        &self.newest_log().membership().voters[0]
    }

    /// Whether all voters work, the other members are spares, and all working members have stored that.
    fn is_repaired(&self) -> bool {
        let membership = self.newest_log().membership();
        let [voters] = &membership.voters[..] else {
            return false;
        };
        self.logs.iter().all(|(id, log)| {
            let is_current = log.membership().id == membership.id;
            let has_failed = self.failed.contains_key(id);
            if voters.contains(id) {
                is_current && !has_failed
            } else {
                self.operator_target == Some(*id) || (membership.spares.contains(id) && (is_current || has_failed))
            }
        })
    }

    /// Number of replacements whose joint configuration and a later membership are in all logs of the voters.
    fn completed_replacements(&self) -> usize {
        let is_completed = |joint: &&MembershipEntry| {
            let mut logs = self.voters().iter().map(|id| &self.logs[id].memberships);
            logs.all(|entries| entries.iter().rev().skip(1).any(|entry| entry.id == joint.id))
        };
        self.replacements.iter().filter(is_completed).count()
    }

    fn step_until(&mut self, condition: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        let last = self.now() + PHASE_TIMEOUT;
        while !is_done(self) {
            if self.now() > last {
                return Err(format!(
                    "timed out: {condition}; faults {:?}; failed {:?}; {:?}; {}",
                    self.fired,
                    self.failed,
                    self.newest_log().membership(),
                    self.simulation.describe()
                ));
            }
            self.simulation.step()?;
            if self.logs.values().any(DurableLog::is_outdated) {
                self.check_logs()?;
            }
        }
        Ok(())
    }

    fn check_logs(&mut self) -> Result<(), String> {
        self.logs.values_mut().for_each(DurableLog::refresh);
        let newest = self.newest_log().membership().id;
        // Majorities of the same voters always overlap.
        if self.logs.values().any(|log| log.membership().id != newest) {
            self.quorum_checks += 1;
            single_quorum(&self.logs.iter().map(|(id, log)| (*id, log.end())).collect())?;
        }
        let entries = self.logs.values().flat_map(|log| &log.memberships);
        let unchecked: Vec<_> = entries.filter(|entry| self.checked.insert(entry.id)).cloned().collect();
        for entry in unchecked {
            tracing::info!(at = ?self.now(), ?entry, "a membership is stored");
            self.check_membership(entry)?;
        }
        Ok(())
    }

    /// Checks each change of the voters that the operator has not requested as a replacement.
    fn check_membership(&mut self, entry: MembershipEntry) -> Result<(), String> {
        let [before, after] = &entry.voters[..] else {
            return Ok(());
        };
        if before.symmetric_difference(after).eq(&self.operator_target) {
            return Ok(());
        }
        let failed = self.failed.iter();
        let detected = failed.filter(|(_, (_, since))| *since + DETECTION_TIME <= self.now());
        let detected: BTreeSet<u64> = detected.map(|(id, _)| *id).collect();
        safe_replacement(before, after, &detected)?;
        let demotes_healthy = before.difference(after).all(|id| !self.ever_failed.contains(id));
        if demotes_healthy && !after.is_disjoint(&detected) {
            return Err(format!(
                "{entry:?} demotes a healthy voter, and keeps one of the failed {detected:?}"
            ));
        }
        // The test entry is committed, so no log loses it again. A commit does not need the disk of the leader.
        let is_tested = |id: u64| id != entry.id.1 && (demotes_healthy || !before.contains(&id));
        let lacks_test = |id: u64| entry.test.is_none_or(|test| self.logs[&id].last() < test);
        if let Some(id) = after.iter().find(|id| is_tested(**id) && lacks_test(**id)) {
            return Err(format!("{entry:?} began before member {id} had stored a test entry"));
        }
        self.replacements.push(entry);
        if self.replacements.len() > self.replacements_max {
            return Err(format!("more replacements than failures: {:?}", self.replacements));
        }
        Ok(())
    }

    fn evaluate(self, outcome: Result<(), String>) -> SeedResult {
        let counts = [
            ("spares/replacements begun", self.replacements.len() as u64),
            ("spares/replacements completed", self.completed_replacements() as u64),
            ("spares/states checked for two quorums", self.quorum_checks),
        ];
        let simulation = self.simulation;
        let (compared, mut problems) = simulation.statuses.results();
        problems.extend(outcome.err());
        problems.extend(simulation.invariants.problems());
        problems.extend(simulation.problems);
        let mut result = SeedResult::of(&simulation.plan, &simulation.recorder.record(), problems);
        let counts = counts.map(|(what, count)| (what.to_owned(), count));
        result.counts.extend(counts);
        result.faults = self.fired;
        result.hashes_compared = compared;
        result.acknowledgements_checked = simulation.invariants.checked();
        result.simulated_ms = u64::try_from(simulation.sim.elapsed().as_millis()).unwrap_or(u64::MAX);
        result
    }
}
