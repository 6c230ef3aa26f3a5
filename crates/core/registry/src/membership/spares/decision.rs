//! Decides which voter is exchanged for which spare.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use quorate_consensus::{Exchange, Member, MemberHealth, Problem, ProblemKind, Status, TargetRole};
use quorate_model::{LogIndex, MemberId, Term};
use quorate_state::applied_entry::ExchangeCause;

use crate::membership::rules::{MembershipRules, is_voter};

/// A spare has to run this many times `replace_after` before it gets the vote of a healthy voter.
const SPREAD_PATIENCE: u32 = 2;

/// With fewer voters, no spread survives the loss of a zone.
const SPREAD_VOTERS_MIN: usize = 3;

/// The leader's observations of a member.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Condition {
    pub(super) health: MemberHealth,
    /// For how long it has not responded, and no report has shown that it could work with a majority.
    pub(super) silent_for: Duration,
    /// For how long one process has responded without interruption, in its current role.
    pub(super) running_for: Duration,
    /// For how long it has had a [`fault`].
    pub(super) faulty_for: Duration,
    /// Whether it has recently failed to store entries.
    pub(super) has_stalled: bool,
    /// Whether it has recently lost its vote more than once.
    pub(super) is_unreliable: bool,
}

pub(super) type Conditions = BTreeMap<MemberId, Condition>;

/// The next action of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SpareStep {
    Exchange(Exchange),
    /// An exchange is due, and not possible.
    Blocked(Problem),
}

/// An exchange that waits until members have stored a test entry, which was proposed after the decision. Heartbeats
/// touch no disk, and a member counts as responding for a while after its death.
///
/// It needs no timeout: a member that lacks the committed entry soon counts as stalled, which changes the decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingExchange {
    pub(super) exchange: Exchange,
    pub(super) term: Term,
    /// The index of the test entry.
    pub(super) index: LogIndex,
}

impl PendingExchange {
    /// Whether the spare has the entry. If a healthy voter loses its vote, all other voters need it too.
    pub(super) fn is_confirmed(self, status: &Status) -> bool {
        let Exchange { voter, spare, cause } = self.exchange;
        let is_needed =
            |it: &&Member| it.id == spare || (cause == ExchangeCause::Spread && is_voter(it) && it.id != voter);
        status
            .members
            .iter()
            .filter(is_needed)
            .all(|it| it.matched >= Some(self.index))
    }
}

/// Returns the next action for a membership that is not joint.
pub(super) fn decide(
    rules: &MembershipRules<'_>,
    conditions: &Conditions,
    replace_after: Duration,
) -> Option<SpareStep> {
    let of = |member: &Member| conditions.get(&member.id).copied().unwrap_or_default();
    let spares = || rules.status.members.iter().filter(|it| is_spare(it));
    let voters = || rules.status.members.iter().filter(|it| is_voter(it));
    if spares().next().is_none() || rules.cannot_commit().is_some() {
        return None;
    }
    let is_silent = |it: &&Member| is_lost(of(it).health) && of(it).silent_for >= replace_after;
    // A leader that is short of space hands over first.
    let is_short = |it: &&Member| {
        of(it).health == MemberHealth::FullDisk && of(it).faulty_for >= replace_after && it.id != rules.leader
    };
    let (voter, cause, state) = if let Some(voter) = voters().find(is_silent) {
        (voter, ExchangeCause::Silent, "is silent")
    } else if let Some(voter) = voters().find(is_short) {
        (voter, ExchangeCause::LowDisk, "is short of disk space")
    } else {
        return decide_spread(rules, conditions, replace_after);
    };
    let obstacle = |member: &Member| {
        let is_new = of(member).running_for < replace_after;
        let waiting = is_new.then_some("has not yet responded for replace_after without interruption");
        let reason = fault(rules, member, of(member).health).or(waiting)?;
        Some(format!("member {} {reason}", member.label()))
    };
    let best = spares().filter(|it| obstacle(it).is_none()).min_by_key(|spare| {
        let sizes = zone_sizes(voters().filter(|it| rules.is_responding(it.id)).chain([*spare]));
        let condition = of(spare);
        let has_no_zone = spare.info.zone.is_none();
        let is_lossy = condition.health == MemberHealth::LossyLink;
        (
            condition.has_stalled,
            condition.is_unreliable,
            is_lossy,
            sizes,
            has_no_zone,
        )
    });
    if let Some(spare) = best {
        return Some(exchange_step(voter, spare, cause));
    }
    let reasons = spares().filter_map(obstacle).collect::<Vec<_>>().join("; ");
    let message = format!("member {} {state}, and no spare is ready: {reasons}", voter.label());
    let advice = "repair the voter or a spare, or start another spare";
    Some(SpareStep::Blocked(blocked(message, advice)))
}

/// Decides whether a healthy voter loses its vote to a spare in another zone.
fn decide_spread(rules: &MembershipRules<'_>, conditions: &Conditions, replace_after: Duration) -> Option<SpareStep> {
    let of = |member: &Member| conditions.get(&member.id).copied().unwrap_or_default();
    let (voters, mut spares): (Vec<&Member>, Vec<&Member>) = rules.status.members.iter().partition(|it| is_voter(it));
    let largest = *zone_sizes(voters.iter().copied()).first()?;
    let lacks_zone = voters.iter().any(|it| it.info.zone.is_none());
    if lacks_zone || voters.len() < SPREAD_VOTERS_MIN || 2 * largest < voters.len() {
        return None;
    }
    let zone_size = |member: &Member| voters.iter().filter(|it| it.info.zone == member.info.zone).count();
    // Each exchange makes the spread more even, so that no later one undoes it.
    spares.retain(|it| is_spare(it) && it.info.zone.is_some() && zone_size(it) + 1 < largest);
    let is_ready = |it: &Member, time: Duration| {
        of(it).health == MemberHealth::Healthy && rules.has_caught_up(it) && of(it).running_for >= time
    };
    let patience = replace_after.saturating_mul(SPREAD_PATIENCE);
    let proven = spares
        .iter()
        .copied()
        .filter(|it| is_ready(it, patience) && !of(it).is_unreliable);
    let best = proven.min_by_key(|it| (of(it).has_stalled, zone_size(it)));
    if let Some(spare) = best.filter(|_| voters.iter().all(|it| is_ready(it, replace_after))) {
        let crowded = voters
            .iter()
            .copied()
            .filter(|it| it.id != rules.leader && zone_size(it) == largest);
        // The newest voter is usually the former spare.
        let voter = crowded.min_by_key(|it| (of(it).running_for, Reverse(it.id)))?;
        return Some(exchange_step(voter, spare, ExchangeCause::Spread));
    }
    let obstacle = |it: &&Member| spread_obstacle(rules, it, of(it));
    let problem = if best.is_some() {
        voters.iter().find_map(obstacle)
    } else {
        // A spare without an obstacle only has to run for longer.
        spares.iter().map(obstacle).collect::<Option<Vec<_>>>()?.pop()
    };
    problem.map(SpareStep::Blocked)
}

/// The problem with which `member` prevents a better spread.
fn spread_obstacle(rules: &MembershipRules<'_>, member: &Member, condition: Condition) -> Option<Problem> {
    let (reason, advice) = if let Some(reason) = lasting_fault(rules, member, condition) {
        (reason, "repair that member")
    } else if condition.health == MemberHealth::LossyLink {
        ("has a lossy link to a voter", "repair that link")
    } else if condition.is_unreliable && is_spare(member) {
        (
            "has lost its vote twice within 24 hours",
            "wait, or if it is repaired, `member promote` it and `member demote --spare` a voter of the largest zone",
        )
    } else {
        return None;
    };
    let message = format!(
        "the voters stay unevenly spread over the zones: member {} {reason}",
        member.label()
    );
    Some(blocked(message, advice))
}

/// Returns a problem for each spare that could not replace a voter, unless it only has to run for longer.
pub(super) fn unusable_spares(rules: &MembershipRules<'_>, conditions: &Conditions) -> Vec<Problem> {
    let spares = rules.status.members.iter().filter(|it| is_spare(it));
    let problems = spares.filter_map(|spare| {
        let reason = lasting_fault(rules, spare, *conditions.get(&spare.id)?)?;
        Some(Problem {
            kind: ProblemKind::SpareNotReady,
            member: Some(spare.id),
            message: format!("the spare {} cannot take a vote: it {reason}", spare.label()),
            advice: "repair it, or start another spare".to_owned(),
        })
    });
    problems.collect()
}

pub(super) fn blocked(message: String, advice: &str) -> Problem {
    Problem {
        kind: ProblemKind::ExchangeBlocked,
        member: None,
        message,
        advice: advice.to_owned(),
    }
}

fn exchange_step(voter: &Member, spare: &Member, cause: ExchangeCause) -> SpareStep {
    let voter = voter.id;
    let spare = spare.id;
    SpareStep::Exchange(Exchange { voter, spare, cause })
}

fn is_spare(member: &Member) -> bool {
    !is_voter(member) && member.info.target_role == TargetRole::Spare
}

/// Whether the reports show that the silence of a member is not the fault of the leader.
pub(super) fn is_lost(health: MemberHealth) -> bool {
    matches!(health, MemberHealth::Down | MemberHealth::HangingDisk)
}

/// The reason why a quorum should not depend on `member`. It has no numbers, so that it is logged once.
pub(super) fn fault(rules: &MembershipRules<'_>, member: &Member, health: MemberHealth) -> Option<&'static str> {
    if health != MemberHealth::HangingDisk && !rules.is_responding(member.id) {
        return Some("does not respond");
    }
    match health {
        MemberHealth::HangingDisk => Some("has a disk that hangs"),
        MemberHealth::FaultyLink | MemberHealth::Down | MemberHealth::Unknown => Some("has a faulty link"),
        MemberHealth::SlowDisk => Some("has a slow disk"),
        MemberHealth::FullDisk => Some("is short of disk space"),
        MemberHealth::Stalled => Some("stores no entries"),
        MemberHealth::Healthy | MemberHealth::LossyLink => {
            (!rules.has_caught_up(member)).then_some("has not caught up")
        }
    }
}

/// A fault that an election or a burst of writes does not explain.
fn lasting_fault(rules: &MembershipRules<'_>, member: &Member, condition: Condition) -> Option<&'static str> {
    fault(rules, member, condition.health).filter(|_| condition.faulty_for >= rules.silence_max)
}

/// The number of members in each zone, the largest first: a lower list is a better spread. Members without a zone count
/// as one zone.
fn zone_sizes<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<usize> {
    let mut zones = BTreeMap::new();
    for member in members {
        *zones.entry(&member.info.zone).or_insert(0_usize) += 1;
    }
    let mut sizes: Vec<usize> = zones.into_values().collect();
    sizes.sort_unstable_by_key(|size| Reverse(*size));
    sizes
}
