//! The outcome of a write batch over several attempts.

use crate::{Error, Written, response::ItemOutcomes, rpc::is_catalog_rejection};

type Outcome = Result<Written, Error>;

/// The outcome of each write of a batch so far.
///
/// An attempt only proves its own result: if it did not execute a write, an earlier attempt may have.
#[derive(Debug)]
pub(super) struct BatchOutcome(Vec<Item>);

#[derive(Debug, Clone, Default)]
struct Item {
    /// Absent before the first attempt.
    outcome: Option<Outcome>,
    /// Whether, after the last attempt, another one may have another outcome.
    is_retryable: bool,
}

/// How much an outcome proves about the write over all attempts. A higher value replaces a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Certainty {
    /// This attempt did not execute the write. Another one may.
    Retryable,
    /// This attempt did not execute the write, and another one probably would not either.
    Refused,
    /// The write may have been executed, or may still be.
    Unknown,
    /// The cluster retains this outcome.
    Settled,
}

/// Whether a repetition with the same request key may have another outcome.
pub(super) fn is_retryable(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. } | Error::OutcomeUnknown { .. })
}

// === impl BatchOutcome ===

impl BatchOutcome {
    /// Creates the outcome of `count` writes before the first attempt.
    pub(super) fn new(count: usize) -> Self {
        Self(vec![Item::default(); count])
    }

    /// Adds the outcomes of an attempt. `earlier_response_lost`: an earlier attempt got no response.
    pub(super) fn add(&mut self, outcomes: ItemOutcomes, earlier_response_lost: bool) {
        for (item, outcome) in self.0.iter_mut().zip(outcomes) {
            item.add(outcome, earlier_response_lost);
        }
    }

    /// Whether another attempt may change any outcome.
    pub(super) fn is_retryable(&self) -> bool {
        self.0.iter().any(|item| item.is_retryable)
    }

    /// Returns the final outcomes.
    pub(super) fn into_outcomes(self) -> ItemOutcomes {
        let outcomes = self.0.into_iter().map(|item| item.outcome);
        outcomes.map(|outcome| outcome.unwrap_or_else(not_sent)).collect()
    }
}

// === impl Item ===

impl Item {
    fn add(&mut self, outcome: Outcome, earlier_response_lost: bool) {
        let is_retryable = outcome.as_ref().is_err_and(is_retryable);
        let outcome = match outcome {
            Err(error) if earlier_response_lost && Certainty::of_error(&error) < Certainty::Unknown => {
                Err(unknown_outcome(&error))
            }
            outcome => outcome,
        };
        let certainty = Certainty::of(&outcome);
        let previous = self.outcome.as_ref().map(Certainty::of);
        if previous.is_none_or(|previous| previous < certainty || previous == Certainty::Retryable) {
            self.outcome = Some(outcome);
        }
        self.is_retryable = is_retryable && previous != Some(Certainty::Settled);
    }
}

// === impl Certainty ===

impl Certainty {
    fn of(outcome: &Outcome) -> Self {
        outcome.as_ref().map_or_else(Self::of_error, |_| Self::Settled)
    }

    fn of_error(error: &Error) -> Self {
        match error {
            Error::Refused { reason, .. } if is_catalog_rejection(*reason) => Self::Settled,
            Error::OutcomeUnknown { .. } => Self::Unknown,
            Error::Unavailable { .. } | Error::Deadline { .. } => Self::Retryable,
            Error::Refused { .. }
            | Error::BelowMinimum { .. }
            | Error::AccessDenied { .. }
            | Error::InvalidArgument { .. }
            | Error::SessionLost { .. }
            | Error::WrongCluster { .. }
            | Error::BadAnswer { .. } => Self::Refused,
        }
    }
}

/// Converts an error to an unknown outcome, because an earlier attempt may have executed the write.
fn unknown_outcome(error: &Error) -> Error {
    let message = format!("an attempt got no response, and the next one failed: {error}");
    Error::OutcomeUnknown { message }
}

fn not_sent() -> Outcome {
    let message = "the write was not sent".to_owned();
    Err(Error::Unavailable { reason: None, message })
}

#[cfg(test)]
mod tests {
    use quorate_proto::status::{Reason, Retry};

    use super::*;

    fn done() -> Written {
        Written {
            revision: quorate_model::Revision::new(9),
            generation: None,
            changed: true,
            registered: None,
        }
    }

    fn failed(reason: Reason) -> Outcome {
        let message = "no".to_owned();
        Err(match reason.retry() {
            Retry::Never => Error::Refused { reason, message },
            Retry::AnyMember => Error::Unavailable {
                reason: Some(reason),
                message,
            },
            Retry::SameKeyOnly => Error::OutcomeUnknown { message },
        })
    }

    /// Returns the outcome of a write after these attempts, and whether it is retryable.
    fn final_outcome(attempts: &[Outcome]) -> (Outcome, bool) {
        let mut batch = BatchOutcome::new(1);
        for attempt in attempts {
            batch.add(vec![attempt.clone()], false);
        }
        let is_retryable = batch.is_retryable();
        (batch.into_outcomes().remove(0), is_retryable)
    }

    #[test]
    fn unknown_outcome_is_only_settled_by_the_state_machine() {
        let unknown = failed(Reason::OutcomeUnknown);
        for settling in [Ok(done()), failed(Reason::NotFound), failed(Reason::StaleGeneration)] {
            assert_eq!(
                final_outcome(&[unknown.clone(), settling.clone()]),
                (settling.clone(), false)
            );
            // A settled outcome is final.
            for later in [&unknown, &failed(Reason::NoLeader), &failed(Reason::SequenceTooOld)] {
                assert_eq!(
                    final_outcome(&[settling.clone(), later.clone()]),
                    (settling.clone(), false)
                );
            }
        }
        for (reason, goes_on) in [
            (Reason::NoLeader, true),
            (Reason::ReadOnly, true),
            (Reason::DeadlineExceeded, true),
            (Reason::LimitExceeded, false),
            (Reason::SequenceTooOld, false),
        ] {
            assert_eq!(
                final_outcome(&[unknown.clone(), failed(reason)]),
                (unknown.clone(), goes_on),
                "{reason}"
            );
        }
    }

    #[test]
    fn rejection_that_is_not_retained_can_be_replaced() {
        for later in [Ok(done()), failed(Reason::OutcomeUnknown)] {
            assert_eq!(final_outcome(&[failed(Reason::LimitExceeded), later.clone()]).0, later);
        }
        let refused = failed(Reason::LimitExceeded);
        assert_eq!(final_outcome(&[refused.clone(), failed(Reason::NoLeader)]).0, refused);
    }

    #[test]
    fn failure_after_a_lost_response_is_an_unknown_outcome() {
        for (outcome, is_known) in [
            (Ok(done()), true),
            (failed(Reason::AlreadyExists), true),
            (failed(Reason::NoLeader), false),
            (failed(Reason::LimitExceeded), false),
            (failed(Reason::SequenceTooOld), false),
        ] {
            let mut batch = BatchOutcome::new(1);
            batch.add(vec![outcome.clone()], true);
            let final_outcome = batch.into_outcomes().remove(0);
            let is_unknown = matches!(final_outcome, Err(Error::OutcomeUnknown { .. }));
            assert_eq!(
                (final_outcome == outcome, is_unknown),
                (is_known, !is_known),
                "{outcome:?}"
            );
        }
    }
}
