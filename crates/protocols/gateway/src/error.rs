//! The errors of requests. Each has a reason from the error table, which front ends translate to their protocol.

use std::{fmt::Display, time::Duration};

use quorate_proto::status::{self, Row};
use quorate_registry as registry;
use quorate_state::{KeyRejection, Rejection};
use tonic::Status;

use crate::Reason;

/// Follows the message for a client of the native API. The front ends of other protocols have advice of their own.
const TOKEN_ADVICE: &str =
    "send a token as `authorization: Bearer …`, or set QUORATE_TOKEN_FILE or QUORATE_CREDENTIALS";

/// The reason why a request failed, and a message that contains what is wrong and what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    reason: Reason,
    message: String,
    /// The delay before a retry, if it is not that of the reason.
    retry_after: Option<Duration>,
    /// Whether the error is [`status::BELOW_MINIMUM`], for which `reason` is only the closest match.
    is_below_minimum: bool,
    /// Whether the request needs a token, and has none.
    lacks_token: bool,
}

/// The error of a front end.
pub trait Failure: From<Error> {
    /// The reason from the error table.
    fn reason(&self) -> Reason;

    /// The word under which the request is counted.
    fn word(&self) -> &'static str {
        self.reason().word()
    }
}

// === impl Error ===

impl Error {
    /// An error for a reason.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
            retry_after: None,
            is_below_minimum: false,
            lacks_token: false,
        }
    }

    /// The member or the caller has reached a limit.
    pub(crate) fn limit_reached(limit: impl Display, advice: &str) -> Self {
        let message = format!("this member has reached its limit of {limit}: {advice}");
        Self::new(Reason::Overloaded, message)
    }

    /// The reason from the error table.
    pub fn reason(&self) -> Reason {
        self.reason
    }

    /// The word for the error in the API.
    pub fn word(&self) -> &'static str {
        if self.is_below_minimum {
            status::BELOW_MINIMUM.word
        } else {
            self.reason.word()
        }
    }
}

impl From<&registry::Error> for Error {
    fn from(error: &registry::Error) -> Self {
        let mut converted = Self::new(reason(error), error.to_string());
        if let registry::Error::Overloaded { retry_after, .. } = error {
            converted.retry_after = Some(*retry_after);
        }
        if let registry::Error::Rejected(rejection) | registry::Error::BatchRejected { rejection, .. } = error {
            converted.is_below_minimum = matches!(rejection, Rejection::BelowMinimum { .. });
        }
        converted.lacks_token = matches!(error, registry::Error::NoToken);
        converted
    }
}

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Self {
        Self::from(&error)
    }
}

impl Failure for Error {
    fn reason(&self) -> Reason {
        self.reason
    }

    fn word(&self) -> &'static str {
        Self::word(self)
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        if error.is_below_minimum {
            return status::below_minimum(error.message);
        }
        if error.lacks_token {
            return error.reason.status(format!("{error}: {TOKEN_ADVICE}"));
        }
        match error.retry_after {
            Some(delay) => error.reason.status_retry_after(error.message, delay),
            None => error.reason.status(error.message),
        }
    }
}

impl Failure for Status {
    fn reason(&self) -> Reason {
        Reason::of(self)
    }

    fn word(&self) -> &'static str {
        Row::of(self).word
    }
}

fn reason(error: &registry::Error) -> Reason {
    use registry::Error;
    match error {
        Error::Rejected(rejection) | Error::BatchRejected { rejection, .. } => reason_of_rejection(rejection),
        Error::TooLarge { .. } => Reason::RequestTooLarge,
        Error::Overloaded { .. } => Reason::Overloaded,
        Error::ReadOnly { .. } => Reason::ReadOnly,
        Error::NoLeader | Error::MembersSilent { .. } => Reason::NoLeader,
        Error::NoQuorum { .. } => Reason::NoQuorum,
        Error::EpochMismatch { .. } => Reason::EpochMismatch,
        Error::RevisionAhead { .. } => Reason::RevisionAhead,
        Error::DeadlineExceeded => Reason::DeadlineExceeded,
        Error::Stopping { .. } => Reason::Stopping,
        Error::Refused { .. } => Reason::Unimplemented,
        Error::OutcomeUnknown { .. } => Reason::OutcomeUnknown,
        Error::MembershipRefused { .. } => Reason::MembershipRefused,
        Error::MembershipBusy { .. } => Reason::MembershipBusy,
        Error::UpgradePending { .. } => Reason::UpgradePending,
        Error::NoMatch { .. } => Reason::NotFound,
        Error::MemberNotFound { .. } => Reason::MemberNotFound,
        Error::NoToken | Error::Unauthenticated { .. } => Reason::Unauthenticated,
        Error::PermissionDenied { .. } | Error::Forbidden { .. } => Reason::PermissionDenied,
        Error::ForeignOrigin { .. } => Reason::ForeignOrigin,
        Error::AccessChangeRefused { .. } => Reason::AccessChangeRefused,
        // Another member may still have space.
        Error::AuditUnavailable | Error::UnconfirmedToken | Error::OutdatedJwt | Error::AccessIsOpen { .. } => {
            Reason::NotReady
        }
        Error::SubscriptionInUse { .. } | Error::OutsideTimeline { .. } => Reason::InvalidArgument,
        Error::TooManySubscriptions { .. } | Error::NotUndoable => Reason::LimitExceeded,
        Error::Internal { .. } => Reason::Internal,
    }
}

fn reason_of_rejection(rejection: &Rejection) -> Reason {
    match rejection {
        Rejection::Invalid { .. } => Reason::InvalidArgument,
        Rejection::AlreadyExists { .. } | Rejection::QueryNameTaken => Reason::AlreadyExists,
        // The released client has no further reason, and cannot gain one.
        Rejection::StaleGeneration { .. }
        | Rejection::ConditionFailed { .. }
        | Rejection::Aborted
        | Rejection::BelowMinimum { .. } => Reason::StaleGeneration,
        Rejection::NotFound | Rejection::CheckNotFound => Reason::NotFound,
        Rejection::Keys(rejection) => match rejection {
            KeyRejection::NotFound(_) | KeyRejection::VersionGone(_) => Reason::NotFound,
            KeyRejection::ConditionFailed { .. } | KeyRejection::LockLost(_) => Reason::StaleGeneration,
            KeyRejection::Held { .. } | KeyRejection::Delayed { .. } | KeyRejection::Restored { .. } => {
                Reason::AlreadyExists
            }
            KeyRejection::Full(_) => Reason::LimitExceeded,
        },
        Rejection::Quota(_) | Rejection::LimitExceeded { .. } | Rejection::ShareExhausted { .. } => {
            Reason::LimitExceeded
        }
        Rejection::ForeignKeys { .. } | Rejection::BeyondGrantor { .. } => Reason::PermissionDenied,
        Rejection::LeaseNotFound => Reason::LeaseNotFound,
        Rejection::LeaseLapsed => Reason::LeaseLapsed,
        Rejection::SequenceTooOld { .. } => Reason::SequenceTooOld,
        Rejection::KeyReused => Reason::KeyReused,
        Rejection::RoleNotFound { .. }
        | Rejection::RoleInUse { .. }
        | Rejection::AccessChangeRefused { .. }
        | Rejection::BuiltInRole
        | Rejection::TokenExists => Reason::AccessChangeRefused,
        // The registry authorizes a request again if permissions were taken away.
        Rejection::NotBootstrapped | Rejection::AccessNarrowed | Rejection::FanOutExceeded { .. } => Reason::NotReady,
        // Only bootstrapping and joining have these results, and clients cannot request them.
        Rejection::AlreadyBootstrapped { .. } | Rejection::NotReserved => Reason::Internal,
    }
}

#[cfg(test)]
mod tests;
