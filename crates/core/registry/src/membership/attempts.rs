//! The attempts to execute one request for a membership change.
//!
//! A leader may fail in the middle of a change, and the next leader completes it. A retry may therefore find the change
//! done, or in progress, because of an earlier attempt.

use quorate_consensus::{ChangeError, MemberOutcome, MemberRequest};
use quorate_model::MemberId;

use super::not_found;
use crate::Error;

/// The results of the attempts so far.
#[derive(Debug)]
pub(super) struct Attempts<'a> {
    request: &'a MemberRequest,
    /// The error of an attempt that may have started the change.
    unknown_outcome: Option<String>,
}

/// The consequence of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Retry, at this leader if it is known.
    Retry(Option<MemberId>),
    /// Return this result.
    Finished(Result<MemberOutcome, Error>),
}

// === impl Attempts ===

impl<'a> Attempts<'a> {
    pub(super) fn new(request: &'a MemberRequest) -> Self {
        Self {
            request,
            unknown_outcome: None,
        }
    }

    /// Evaluates the response of a leader.
    pub(super) fn on_result(&mut self, result: Result<MemberOutcome, ChangeError>) -> NextStep {
        let error = match result {
            Ok(outcome) => return NextStep::Finished(Ok(self.with_earlier_attempts(outcome))),
            Err(ChangeError::NotLeader(next)) => return NextStep::Retry(next),
            Err(ChangeError::OutcomeUnknown(problem)) if self.is_idempotent() => {
                self.unknown_outcome = Some(problem);
                return NextStep::Retry(None);
            }
            // The change in progress may be that of an earlier attempt.
            Err(ChangeError::Busy(_)) if self.unknown_outcome.is_some() => return NextStep::Retry(None),
            Err(ChangeError::Busy(problem)) => Error::MembershipBusy { problem },
            Err(ChangeError::Refused(reason)) => Error::MembershipRefused { reason },
            Err(ChangeError::OutcomeUnknown(problem)) => Error::OutcomeUnknown { problem },
            Err(ChangeError::NotFound) => not_found(self.request),
        };
        NextStep::Finished(Err(self.final_error(error)))
    }

    /// The error to return after the last attempt. If the change may have been started, no error may claim the
    /// opposite.
    pub(super) fn final_error(&self, error: Error) -> Error {
        match &self.unknown_outcome {
            Some(problem) => Error::OutcomeUnknown {
                problem: problem.clone(),
            },
            None => error,
        }
    }

    /// Member ids are never reused, so a change of a member has the same effect if it is repeated. A transfer of
    /// leadership does not: the leader may have changed again.
    fn is_idempotent(&self) -> bool {
        match self.request {
            MemberRequest::Add(_)
            | MemberRequest::Remove(_)
            | MemberRequest::Replace { .. }
            | MemberRequest::Promote(_)
            | MemberRequest::Demote(_)
            | MemberRequest::MakeSpare(_)
            | MemberRequest::FinishUpgrade
            | MemberRequest::Update { .. } => true,
            MemberRequest::TransferLeader(_) => false,
        }
    }

    /// Reports the change as made by this request if an earlier attempt may have made it.
    fn with_earlier_attempts(&self, outcome: MemberOutcome) -> MemberOutcome {
        MemberOutcome {
            changed: outcome.changed || self.unknown_outcome.is_some(),
            ..outcome
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::member as id;

    const REMOVE_FIRST: MemberRequest = MemberRequest::Remove(MemberId::FIRST);

    fn outcome(changed: bool) -> MemberOutcome {
        MemberOutcome {
            member_id: MemberId::FIRST,
            changed,
        }
    }

    fn unknown() -> ChangeError {
        ChangeError::OutcomeUnknown("the leader failed".to_owned())
    }

    #[test]
    fn removal_counts_as_done_by_an_earlier_attempt_with_an_unknown_outcome() {
        let mut attempts = Attempts::new(&REMOVE_FIRST);
        assert_eq!(attempts.on_result(Err(unknown())), NextStep::Retry(None));
        assert_eq!(
            attempts.on_result(Err(ChangeError::NotLeader(Some(id(3))))),
            NextStep::Retry(Some(id(3)))
        );
        assert_eq!(
            attempts.on_result(Ok(outcome(false))),
            NextStep::Finished(Ok(outcome(true)))
        );
    }

    #[test]
    fn removal_before_the_first_attempt_is_not_reported_as_a_change() {
        let mut attempts = Attempts::new(&REMOVE_FIRST);
        assert_eq!(
            attempts.on_result(Err(ChangeError::NotLeader(None))),
            NextStep::Retry(None)
        );
        assert_eq!(
            attempts.on_result(Ok(outcome(false))),
            NextStep::Finished(Ok(outcome(false)))
        );
    }

    #[test]
    fn busy_membership_is_retried_after_an_unknown_outcome() {
        let busy = || Err(ChangeError::Busy("in progress".to_owned()));
        let mut attempts = Attempts::new(&REMOVE_FIRST);
        assert!(matches!(
            attempts.on_result(busy()),
            NextStep::Finished(Err(Error::MembershipBusy { .. }))
        ));
        assert_eq!(attempts.on_result(Err(unknown())), NextStep::Retry(None));
        assert_eq!(attempts.on_result(busy()), NextStep::Retry(None));
        let failed = attempts.final_error(Error::NoLeader);
        assert!(matches!(failed, Error::OutcomeUnknown { .. }), "{failed}");
    }

    #[test]
    fn outcome_stays_unknown_after_later_errors() {
        for error in [ChangeError::NotFound, ChangeError::Refused("no".to_owned())] {
            let mut attempts = Attempts::new(&REMOVE_FIRST);
            assert_eq!(attempts.on_result(Err(unknown())), NextStep::Retry(None));
            let next = attempts.on_result(Err(error));
            assert!(
                matches!(next, NextStep::Finished(Err(Error::OutcomeUnknown { .. }))),
                "{next:?}"
            );
        }
        assert_eq!(
            Attempts::new(&REMOVE_FIRST).final_error(Error::NoLeader),
            Error::NoLeader
        );
    }

    #[test]
    fn change_of_a_removed_member_returns_not_found() {
        let (old, new) = (id(2), id(3));
        for request in [
            MemberRequest::Promote(old),
            MemberRequest::Demote(old),
            MemberRequest::Replace { old, new },
        ] {
            let next = Attempts::new(&request).on_result(Err(ChangeError::NotFound));
            assert!(
                matches!(next, NextStep::Finished(Err(Error::MemberNotFound { .. }))),
                "{next:?}"
            );
        }
    }

    #[test]
    fn transfer_of_leadership_is_not_retried() {
        let request = MemberRequest::TransferLeader(None);
        let next = Attempts::new(&request).on_result(Err(unknown()));
        assert!(
            matches!(next, NextStep::Finished(Err(Error::OutcomeUnknown { .. }))),
            "{next:?}"
        );
    }
}
