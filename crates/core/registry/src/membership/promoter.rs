//! Brings members to their target roles: finishes interrupted changes, promotes learners that have caught up, and lets
//! replacements take over. The task runs on every member, and acts on the leader only.

use std::time::Duration;

use quorate_consensus::{MembershipChange, Role, Status, TargetRole, runtime::sleep_to_tick};
use quorate_model::limits;
use quorate_net::Backoff;
use quorate_state::applied_entry::LeaderCause;
use tokio::time::sleep;

use super::{
    Membership,
    rules::{Decision, MembershipRules, is_voter},
};
use crate::{TaskPolicy, Tasks};

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Delays between retries of a failed change. Retries never end, but become rare.
pub(super) const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// The timeout of one change.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The next action of the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PromoterStep {
    /// Apply this change.
    Apply(MembershipChange),
    /// Transfer leadership, because the leader is to be replaced.
    TransferLeadership,
    /// Nothing can be done, for this reason.
    Blocked(String),
}

/// Starts the task.
pub(super) fn start(membership: Membership, tasks: &Tasks) {
    tasks.spawn("promoter", TaskPolicy::Essential, run(membership));
}

async fn run(membership: Membership) {
    let mut backoff = RETRY_BACKOFF;
    let mut last_problem = None;
    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        match run_step(&membership).await {
            Ok(()) => {
                backoff.reset();
                last_problem = None;
            }
            Err(problem) => {
                let delay = backoff.next_delay();
                if is_new_problem(&mut last_problem, &problem) {
                    let retry_ms = delay.as_millis();
                    tracing::warn!(problem, retry_ms, "the membership could not be changed");
                }
                sleep(delay).await;
            }
        }
    }
}

/// Whether `problem` differs from the last logged one. A problem that only an operator can solve is logged once.
pub(super) fn is_new_problem(last_problem: &mut Option<String>, problem: &str) -> bool {
    if last_problem.as_deref() == Some(problem) {
        return false;
    }
    *last_problem = Some(problem.to_owned());
    true
}

/// Takes the next action, if there is one.
async fn run_step(membership: &Membership) -> Result<(), String> {
    let consensus = &membership.consensus;
    if consensus.leader() != Some(membership.own_id()) {
        membership.leader_term.end();
        return Ok(());
    }
    let _guard = membership.change_lock.lock().await;
    let status = consensus.status();
    if status.role != Role::Leader {
        return Ok(());
    }
    membership.leader_term.led_for(status.term, membership.clock.now());
    match next_step(&membership.rules(&status), consensus.membership().is_joint()) {
        None => Ok(()),
        Some(PromoterStep::Apply(change)) => {
            let deadline = membership.deadline(CHANGE_TIMEOUT);
            membership.apply_change_unless_replaced(change, &deadline).await
        }
        Some(PromoterStep::TransferLeadership) => {
            let Some(successor) = consensus.succession().transfer_candidate() else {
                return Err("the leader is to be replaced, and no other voter responds".to_owned());
            };
            consensus
                .succession()
                .hand_over(successor, LeaderCause::Leaving, CHANGE_TIMEOUT)
                .await;
            Ok(())
        }
        Some(PromoterStep::Blocked(reason)) => Err(reason),
    }
}

/// Returns the next action of the leader. A change that is blocked does not block others.
fn next_step(rules: &MembershipRules<'_>, is_joint: bool) -> Option<PromoterStep> {
    if is_joint {
        return Some(PromoterStep::Apply(MembershipChange::Finish));
    }
    // A member that was elected during a change may have lost its own vote by finishing it.
    if rules.find(rules.leader).is_some_and(|own| !is_voter(own)) {
        return Some(PromoterStep::TransferLeadership);
    }
    let mut blocked = None;
    for decision in pending_promotions(rules) {
        match decision {
            Decision::Apply(change) => return Some(PromoterStep::Apply(change)),
            Decision::StepDown => return Some(PromoterStep::TransferLeadership),
            Decision::NotYet(reason) | Decision::Refuse(reason) | Decision::NoQuorum(reason) => {
                blocked = blocked.or(Some(PromoterStep::Blocked(reason)));
            }
            Decision::AlreadyDone | Decision::NotFound(_) => {}
        }
    }
    blocked
}

/// Decisions about learners that are fit for a vote and have another target role, by id.
fn pending_promotions<'a>(rules: &'a MembershipRules<'_>) -> impl Iterator<Item = Decision> + 'a {
    let Status { members, .. } = rules.status;
    let has_capacity = rules.voters().len() < limits::VOTERS_MAX;
    let learners = members.iter().filter(|member| !is_voter(member));
    let ready = learners.filter(|member| rules.unfit_reason(member).is_none());
    ready.filter_map(move |member| match member.info.target_role {
        TargetRole::Successor(old) if rules.find(old).is_some() => Some(rules.replace(old, member.id)),
        TargetRole::Voter | TargetRole::Successor(_) if has_capacity => Some(rules.promote(member.id)),
        TargetRole::Voter | TargetRole::Successor(_) | TargetRole::Learner | TargetRole::Spare => None,
    })
}

#[cfg(test)]
mod tests;
