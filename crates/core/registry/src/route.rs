//! Sends commands to the leader, and retries them.
//!
//! `NotLeader` means that no log contains the command, so it is sent to the next leader until the deadline. A command
//! that may be in a log is retried only if it is idempotent. After that, only the outcome of a retry can show whether
//! the command took effect. An idempotent command does not wait for the response of a leader that was replaced.

mod proposer;

use bytes::Bytes;
use quorate_consensus::{Applied, ProposeError};
use quorate_model::MemberId;
use quorate_state::{Limit, Outcome, Rejection};

use crate::{
    Error, Tasks, backoff::LEADER_RETRY, consensus_api::ConsensusApi, deadline::Deadline, isolation::reachable_leader,
};
use proposer::Proposer;

/// Whether a command can be retried after it may have been appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// It can: it takes effect once.
    Idempotent,
    /// It cannot: it could take effect twice.
    NotIdempotent,
}

/// Sends commands to the leader.
///
/// Every write of a client passes through it after it was authorized and encoded. The route finds the leader, sends
/// concurrent commands as one message, and follows changes of the leader until the deadline. It repeats a command only if
/// that cannot apply it twice. If an attempt may have reached a log and no later one shows its outcome, the result is
/// [`Error::OutcomeUnknown`], and never an error which implies that nothing was written.
#[derive(Debug, Clone)]
pub(crate) struct Route<Q> {
    consensus: Q,
    /// Batches the commands of concurrent writers.
    proposer: Option<Proposer>,
}

/// The reason why an attempt failed.
enum AttemptError {
    /// The member that received the command is not the leader, but may know it.
    NotLeader(Option<MemberId>),
    /// The command is not retried.
    Final(Error),
}

// === impl Route ===

impl<Q: ConsensusApi> Route<Q> {
    /// For few commands: each is sent alone.
    pub(crate) fn new(consensus: Q) -> Self {
        Self {
            consensus,
            proposer: None,
        }
    }

    /// For many writers: starts a task that batches their commands.
    pub(crate) fn start(consensus: Q, tasks: &Tasks) -> Self {
        let proposer = Some(proposer::start(consensus.clone(), tasks));
        Self { consensus, proposer }
    }

    /// Proposes a command of this member, which has not passed admission.
    pub(crate) async fn propose(&self, command: Bytes, retry: Retry, deadline: &Deadline) -> Result<Applied, Error> {
        self.propose_with_cost(command, 1, retry, deadline).await
    }

    /// Proposes a command that costs as much as `cost` ordinary writes. Another member forwards it at most once.
    pub(crate) async fn propose_with_cost(
        &self,
        command: Bytes,
        cost: usize,
        retry: Retry,
        deadline: &Deadline,
    ) -> Result<Applied, Error> {
        let mut backoff = LEADER_RETRY;
        let mut hint = None;
        // The error of an attempt that may have appended the command.
        let mut unknown_outcome = None;
        loop {
            let result = self.attempt(hint, command.clone(), cost, retry, deadline).await;
            match result {
                Ok(applied) => match unknown_outcome {
                    Some(problem) if !is_conclusive(&applied.outcome) => return Err(outcome_unknown(problem)),
                    Some(_) | None => return Ok(applied),
                },
                Err(AttemptError::NotLeader(next)) => hint = next,
                Err(AttemptError::Final(Error::OutcomeUnknown { problem })) if retry == Retry::Idempotent => {
                    hint = None;
                    unknown_outcome = Some(problem);
                }
                Err(AttemptError::Final(error)) => {
                    return Err(unknown_outcome.map_or(error, outcome_unknown));
                }
            }
            backoff.wait().await;
        }
    }

    /// Sends the command once.
    async fn attempt(
        &self,
        hint: Option<MemberId>,
        command: Bytes,
        cost: usize,
        retry: Retry,
        deadline: &Deadline,
    ) -> Result<Applied, AttemptError> {
        let leader = self.leader(hint, deadline).await.map_err(AttemptError::Final)?;
        let time_left = deadline.left().map_err(|_| AttemptError::Final(Error::NoLeader))?;
        let replaced = async {
            match retry {
                Retry::Idempotent => self.consensus.wait_replaced(leader).await,
                Retry::NotIdempotent => std::future::pending().await,
            }
        };
        let proposed = if let Some(proposer) = &self.proposer {
            proposer.propose(leader, command, cost, time_left, replaced).await
        } else {
            tokio::select! {
                biased;
                proposed = self.consensus.propose(leader, command, time_left) => proposed,
                () = replaced => Err(proposer::replaced_error(leader)),
            }
        };
        proposed.map_err(|error| match error {
            ProposeError::NotLeader(next) => AttemptError::NotLeader(next),
            ProposeError::Refused(problem) => AttemptError::Final(Error::Refused { problem }),
            ProposeError::TimedOut => AttemptError::Final(Error::DeadlineExceeded),
            ProposeError::ReadOnly(reason) => AttemptError::Final(Error::ReadOnly { reason }),
            ProposeError::OutcomeUnknown(problem) => AttemptError::Final(outcome_unknown(problem)),
        })
    }

    /// The leader that the last member reported, or the one that this member follows.
    pub(crate) async fn leader(&self, hint: Option<MemberId>, deadline: &Deadline) -> Result<MemberId, Error> {
        let leader = deadline.wait_for(reachable_leader(&self.consensus, hint)).await;
        leader.unwrap_or(Err(Error::NoLeader))
    }
}

/// Whether the outcome of a retry shows the outcome of the first attempt.
fn is_conclusive(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Rejected(rejection) => is_final_rejection(rejection),
        Outcome::Batch(items) => items
            .iter()
            .all(|item| item.as_ref().err().is_none_or(is_final_rejection)),
        Outcome::Bootstrapped
        | Outcome::MemberAllocated(_)
        | Outcome::Mutated(_)
        | Outcome::LeaseGranted { .. }
        | Outcome::LeaseRevoked { .. }
        | Outcome::OverrideSet { .. }
        | Outcome::OverrideCleared { .. }
        | Outcome::OverridesExpired { .. }
        | Outcome::LeasesLapsed { .. }
        | Outcome::LeasesRevived { .. }
        | Outcome::TimePassed { .. }
        | Outcome::GuardRaised { .. }
        | Outcome::GuardDropped { .. }
        | Outcome::QueryWritten(_)
        | Outcome::QuotaSet(_)
        | Outcome::UseRecorded
        | Outcome::LeasesEnded(_)
        | Outcome::ProbersSet { .. }
        | Outcome::ChecksReported { .. }
        | Outcome::SettingsSet { .. }
        | Outcome::MinimumSet { .. }
        | Outcome::FeatureLevelRaised { .. }
        | Outcome::AccessChanged { .. }
        | Outcome::Verbs(_)
        | Outcome::AccessRemoved { .. } => true,
    }
}

/// Whether the first attempt must have been rejected in the same way. This is not certain if its retained outcome may
/// have been evicted, if the first attempt may have had capacity, or if permissions have changed since.
fn is_final_rejection(rejection: &Rejection) -> bool {
    match rejection {
        Rejection::LeaseNotFound
        | Rejection::SequenceTooOld { .. }
        | Rejection::AccessNarrowed
        | Rejection::FanOutExceeded { .. } => false,
        Rejection::ShareExhausted { counted, .. } => *counted != quorate_state::Counted::Leases,
        Rejection::LimitExceeded { limit } => match limit {
            Limit::Leases | Limit::RetainedOutcomesPerLease | Limit::RetainedOutcomes | Limit::InstancesPerLease => {
                false
            }
            Limit::InstancesPerService
            | Limit::InstancesPerCluster
            | Limit::InstanceLen
            | Limit::LargeInstanceLen
            | Limit::MemberIds
            | Limit::Overrides
            | Limit::ServiceSettings
            | Limit::BatchItems
            | Limit::Guards
            | Limit::Roles
            | Limit::Tokens
            | Limit::Keys
            | Limit::KeysPerTransaction
            | Limit::ExaminedKeys
            | Limit::ExtendedHistory
            | Limit::KeysPerLease
            | Limit::LockDelays
            | Limit::HistoryDepths
            | Limit::LocksPerGroup
            | Limit::Sessions
            | Limit::EndlessSessions
            | Limit::DependentSessions
            | Limit::DependentLocks
            | Limit::Read
            | Limit::ReadWithWrites
            | Limit::HistoryDepthsPerGroup => true,
        },
        Rejection::Invalid { .. }
        | Rejection::AlreadyExists { .. }
        | Rejection::StaleGeneration { .. }
        | Rejection::NotFound
        | Rejection::CheckNotFound
        | Rejection::NotBootstrapped
        | Rejection::AlreadyBootstrapped { .. }
        | Rejection::KeyReused
        | Rejection::NotReserved
        | Rejection::LeaseLapsed
        | Rejection::RoleNotFound { .. }
        | Rejection::RoleInUse { .. }
        | Rejection::AccessChangeRefused { .. }
        | Rejection::BuiltInRole
        | Rejection::ForeignKeys { .. }
        | Rejection::BeyondGrantor { .. }
        | Rejection::ConditionFailed { .. }
        | Rejection::Aborted
        | Rejection::BelowMinimum { .. }
        | Rejection::QueryNameTaken
        | Rejection::Quota(_)
        | Rejection::Keys(_)
        | Rejection::TokenExists => true,
    }
}

fn outcome_unknown(problem: String) -> Error {
    Error::OutcomeUnknown { problem }
}

#[cfg(test)]
mod tests;
