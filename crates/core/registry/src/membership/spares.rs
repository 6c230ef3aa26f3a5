//! Exchanges silent voters for spares. See docs/adr/0055-spares.md.
//!
//! The task runs on every member, so that a new leader knows the earlier exchanges. It acts on the leader only.

mod decision;
mod history;

use std::time::Duration;

use quorate_consensus::{Exchange, Role, Status, TargetRole};
use quorate_model::{Counter, FeatureLevel};
use quorate_state::applied_entry::ExchangeCause;
use tokio::time::sleep;

use super::{
    Membership,
    promoter::{CHANGE_TIMEOUT, is_new_problem},
};
use crate::{TaskPolicy, Tasks};
use decision::{PendingExchange, SpareStep, decide};
use history::History;

/// The interval between observations.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The state of the task.
struct Spares {
    membership: Membership,
    replace_after: Duration,
    history: History,
    /// The decision of the previous step.
    pending: Option<PendingExchange>,
    replacements: Counter,
}

/// Starts the task.
pub(super) fn start(membership: Membership, replace_after: Duration, tasks: &Tasks) {
    let spares = Spares {
        replacements: membership.consensus.counters().declare(
            "quorate_voter_replacements_total",
            "Times that the member, as the leader, exchanged a voter for a spare",
        ),
        membership,
        replace_after,
        history: History::default(),
        pending: None,
    };
    tasks.spawn("spares", TaskPolicy::Essential, spares.run());
}

// === impl Spares ===

impl Spares {
    async fn run(mut self) {
        let mut last_problem = None;
        let mut unchecked_zone = self.membership.consensus.node_report().zone;
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Some(zone) = unchecked_zone.take_if(|_| self.has_applied_log())
                && self.membership.consensus.view().feature_level() < FeatureLevel::SPARES
            {
                tracing::warn!(%zone, "a zone needs feature level 4: it is recorded after `quorate upgrade finish`");
            }
            match self.step().await {
                Ok(()) => last_problem = None,
                Err(problem) => {
                    if is_new_problem(&mut last_problem, &problem) {
                        tracing::warn!(problem, "a voter is not replaced yet");
                    }
                }
            }
        }
    }

    /// Whether this member has applied enough to know the feature level.
    fn has_applied_log(&self) -> bool {
        let consensus = &self.membership.consensus;
        let members = consensus.committed_members().unwrap_or_default();
        consensus.view().cluster().is_some()
            && consensus.leader().is_some()
            && members.contains(&self.membership.own_id())
    }

    async fn step(&mut self) -> Result<(), String> {
        let (consensus, now) = (&self.membership.consensus, self.membership.clock.now());
        let previous = self.pending.take();
        // Observations continue while an operator's change holds the lock.
        let lock = self.membership.change_lock.try_lock();
        let status = consensus.status();
        self.history.note_roles(&status, now);
        let has_spare = status.members.iter().any(|it| it.info.target_role == TargetRole::Spare);
        if status.role != Role::Leader || !has_spare {
            self.history.reset_times();
            return Ok(());
        }
        let rules = self.membership.rules(&status);
        for (id, report) in consensus.member_reports() {
            self.history.note_process(id, report.run_id);
        }
        self.history
            .observe(&rules, &consensus.member_health(rules.silence_max), now);
        if lock.is_err() || consensus.is_joint() {
            return Ok(());
        }
        let step = decide(&rules, &self.history.conditions(), self.replace_after);
        match step {
            None => Ok(()),
            Some(SpareStep::Blocked(problem)) => Err(problem),
            Some(SpareStep::Exchange(exchange)) => {
                let pending = PendingExchange::new(exchange, previous, now);
                if pending.is_confirmed(&status, now) {
                    return self.exchange(exchange, &status).await;
                }
                self.pending = Some(pending);
                Ok(())
            }
        }
    }

    async fn exchange(&self, exchange: Exchange, judged: &Status) -> Result<(), String> {
        let consensus = &self.membership.consensus;
        let (voter, spare) = (consensus.label(exchange.voter), consensus.label(exchange.spare));
        let result = consensus.exchange(exchange, judged, CHANGE_TIMEOUT).await;
        // After a timeout, the first entry is in the log, and the promoter finishes the change.
        let has_begun = consensus
            .member(exchange.spare)
            .is_some_and(|it| it.info.target_role == TargetRole::Voter);
        if !has_begun {
            result.map_err(|error| format!("the exchange of member {voter} for member {spare}: {error}"))?;
        }
        self.replacements.add(1);
        match exchange.cause {
            ExchangeCause::Silent => {
                tracing::warn!(%voter, %spare, after = ?self.replace_after, "replaced a silent voter by a spare");
            }
            ExchangeCause::Spread => {
                tracing::info!(%voter, %spare, "exchanged a voter for a spare, to spread the voters over the zones");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
