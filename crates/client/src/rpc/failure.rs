//! Failures of a single attempt, classified by the possible effect of the request.

use std::{error::Error as StdError, fmt, io, iter, time::Duration};

use quorate_model::MemberAddress;
use quorate_proto::status::{self, Reason, Retry};
use tonic::{ConnectError, Status, TimeoutExpired};

use crate::{Error, rpc::RequestKind};

/// A failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// No connection: nothing was sent.
    Unreachable {
        /// The cause.
        message: String,
    },
    /// The member did not execute the request. Another attempt may succeed.
    NotExecuted {
        /// The reason code.
        reason: Reason,
        /// The member and its error message.
        message: String,
        /// The delay before the next attempt that the member has requested.
        retry_after: Duration,
    },
    /// The request was sent, but the response was lost.
    ResponseLost {
        /// The cause.
        message: String,
        /// Whether the member sent nothing at all.
        is_unresponsive: bool,
    },
    /// The member rejected the request, as any other member would.
    Refused {
        /// The reason code.
        reason: Reason,
        /// The error message of the member.
        message: String,
    },
    /// The state machine rejected the write because of the minimum of available instances.
    BelowMinimum {
        /// The error message of the member.
        message: String,
    },
}

// === impl Failure ===

impl Failure {
    /// Classifies the status with which a call to the member at `address` ended.
    pub(super) fn from_status(address: &MemberAddress, status: &Status) -> Self {
        if is_caused_by::<TimeoutExpired>(status) {
            return Self::no_response(address);
        }
        // The connection of the channel was closed and could not be reestablished: nothing was sent.
        if is_caused_by::<ConnectError>(status) {
            return Self::unreachable(address, &status.message());
        }
        if status::is_below_minimum(status) {
            let message = status.message().to_owned();
            return Self::BelowMinimum { message };
        }
        let reason = Reason::of(status);
        match reason.retry() {
            // Servers send an empty message for calls that they do not implement.
            Retry::Never if status.message().is_empty() => Self::Refused {
                reason,
                message: format!(
                    "{address} does not implement this call: check that it is the client address of a member, and its version"
                ),
            },
            Retry::Never => Self::Refused {
                reason,
                message: status.message().to_owned(),
            },
            Retry::AnyMember => Self::NotExecuted {
                reason,
                message: format!("{address}: {} ({reason})", status.message()),
                retry_after: status::retry_after(status).unwrap_or_default(),
            },
            Retry::SameKeyOnly => Self::ResponseLost {
                message: format!("{address}: {}", status.message()),
                // The status has a source if it was created on this side: the connection broke.
                is_unresponsive: status.source().is_some(),
            },
        }
    }

    /// Creates the failure of an attempt that could not connect because of `error`.
    pub(super) fn not_connected(address: &MemberAddress, error: &(dyn StdError + 'static)) -> Self {
        // The outer errors only contain "transport error".
        let cause = error_chain(error).last().unwrap_or(error);
        if !is_failed_handshake(error) {
            return Self::unreachable(address, cause);
        }
        // The cause contains what to do.
        let message = format!("cannot connect to {address}: {cause}");
        Self::Unreachable { message }
    }

    /// Creates the failure of an attempt without a connection to the member at `address`.
    pub(super) fn unreachable(address: &MemberAddress, problem: &dyn fmt::Display) -> Self {
        let message = format!("cannot reach {address}: {problem}; is a member running there?");
        Self::Unreachable { message }
    }

    /// Creates the failure of an attempt without a response within the timeout.
    pub(super) fn no_response(address: &MemberAddress) -> Self {
        let message = format!("{address} did not respond in time");
        Self::ResponseLost {
            message,
            is_unresponsive: true,
        }
    }

    /// Creates the failure of an attempt that was given up because the cluster has a new leader.
    pub(super) fn abandoned(address: &MemberAddress, is_sent: bool) -> Self {
        let message = format!("{address} did not respond, and the cluster has elected another leader");
        if is_sent {
            Self::ResponseLost {
                message,
                is_unresponsive: true,
            }
        } else {
            Self::Unreachable { message }
        }
    }

    /// Whether the member did not respond at all: it has stopped, hangs, or cannot be reached.
    pub(super) fn is_unresponsive(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::ResponseLost { is_unresponsive, .. } => *is_unresponsive,
            Self::NotExecuted { .. } | Self::Refused { .. } | Self::BelowMinimum { .. } => false,
        }
    }

    /// Returns the delay before the next attempt that the member has requested.
    pub(super) fn retry_after(&self) -> Duration {
        match self {
            Self::NotExecuted { retry_after, .. } => *retry_after,
            Self::Unreachable { .. } | Self::ResponseLost { .. } | Self::Refused { .. } | Self::BelowMinimum { .. } => {
                Duration::ZERO
            }
        }
    }

    /// Converts the failure that ended a request to an error. `earlier_response_lost`: the response to an earlier
    /// attempt was lost.
    pub(super) fn into_error(self, kind: RequestKind, earlier_response_lost: bool) -> Error {
        let changes = kind.is_write();
        let may_have_effect = changes && earlier_response_lost && !self.is_catalog_rejection();
        match self {
            Self::Unreachable { message }
            | Self::NotExecuted { message, .. }
            | Self::ResponseLost { message, .. }
            | Self::Refused { message, .. }
            | Self::BelowMinimum { message }
                if may_have_effect =>
            {
                Error::OutcomeUnknown { message }
            }
            Self::Unreachable { message } => Error::Unavailable { reason: None, message },
            Self::NotExecuted { reason, message, .. } => Error::Unavailable {
                reason: Some(reason),
                message,
            },
            Self::ResponseLost { message, .. } if changes => Error::OutcomeUnknown { message },
            Self::ResponseLost { message, .. } => Error::Deadline { message },
            Self::Refused { reason, message } => Error::refused(reason, message),
            Self::BelowMinimum { message } => Error::BelowMinimum { message },
        }
    }

    /// Whether the state of the member does not contain the requested object.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                reason: Reason::NotFound | Reason::LeaseNotFound,
                ..
            }
        )
    }

    pub(super) fn is_catalog_rejection(&self) -> bool {
        matches!(self, Self::Refused { reason, .. } if is_catalog_rejection(*reason))
    }
}

/// Whether the state machine rejects a command for this reason. It retains such a rejection under the request key and
/// returns it for each repetition. An earlier attempt with a lost response was therefore rejected, too.
///
/// This excludes `LIMIT_EXCEEDED`: not every such rejection is retained, and an earlier attempt may still succeed.
pub(crate) fn is_catalog_rejection(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::NotFound | Reason::AlreadyExists | Reason::StaleGeneration
    )
}

/// Whether a connection has failed because the server responds, but not as expected.
pub(super) fn is_failed_handshake(error: &(dyn StdError + 'static)) -> bool {
    let io_error = error_chain(error).find_map(<dyn StdError>::downcast_ref::<io::Error>);
    io_error.is_some_and(|it| matches!(it.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof))
}

/// Whether the status was created on this side because of an error of type `E`.
fn is_caused_by<E: StdError + 'static>(status: &Status) -> bool {
    error_chain(status).any(<dyn StdError>::is::<E>)
}

/// Iterates over an error and its sources.
pub(crate) fn error_chain<'a>(
    error: &'a (dyn StdError + 'static),
) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_because_of_the_minimum_has_its_own_error() {
        let failure = Failure::from_status(&"10.0.0.1:7300".parse().unwrap(), &status::below_minimum("why"));
        let error = failure.into_error(RequestKind::Write, false);
        assert!(error.is_below_minimum() && !error.is_retryable(), "{error:?}");
        assert_eq!(error.to_string(), "why (BELOW_MINIMUM)");
    }

    #[test]
    fn server_without_the_called_method_is_named_in_the_error() {
        let address = "10.0.0.1:7400".parse().unwrap();
        let Failure::Refused { reason, message } = Failure::from_status(&address, &Status::unimplemented("")) else {
            panic!("an unimplemented call is not retried");
        };
        assert_eq!(reason, Reason::Unimplemented);
        assert!(
            message.contains("10.0.0.1:7400 does not implement this call"),
            "{message}"
        );
    }
}
