//! Exchanges failed voters for spares.
//!
//! The task runs on every member, so that a new leader knows the earlier exchanges. It acts on the leader only.
//!
//! An exchange is one joint change in which two members swap their target roles. It removes no member, so it never
//! lowers the quorum, and the next leader always finishes it.
//!
//! - A voter that is silent or short of disk space for `replace_after` is exchanged for a ready spare: a reliable one
//!   if possible, and among those the best for the spread over the zones.
//! - A healthy voter is exchanged only if its zone has half of the votes or more, and the spread becomes more even.
//! - A spare that has lost its vote twice within 24 hours is unreliable, so a failing member gets it back once a day.
//! - The spare first has to store a test entry, because heartbeats touch no disk.
//! - Each leader counts anew, so elections at shorter intervals than `replace_after` prevent an exchange.

mod decision;
mod history;

use std::time::Duration;

use quorate_consensus::{Exchange, Problem, Role, Status, TargetRole, runtime::sleep_to_tick};
use quorate_model::{Counter, LogIndex};
use quorate_state::{Command, applied_entry::ExchangeCause};

use super::{Membership, promoter::CHANGE_TIMEOUT};
use crate::{TaskPolicy, Tasks};
use decision::{PendingExchange, SpareStep, blocked, decide, unusable_spares};
use history::History;

/// The interval between observations.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum time between two test entries, so that a changing decision does not fill the log.
const TEST_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the task.
struct Spares {
    membership: Membership,
    replace_after: Duration,
    history: History,
    /// The decision of the previous step.
    pending: Option<PendingExchange>,
    next_test_at: Duration,
    /// The reason why the exchange that is due has not been made.
    blocked: Option<Problem>,
    unusable: Vec<Problem>,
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
        next_test_at: Duration::ZERO,
        blocked: None,
        unusable: Vec::new(),
    };
    tasks.spawn("spares", TaskPolicy::Essential, spares.run());
}

// === impl Spares ===

impl Spares {
    async fn run(mut self) {
        loop {
            sleep_to_tick(CHECK_INTERVAL).await;
            if let Err(message) = self.step().await {
                self.blocked = Some(blocked(message, "the leader retries; repair the other problems"));
            }
            self.publish_problems();
        }
    }

    /// Passes the problems to the status, and logs the new ones.
    fn publish_problems(&self) {
        let problems = || self.blocked.iter().chain(&self.unusable);
        let known = self
            .membership
            .spare_problems
            .send_replace(problems().cloned().collect());
        let is_new = |problem: &&Problem| !known.contains(problem);
        if let Some(problem) = self.blocked.as_ref().filter(is_new) {
            tracing::warn!("{}: {}", problem.message, problem.advice);
        }
        // Every spare is unusable for a moment after it has joined.
        for problem in self.unusable.iter().filter(is_new) {
            tracing::info!("{}", problem.message);
        }
    }

    async fn step(&mut self) -> Result<(), String> {
        let consensus = &self.membership.consensus;
        let now = self.membership.clock.now();
        let previous = self.pending.take();
        // Observations continue while an operator's change holds the lock.
        let lock = self.membership.change_lock.try_lock();
        let status = consensus.status();
        self.history.note_roles(&status, now);
        let has_spare = status.members.iter().any(|it| it.info.target_role == TargetRole::Spare);
        if status.role != Role::Leader || !has_spare {
            self.history.reset_times();
            self.blocked = None;
            self.unusable = Vec::new();
            return Ok(());
        }
        let rules = self.membership.rules(&status);
        for (id, report) in consensus.membership().member_reports() {
            self.history.note_process(id, report.run_id);
        }
        self.history
            .observe(&rules, &consensus.monitoring().member_health(rules.silence_max), now);
        let conditions = self.history.conditions();
        self.unusable = unusable_spares(&rules, &conditions);
        if lock.is_err() || consensus.membership().is_joint() {
            return Ok(());
        }
        match decide(&rules, &conditions, self.replace_after) {
            None => self.blocked = None,
            Some(SpareStep::Blocked(problem)) => self.blocked = Some(problem),
            Some(SpareStep::Exchange(exchange)) => {
                let pending = previous.filter(|it| it.exchange == exchange && it.term == status.term);
                if pending.is_some_and(|it| it.is_confirmed(&status)) {
                    self.exchange(exchange, &status).await?;
                    self.blocked = None;
                } else if pending.is_none() && now >= self.next_test_at {
                    drop(lock);
                    self.next_test_at = now + TEST_INTERVAL;
                    let term = status.term;
                    let index = self.commit_test_entry(exchange.cause).await?;
                    self.pending = Some(PendingExchange { exchange, term, index });
                } else {
                    self.pending = pending;
                }
            }
        }
        Ok(())
    }

    /// Commits an entry that changes only what is due anyway, and that a read-only cluster accepts too.
    async fn commit_test_entry(&self, cause: ExchangeCause) -> Result<LogIndex, String> {
        let consensus = &self.membership.consensus;
        let command = Command::ExpireOverrides.encode().map_err(|error| error.to_string())?;
        let proposed = Box::pin(consensus.propose(self.membership.own_id(), command, CHANGE_TIMEOUT)).await;
        let applied = proposed.map_err(|error| format!("the test entry before an exchange of voters: {error}"))?;
        // The followers can commit without the disk of the leader, which also keeps its vote.
        if cause == ExchangeCause::Spread && !consensus.monitoring().flushes_log_within(CHANGE_TIMEOUT).await {
            return Err("the leader has not stored the test entry before an exchange of voters".to_owned());
        }
        let cluster = consensus.view().cluster().ok_or("the cluster is not bootstrapped")?;
        Ok(applied.revision.index(cluster.base))
    }

    async fn exchange(&self, exchange: Exchange, judged: &Status) -> Result<(), String> {
        let consensus = &self.membership.consensus;
        let voter = consensus.label(exchange.voter);
        let spare = consensus.label(exchange.spare);
        let result = consensus.membership().exchange(exchange, judged, CHANGE_TIMEOUT).await;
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
                let after_s = self.replace_after.as_secs();
                tracing::warn!(%voter, %spare, after_s, "replaced a silent voter by a spare");
            }
            ExchangeCause::LowDisk => tracing::warn!(%voter, %spare, "replaced a voter without disk space by a spare"),
            ExchangeCause::Spread => {
                tracing::info!(%voter, %spare, "exchanged a voter for a spare, to spread the voters over the zones");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
