//! Batches: several writes in one request, each with its own outcome.

mod atomic;
mod capacity;
mod packing;
mod requests;
mod run;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_model::{Generation, LeaseId, Revision};
use quorate_state::{Effect, MutationOutcome, RegistrationChange, Rejection};

use crate::Error;

pub(crate) use capacity::reject_without_capacity;
pub(crate) use packing::{Entry, PackedBatch, Packer};
pub(crate) use run::{AuthorizeItems, AuthorizedItems, BatchContext, BatchRun};

/// A successful write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Done {
    /// The revision of the instance's last change. If the instance does not exist any more, that of the log entry.
    pub revision: Revision,
    /// The generation of the registration; absent if the instance does not exist any more.
    pub generation: Option<Generation>,
    /// Whether the write changed anything.
    pub effect: Effect,
    /// The kind of change, for a registration.
    pub change: Option<RegistrationChange>,
    /// The lease of the instance, for a registration.
    pub lease: Option<LeaseId>,
}

/// The outcomes of the writes of a batch, by their positions in it.
pub type BatchOutcomes = BTreeMap<u32, Result<Done, Error>>;

// === impl Done ===

impl Done {
    /// The result of a mutation that was applied by the log entry of revision `at`.
    pub(crate) fn new(mutated: MutationOutcome, at: Revision) -> Self {
        match mutated {
            MutationOutcome::Registered {
                generation,
                revision,
                change,
                lease,
            } => Self {
                revision,
                generation: Some(generation),
                effect: match change {
                    RegistrationChange::Unchanged => Effect::Unchanged,
                    RegistrationChange::Created
                    | RegistrationChange::Updated
                    | RegistrationChange::Restarted
                    | RegistrationChange::TakenOver => Effect::Changed,
                },
                change: Some(change),
                lease,
            },
            MutationOutcome::Updated {
                generation,
                revision,
                effect,
            }
            | MutationOutcome::AvailabilitySet {
                generation,
                revision,
                effect,
            }
            | MutationOutcome::CheckReported {
                generation,
                revision,
                effect,
            } => Self {
                revision,
                generation: Some(generation),
                effect,
                change: None,
                lease: None,
            },
            // No batch contains a transaction.
            MutationOutcome::Transacted(outcome) => {
                let existed = outcome.changed > 0;
                Self::new(MutationOutcome::Deregistered { existed }, at)
            }
            MutationOutcome::Deregistered { existed } => Self {
                revision: at,
                generation: None,
                effect: if existed { Effect::Changed } else { Effect::Unchanged },
                change: None,
                lease: None,
            },
        }
    }
}

/// The error of the whole request: the error that all writes share, if it does not concern single writes.
pub(crate) fn common_failure(outcomes: &BatchOutcomes) -> Option<&Error> {
    let mut failures = outcomes.values().map(|outcome| outcome.as_ref().err());
    let first = failures.next().flatten().filter(|error| concerns_request(error))?;
    failures.all(|other| other == Some(first)).then_some(first)
}

fn concerns_request(error: &Error) -> bool {
    match error {
        Error::Rejected(rejection) => matches!(
            rejection,
            Rejection::LeaseNotFound | Rejection::SequenceTooOld { .. } | Rejection::NotBootstrapped
        ),
        Error::TooLarge { .. }
        | Error::BatchRejected { .. }
        | Error::NotUndoable
        | Error::UpgradePending { .. }
        | Error::PermissionDenied { .. }
        | Error::Forbidden { .. }
        | Error::ForeignOrigin { .. } => false,
        Error::Overloaded { .. }
        | Error::ReadOnly { .. }
        | Error::NoLeader
        | Error::MembersSilent { .. }
        | Error::NoQuorum { .. }
        | Error::EpochMismatch { .. }
        | Error::RevisionAhead { .. }
        | Error::DeadlineExceeded
        | Error::Refused { .. }
        | Error::Stopping { .. }
        | Error::OutcomeUnknown { .. }
        | Error::MembershipRefused { .. }
        | Error::MembershipBusy { .. }
        | Error::UnconfirmedToken
        | Error::OutdatedJwt
        | Error::AccessIsOpen { .. }
        | Error::NoToken
        | Error::Unauthenticated { .. }
        | Error::AccessChangeRefused { .. }
        | Error::AuditUnavailable
        | Error::MemberNotFound { .. }
        | Error::NoMatch { .. }
        | Error::SubscriptionInUse { .. }
        | Error::TooManySubscriptions { .. }
        | Error::OutsideTimeline { .. }
        | Error::Internal { .. } => true,
    }
}
