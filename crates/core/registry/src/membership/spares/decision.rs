//! Decides which voter is exchanged for which spare.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use quorate_consensus::{Exchange, Member, MemberHealth, Status, TargetRole};
use quorate_model::MemberId;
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
    /// For how long neither a response nor a report of it has arrived.
    pub(super) silent_for: Duration,
    /// For how long one process has responded without interruption, in its current role.
    pub(super) running_for: Duration,
    /// Whether it has recently lost its vote more than once.
    pub(super) is_unreliable: bool,
}

pub(super) type Conditions = BTreeMap<MemberId, Condition>;

/// The next action of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SpareStep {
    Exchange(Exchange),
    /// A replacement is due, and no spare is ready.
    Blocked(String),
}

/// An exchange that waits for a response of its spare: a member counts as responding for a while after its death.
#[derive(Debug, Clone, Copy)]
pub(super) struct PendingExchange {
    exchange: Exchange,
    decided_at: Duration,
}

impl PendingExchange {
    /// Keeps the time of the `previous` decision if that was the same.
    pub(super) fn new(exchange: Exchange, previous: Option<Self>, now: Duration) -> Self {
        let decided_at = previous
            .filter(|it| it.exchange == exchange)
            .map_or(now, |it| it.decided_at);
        Self { exchange, decided_at }
    }

    /// Whether the spare has responded to a message that was sent after the decision.
    pub(super) fn is_confirmed(self, status: &Status, now: Duration) -> bool {
        let spare = status.members.iter().find(|it| it.id == self.exchange.spare);
        spare
            .and_then(|it| it.last_heard)
            .is_some_and(|age| age < now.saturating_sub(self.decided_at))
    }
}

/// Returns the next action for a membership that is not joint.
pub(super) fn decide(
    rules: &MembershipRules<'_>,
    conditions: &Conditions,
    replace_after: Duration,
) -> Option<SpareStep> {
    let of = |member: &Member| conditions.get(&member.id).copied().unwrap_or_default();
    let obstacle = |member: &Member| unready_reason(rules, member, of(member), replace_after);
    let (voters, mut spares): (Vec<&Member>, Vec<&Member>) = rules.status.members.iter().partition(|it| is_voter(it));
    spares.retain(|it| it.info.target_role == TargetRole::Spare);
    if spares.is_empty() || rules.cannot_commit().is_some() {
        return None;
    }
    let ready = spares.iter().copied().filter(|it| obstacle(it).is_none());
    let responding = || voters.iter().copied().filter(|it| rules.is_responding(it.id));
    let step = |voter, spare, cause| Some(SpareStep::Exchange(Exchange { voter, spare, cause }));

    let is_due = |it: &&Member| of(it).health == MemberHealth::Down && of(it).silent_for >= replace_after;
    if let Some(voter) = voters.iter().copied().find(is_due) {
        let best = ready.min_by_key(|spare| {
            let sizes = zone_sizes(responding().chain([*spare]));
            (of(spare).is_unreliable, sizes, spare.info.zone.is_none())
        });
        if let Some(spare) = best {
            return step(voter.id, spare.id, ExchangeCause::Silent);
        }
        let reasons: Vec<String> = spares.iter().filter_map(|it| obstacle(it)).collect();
        let problem = format!(
            "member {} is silent, and no spare is ready: {}",
            voter.label(),
            reasons.join("; ")
        );
        return Some(SpareStep::Blocked(problem));
    }

    let largest = *zone_sizes(voters.iter().copied()).first()?;
    let is_settled = voters.iter().all(|it| it.info.zone.is_some() && obstacle(it).is_none());
    if !is_settled || voters.len() < SPREAD_VOTERS_MIN || 2 * largest < voters.len() {
        return None;
    }
    let zone_size = |member: &Member| voters.iter().filter(|it| it.info.zone == member.info.zone).count();
    let patience = replace_after.saturating_mul(SPREAD_PATIENCE);
    let proven = ready.filter(|it| it.info.zone.is_some() && !of(it).is_unreliable && of(it).running_for >= patience);
    // Each exchange makes the spread more even, so that no later one undoes it.
    let spare = proven
        .filter(|it| zone_size(it) + 1 < largest)
        .min_by_key(|it| zone_size(it))?;
    let crowded = responding().filter(|it| it.id != rules.leader && zone_size(it) == largest);
    // The newest voter is usually the former spare.
    let voter = crowded.min_by_key(|it| (of(it).running_for, Reverse(it.id)))?;
    step(voter.id, spare.id, ExchangeCause::Spread)
}

/// The reason why a quorum should not depend on `member`. It has no numbers, so that it is logged once.
fn unready_reason(
    rules: &MembershipRules<'_>,
    member: &Member,
    condition: Condition,
    replace_after: Duration,
) -> Option<String> {
    let reason = if !rules.is_responding(member.id) {
        "does not respond"
    } else if condition.running_for < replace_after {
        "has not yet responded for replace_after without interruption"
    } else if condition.health != MemberHealth::Healthy {
        "has a faulty link, or a slow or full disk"
    } else if !rules.has_caught_up(member) {
        "has not caught up"
    } else {
        return None;
    };
    Some(format!("member {} {reason}", member.label()))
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
