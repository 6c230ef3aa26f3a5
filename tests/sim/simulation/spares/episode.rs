//! An episode: a voter fails, a disturbance meets its replacement, the cluster repairs itself, and all members return.
//!
//! A disturbance waits for its moment, and fails the run if that never comes.

use std::{ops::Range, time::Duration};

use quorate_model::MemberId;
use rand::{RngExt as _, seq::IndexedRandom as _};

use super::{SparesRun, logs::MembershipEntry};
use crate::{operator::OperatorAction, plan::SILENCE_MS};

/// Duration of a sync while the operator acts, so that its request and the replacement overlap.
const SLOW_SYNC: Duration = Duration::from_millis(150);

/// The disturbances of the second episode. Consecutive seeds take them in turn.
const DISTURBANCES: [Disturbance; 10] = [
    Disturbance::LeaderDeathAtFinalEntry,
    Disturbance::VoterReturns,
    Disturbance::SpareFailsBefore,
    Disturbance::SpareFailsInJoint,
    Disturbance::OperatorRemovesVoter,
    Disturbance::OperatorPromotesSpare,
    Disturbance::SplitInJoint,
    Disturbance::OperatorDemotesSpare,
    Disturbance::OperatorRemovesSpare,
    Disturbance::OperatorTransfers,
];

/// How a member fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    PowerLoss,
    Pause,
    /// It reaches only the clients and the other members with this failure.
    Partition,
}

/// An event during a replacement.
#[derive(Debug, Clone, Copy)]
enum Disturbance {
    LeaderDeathInJoint,
    LeaderDeathAtFinalEntry,
    /// The leader and the spare are cut off, and the voter returns on the other side. With three voters, one side has a
    /// majority of the new voters, and the other a majority of the old ones.
    SplitInJoint,
    VoterReturns,
    SpareFailsBefore,
    SpareFailsInJoint,
    OperatorRemovesVoter,
    OperatorRemovesSpare,
    OperatorPromotesSpare,
    OperatorDemotesSpare,
    OperatorTransfers,
}

/// The spare that a joint configuration promotes.
fn promoted(joint: &MembershipEntry) -> u64 {
    let mut added = joint.voters[1].difference(&joint.voters[0]);
    *added.next().expect("the replacement was checked")
}

impl SparesRun<'_> {
    pub(super) fn run_episodes(&mut self) -> Result<(), String> {
        let turn = usize::try_from(self.simulation.plan.seed % DISTURBANCES.len() as u64).expect("a small number");
        for disturbance in [Disturbance::LeaderDeathInJoint, DISTURBANCES[turn]] {
            self.disturb(disturbance)?;
            self.count(&format!("{disturbance:?}"));
            self.step_until("spares replace all failed voters", Self::is_repaired)?;
            let writes = self.simulation.invariants.checked_writes();
            self.step_until("a write succeeds after the repair", |run| {
                run.simulation.invariants.checked_writes() > writes
            })?;
            self.heal_all();
            self.step_until("the failed members return as spares", Self::is_repaired)?;
        }
        Ok(())
    }

    fn disturb(&mut self, disturbance: Disturbance) -> Result<(), String> {
        if matches!(disturbance, Disturbance::SpareFailsBefore) {
            let spare = self.any_spare();
            self.fail(spare, Failure::PowerLoss);
            self.step_for(SILENCE_MS..SILENCE_MS + 300)?;
            self.step_until("all voters work", Self::is_repaired)?;
        }
        let voter = self.fail_voter();
        match disturbance {
            Disturbance::LeaderDeathInJoint => self.kill_leader_in_joint(voter),
            Disturbance::LeaderDeathAtFinalEntry => {
                let joint = self.wait_for_joint()?;
                self.step_until("the joint configuration ends", |run| {
                    run.newest_log().membership().id > joint.id
                })?;
                let leader = self.leader();
                self.fail(leader, Failure::PowerLoss);
                self.restore_quorum(voter, leader)
            }
            Disturbance::SplitInJoint => {
                let joint = self.wait_for_joint()?;
                self.heal(voter);
                self.fail(joint.id.1, Failure::Partition);
                self.fail(promoted(&joint), Failure::Partition);
                self.step_for(SILENCE_MS..3 * SILENCE_MS)?;
                self.heal_all();
                Ok(())
            }
            Disturbance::VoterReturns => {
                self.approach_replacement()?;
                self.heal(voter);
                self.step_for(500..800)
            }
            Disturbance::SpareFailsBefore => self.wait_for_joint().map(drop),
            Disturbance::SpareFailsInJoint => {
                let joint = self.wait_for_joint()?;
                self.fail(promoted(&joint), Failure::PowerLoss);
                Ok(())
            }
            Disturbance::OperatorRemovesVoter => self.operate(Some(voter), OperatorAction::Remove),
            Disturbance::OperatorRemovesSpare => self.operate(None, OperatorAction::Remove),
            Disturbance::OperatorPromotesSpare => self.operate(None, OperatorAction::Promote),
            Disturbance::OperatorDemotesSpare => self.operate(None, OperatorAction::Demote),
            Disturbance::OperatorTransfers => self.operate(None, |_| OperatorAction::Transfer),
        }
    }

    /// Kills the leader as soon as one disk has the joint configuration, or two.
    fn kill_leader_in_joint(&mut self, voter: u64) -> Result<(), String> {
        let joint = self.wait_for_joint()?;
        let copies = self.simulation.rng.random_range(1..=2_usize);
        self.step_until("the joint configuration is replicated", |run| {
            run.logs.values().filter(|log| log.last() >= joint.id).count() >= copies
        })?;
        let leader = self.leader();
        self.fail(leader, Failure::PowerLoss);
        // Messages of the leader may still arrive.
        self.step_for(50..60)?;
        let is_later = |entry: &MembershipEntry| entry.id > joint.id && entry.id.1 == leader;
        if self.logs.values().flat_map(|log| &log.memberships).any(is_later) {
            return Err(format!("the leader died only after the end of {joint:?}"));
        }
        self.restore_quorum(voter, leader)
    }

    /// Brings one of two failed voters back, unless the cluster has a quorum without both.
    fn restore_quorum(&mut self, voter: u64, leader: u64) -> Result<(), String> {
        if self.simulation.plan.members < 5 {
            self.step_for(0..600)?;
            let returning = if self.simulation.rng.random() { voter } else { leader };
            self.heal(returning);
        }
        Ok(())
    }

    /// Lets the operator change `target`, or else a spare, at the time of the replacement.
    fn operate(&mut self, target: Option<u64>, action: fn(MemberId) -> OperatorAction) -> Result<(), String> {
        let spare = self.approach_replacement()?;
        let target = target.unwrap_or(spare);
        let action = action(target.try_into().expect("the id of a member"));
        self.operator_target = (!matches!(action, OperatorAction::Transfer)).then_some(target);
        let hosts = self.simulation.live_hosts();
        self.simulation.set_sync_times(&hosts, Some(SLOW_SYNC));
        let completion = self.simulation.operator.push(action);
        self.step_until("the operator's change succeeds", |_| completion.is_done())?;
        self.simulation.set_sync_times(&hosts, None);
        if matches!(action, OperatorAction::Remove(_)) {
            self.simulation.retired.insert(self.hosts[&target]);
        }
        self.step_until("the repair follows the operator's change", Self::is_repaired)?;
        let is_revoked = matches!(action, OperatorAction::Remove(_) | OperatorAction::Demote(_));
        if is_revoked && (self.voters().contains(&target) || self.newest_log().membership().spares.contains(&target)) {
            return Err(format!("a replacement has reverted {action:?}"));
        }
        Ok(())
    }

    /// Waits until a disk has the next joint configuration that replaces a failed voter.
    fn wait_for_joint(&mut self) -> Result<MembershipEntry, String> {
        loop {
            let begun = self.replacements.len();
            self.step_until("a replacement begins", |run| run.replacements.len() > begun)?;
            let joint = &self.replacements[begun];
            let mut demoted = joint.voters[0].difference(&joint.voters[1]);
            if demoted.any(|id| self.failed.contains_key(id)) {
                return Ok(joint.clone());
            }
        }
    }

    /// Waits until a replacement begins, or until shortly before it can. Returns the spare that it may promote.
    fn approach_replacement(&mut self) -> Result<u64, String> {
        if self.simulation.rng.random() {
            return self.wait_for_joint().map(|joint| promoted(&joint));
        }
        let spare = self.any_spare();
        self.step_for(2 * SILENCE_MS - 400..2 * SILENCE_MS)?;
        Ok(spare)
    }

    fn step_for(&mut self, millis: Range<u64>) -> Result<(), String> {
        let until = self.now() + Duration::from_millis(self.simulation.rng.random_range(millis));
        self.step_until("time passes", |run| run.now() >= until)
    }

    fn any_spare(&mut self) -> u64 {
        let spares: Vec<u64> = self.newest_log().membership().spares.iter().copied().collect();
        *spares.choose(&mut self.simulation.rng).expect("there are spares")
    }

    /// Lets a random voter fail, which may be the leader.
    fn fail_voter(&mut self) -> u64 {
        let voters: Vec<u64> = self.voters().iter().copied().collect();
        let voter = *voters.choose(&mut self.simulation.rng).expect("there are voters");
        let failures = [Failure::PowerLoss, Failure::Pause, Failure::Partition];
        let failure = *failures.choose(&mut self.simulation.rng).expect("one of several");
        self.fail(voter, failure);
        voter
    }

    fn fail(&mut self, member: u64, failure: Failure) {
        self.heal(member);
        tracing::info!(at = ?self.now(), member, ?failure, "a member fails");
        self.count(&format!("{failure:?}"));
        self.failed.insert(member, (failure, self.now()));
        self.ever_failed.insert(member);
        // With zones, its return may cause another exchange.
        self.replacements_max += 1 + usize::from(self.has_zones);
        let host = self.hosts[&member];
        match failure {
            Failure::PowerLoss => self.simulation.crash(host, true),
            Failure::Pause => self.simulation.hosts[host].gate.close(),
            Failure::Partition => self.update_links(member),
        }
    }

    fn heal(&mut self, member: u64) {
        let Some((failure, _)) = self.failed.remove(&member) else {
            return;
        };
        tracing::info!(at = ?self.now(), member, "a member returns");
        if self.newest_log().membership().spares.contains(&member) {
            self.count("ReturnAsSpare");
        }
        let host = self.hosts[&member];
        match failure {
            Failure::PowerLoss => self.simulation.restart(&[host]),
            Failure::Pause => self.simulation.hosts[host].gate.open(),
            Failure::Partition => self.update_links(member),
        }
    }

    fn heal_all(&mut self) {
        while let Some(member) = self.failed.keys().next().copied() {
            self.heal(member);
        }
    }

    /// Connects a member to those on its side of the partition, and to no others.
    fn update_links(&self, member: u64) {
        let is_cut_off = |id: u64| matches!(self.failed.get(&id), Some((Failure::Partition, _)));
        let name = self.simulation.name(self.hosts[&member]);
        for (id, host) in self.hosts.iter().filter(|(id, _)| **id != member) {
            let other = self.simulation.name(*host);
            if is_cut_off(*id) == is_cut_off(member) {
                self.simulation.sim.repair(name.as_str(), other.as_str());
            } else {
                self.simulation.sim.partition(name.as_str(), other.as_str());
            }
        }
    }

    fn count(&mut self, fault: &str) {
        *self.fired.entry(format!("spares/{fault}")).or_default() += 1;
    }
}
