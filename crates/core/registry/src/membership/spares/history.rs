//! Measures for how long each member has been silent or running, and remembers which members have lost their votes.

use std::{collections::BTreeMap, time::Duration};

use quorate_consensus::{MemberHealth, Status, TargetRole};
use quorate_model::{MemberId, RunId, Term};

use super::decision::{Condition, Conditions, fault, is_lost};
use crate::membership::rules::MembershipRules;

/// A longer time between two observations is a pause of this process, and does not count.
const GAP_MAX: Duration = Duration::from_millis(500);

/// A member is unreliable while it has lost its vote twice within this time. An operator can react meanwhile.
pub(super) const LOSSES_KEPT_FOR: Duration = Duration::from_hours(24);

/// Other spares are preferred for this time after a stall: long enough for their confirmation, even with slow disks.
const STALL_KEPT_FOR: Duration = Duration::from_secs(30);

/// The observations of this process, with one record for each member.
#[derive(Debug, Default)]
pub(super) struct History {
    records: BTreeMap<MemberId, Record>,
    /// The term and the time of the last observation as the leader.
    observed: Option<(Term, Duration)>,
}

#[derive(Debug, Default)]
struct Record {
    condition: Condition,
    role: Option<TargetRole>,
    run_id: Option<RunId>,
    stalled_at: Option<Duration>,
    /// The last two times at which it became a spare, the newest first.
    losses: [Option<Duration>; 2],
}

impl History {
    /// Records the members and their target roles.
    pub(super) fn note_roles(&mut self, status: &Status, now: Duration) {
        self.records
            .retain(|id, _| status.members.iter().any(|it| it.id == *id));
        for member in &status.members {
            let record = self.records.entry(member.id).or_default();
            let role = member.info.target_role;
            let previous = record.role.replace(role);
            if previous != Some(role) {
                record.condition = Condition::default();
            }
            if previous == Some(TargetRole::Voter) && role == TargetRole::Spare {
                record.losses = [Some(now), record.losses[0]];
            }
            record.condition.is_unreliable = record.losses[1].is_some_and(|at| now < at + LOSSES_KEPT_FOR);
        }
    }

    /// Records the process of a member. A restart may be too short to show as silence.
    pub(super) fn note_process(&mut self, id: MemberId, run_id: Option<RunId>) {
        if let Some(record) = self.records.get_mut(&id).filter(|it| it.run_id != run_id) {
            record.run_id = run_id;
            record.condition.running_for = Duration::ZERO;
        }
    }

    /// Makes all times begin again at the next observation.
    pub(super) fn reset_times(&mut self) {
        self.observed = None;
    }

    /// Adds the time since the last observation of this leader.
    pub(super) fn observe(
        &mut self,
        rules: &MembershipRules<'_>,
        health: &BTreeMap<MemberId, MemberHealth>,
        now: Duration,
    ) {
        let term = rules.status.term;
        let last = self.observed.replace((term, now)).filter(|(last, _)| *last == term);
        // Without a quorum, the fault may be that of the leader.
        let gap_max = rules.cannot_commit().map_or(GAP_MAX, |_| Duration::ZERO);
        let extend = |time: Duration, lasts: bool| match last {
            Some((_, at)) if lasts => time + now.saturating_sub(at).min(gap_max),
            Some(_) | None => Duration::ZERO,
        };
        for (id, record) in &mut self.records {
            let condition = &mut record.condition;
            condition.health = health.get(id).copied().unwrap_or_default();
            if matches!(condition.health, MemberHealth::Stalled | MemberHealth::HangingDisk) {
                record.stalled_at = Some(now);
            }
            condition.has_stalled = record.stalled_at.is_some_and(|at| now < at + STALL_KEPT_FOR);
            let is_faulty = rules
                .find(*id)
                .and_then(|it| fault(rules, it, condition.health))
                .is_some();
            condition.faulty_for = extend(condition.faulty_for, is_faulty);
            let may_be_lost = is_lost(condition.health) || condition.health == MemberHealth::Unknown;
            let responds = rules.is_responding(*id);
            condition.silent_for = extend(condition.silent_for, !responds && may_be_lost);
            condition.running_for = extend(condition.running_for, responds && !rules.unlinked.contains(id));
        }
    }

    pub(super) fn conditions(&self) -> Conditions {
        self.records.iter().map(|(id, it)| (*id, it.condition)).collect()
    }
}
