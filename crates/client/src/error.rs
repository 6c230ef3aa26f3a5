//! Errors of requests, classified by the possible reactions of the caller.

use quorate_model::ClusterId;
use quorate_proto::status::{Reason, Retry};

/// The error of a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The client rejected the request before sending it.
    #[error("{message}")]
    InvalidArgument {
        /// The problem, and the allowed values.
        message: String,
    },
    /// The cluster rejected the request. It had no effect, and a repetition would be rejected, too.
    #[error("{message} ({reason})")]
    Refused {
        /// The reason code, see `docs/reference/errors.md`.
        reason: Reason,
        /// The error message of the member.
        message: String,
    },
    /// The write would leave a service fewer available instances than its minimum, and had no effect. It may succeed
    /// when more instances are available, or with [`Client::forced`](crate::Client::forced).
    #[error("{message} (BELOW_MINIMUM)")]
    BelowMinimum {
        /// The error message of the member, with the service and its minimum.
        message: String,
    },
    /// The cluster denies access: the client needs a token, or one with another role. The request had no effect. It is
    /// not repeated automatically, because it is refused until an operator changes the token or its roles.
    #[error("access denied: {message} ({reason})")]
    AccessDenied {
        /// [`Reason::Unauthenticated`] without a valid token, or else [`Reason::PermissionDenied`].
        reason: Reason,
        /// The error message of the member, with the missing permission.
        message: String,
    },
    /// No member executed the request. It had no effect, and a later retry may succeed.
    #[error("no member executed the request: {message}")]
    Unavailable {
        /// The reason code of the last member that responded; absent if none did.
        reason: Option<Reason>,
        /// The error of the last attempt.
        message: String,
    },
    /// A read got no response before the deadline.
    #[error("no response before the deadline: {message}")]
    Deadline {
        /// The error of the last attempt.
        message: String,
    },
    /// A write was sent, but its response was lost or is invalid. It may have taken effect, or may do so later. Check
    /// the state before a retry.
    #[error("the outcome is unknown, check the state before a retry: {message}")]
    OutcomeUnknown {
        /// How the response was lost, or why it is invalid.
        message: String,
    },
    /// The lease of the session does not exist any more. The write was not executed, and no later one of this session
    /// will be. Open another session, and check the outcome of earlier writes that ended as
    /// [`OutcomeUnknown`](Self::OutcomeUnknown).
    #[error("the session is lost, open another one: {message}")]
    SessionLost {
        /// The error message of the member.
        message: String,
    },
    /// A member of another cluster responded to a read, see [`Builder::cluster_id`](crate::Builder::cluster_id).
    #[error("{endpoint} belongs to cluster {found}, but this client uses {expected}; correct the endpoints")]
    WrongCluster {
        /// The address of the member.
        endpoint: String,
        /// The cluster that this client uses.
        expected: ClusterId,
        /// The cluster of the member.
        found: ClusterId,
    },
    /// The response to a read is invalid, or of an unsupported version.
    #[error("{endpoint} sent a response that this version does not understand: {problem}")]
    BadAnswer {
        /// The address of the member.
        endpoint: String,
        /// The invalid field, and the problem.
        problem: String,
    },
}

// === impl Error ===

impl Error {
    /// Creates the error for an argument that the client rejects without a request.
    pub(crate) fn invalid_argument(problem: impl std::fmt::Display) -> Self {
        let message = problem.to_string();
        Self::InvalidArgument { message }
    }

    /// Creates the error for a request that the cluster has rejected permanently.
    pub(crate) fn refused(reason: Reason, message: String) -> Self {
        if matches!(reason, Reason::Unauthenticated | Reason::PermissionDenied) {
            return Self::AccessDenied { reason, message };
        }
        Self::Refused { reason, message }
    }

    /// Whether the client needs another token or role.
    pub(crate) fn is_access_denied(&self) -> bool {
        matches!(self, Self::AccessDenied { .. })
    }

    /// Whether the minimum of available instances has prevented the write.
    pub fn is_below_minimum(&self) -> bool {
        matches!(self, Self::BelowMinimum { .. })
    }

    /// Returns the reason code, see `docs/reference/errors.md`; absent if no member has sent one, and for
    /// [`BelowMinimum`](Self::BelowMinimum).
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Refused { reason, .. } | Self::AccessDenied { reason, .. } => Some(*reason),
            Self::Unavailable { reason, .. } => *reason,
            Self::OutcomeUnknown { .. } => Some(Reason::OutcomeUnknown),
            Self::SessionLost { .. } => Some(Reason::LeaseNotFound),
            Self::InvalidArgument { .. }
            | Self::BelowMinimum { .. }
            | Self::Deadline { .. }
            | Self::WrongCluster { .. }
            | Self::BadAnswer { .. } => None,
        }
    }

    /// Whether the request had no effect and may succeed if it is repeated. False if the cluster would reject it again,
    /// and for a write that may have taken effect.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unavailable { .. } | Self::Deadline { .. } => true,
            Self::Refused { reason, .. } => reason.retry() == Retry::AnyMember,
            Self::InvalidArgument { .. }
            | Self::BelowMinimum { .. }
            | Self::AccessDenied { .. }
            | Self::OutcomeUnknown { .. }
            | Self::SessionLost { .. }
            | Self::WrongCluster { .. }
            | Self::BadAnswer { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_or_possibly_executed_requests_are_not_retryable() {
        let message = || "why".to_owned();
        let refused = Error::Refused {
            reason: Reason::StaleGeneration,
            message: message(),
        };
        assert_eq!(
            (refused.reason(), refused.is_retryable()),
            (Some(Reason::StaleGeneration), false)
        );
        let unavailable = Error::Unavailable {
            reason: Some(Reason::ReadOnly),
            message: message(),
        };
        assert_eq!(
            (unavailable.reason(), unavailable.is_retryable()),
            (Some(Reason::ReadOnly), true)
        );
        let unknown = Error::OutcomeUnknown { message: message() };
        assert_eq!(
            (unknown.reason(), unknown.is_retryable()),
            (Some(Reason::OutcomeUnknown), false)
        );
        for reason in [Reason::Unauthenticated, Reason::PermissionDenied] {
            let denied = Error::refused(reason, message());
            assert!(matches!(denied, Error::AccessDenied { .. }), "{denied}");
            assert_eq!((denied.reason(), denied.is_retryable()), (Some(reason), false));
        }
        assert!(Error::Deadline { message: message() }.is_retryable());
        assert!(!Error::SessionLost { message: message() }.is_retryable());
    }
}
