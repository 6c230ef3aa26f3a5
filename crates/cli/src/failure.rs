//! Errors of commands, with their exit codes.

use std::{io, path::Path, process::ExitCode};

use quorate_client::{Error, Reason};
use quorate_model::{InvalidValue, MemberAddress};

/// An error of a command. The message contains what to do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The command line is invalid. No request was sent.
    #[error("{0}")]
    Usage(String),
    /// The requested object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The command failed.
    #[error("{0}")]
    Failed(String),
    /// No member executed the request, or the state that the command waits for was not reached in time.
    #[error("{0}")]
    Unavailable(String),
    /// A write was sent, and its outcome is unknown.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// `lock run` has lost its lock.
    #[error("{0}")]
    LockLost(String),
    /// The write would leave too few available instances. It may succeed later.
    #[error("{0}")]
    BelowMinimum(String),
    /// The command of `lock run` or `run` cannot be started. The exit codes are those of shells.
    #[error("{message}")]
    NotStarted { message: String, is_missing: bool },
}

// === impl Failure ===

impl Failure {
    /// A file or directory cannot be written.
    pub(crate) fn unwritable(path: &Path, error: &io::Error) -> Self {
        Self::Failed(format!("cannot write {}: {error}", path.display()))
    }

    /// An option with an invalid value, or one that contradicts another option.
    pub(crate) fn invalid_flag(flag: &str, problem: &InvalidValue) -> Self {
        Self::Usage(format!("{flag}: {problem}"))
    }

    /// Converts the error of a request to members at `endpoints`.
    pub(crate) fn from_request_error(error: &Error, endpoints: &[MemberAddress]) -> Self {
        let message = error.to_string();
        match error {
            Error::InvalidArgument { .. } => Self::Usage(message),
            Error::Refused {
                reason: Reason::NotFound | Reason::LeaseNotFound | Reason::MemberNotFound,
                ..
            } => Self::NotFound(message),
            Error::Unavailable { .. } | Error::Deadline { .. } => {
                let addresses: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
                Self::Unavailable(format!("{message} (--endpoints {})", addresses.join(",")))
            }
            Error::OutcomeUnknown { .. } => Self::OutcomeUnknown(message),
            Error::BelowMinimum { .. } => Self::BelowMinimum(message),
            // The enum is non-exhaustive: later versions of the client may add errors.
            Error::Refused { .. }
            | Error::AccessDenied { .. }
            | Error::SessionLost { .. }
            | Error::WrongCluster { .. }
            | Error::BadAnswer { .. }
            | _ => Self::Failed(message),
        }
    }

    /// The exit code of the command.
    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.code())
    }

    const fn code(&self) -> u8 {
        match self {
            Self::Failed(_) => 1,
            Self::Usage(_) => 2,
            Self::NotFound(_) => 3,
            Self::Unavailable(_) => 4,
            Self::OutcomeUnknown(_) => 5,
            Self::LockLost(_) => 6,
            Self::BelowMinimum(_) => 7,
            Self::NotStarted { is_missing: false, .. } => 126,
            Self::NotStarted { is_missing: true, .. } => 127,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_errors_are_mapped_to_exit_codes() {
        let message = || "why".to_owned();
        let refused = |reason| Error::Refused {
            reason,
            message: message(),
        };
        let cases = [
            (refused(Reason::StaleGeneration), 1),
            (refused(Reason::Unimplemented), 1),
            (refused(Reason::AlreadyExists), 1),
            (
                Error::BadAnswer {
                    endpoint: message(),
                    problem: message(),
                },
                1,
            ),
            (Error::InvalidArgument { message: message() }, 2),
            (refused(Reason::NotFound), 3),
            (refused(Reason::LeaseNotFound), 3),
            (refused(Reason::MemberNotFound), 3),
            (
                Error::Unavailable {
                    reason: None,
                    message: message(),
                },
                4,
            ),
            (Error::Deadline { message: message() }, 4),
            (Error::OutcomeUnknown { message: message() }, 5),
            (Error::BelowMinimum { message: message() }, 7),
        ];
        for (error, code) in cases {
            assert_eq!(Failure::from_request_error(&error, &[]).code(), code, "{error}");
        }
    }

    #[test]
    fn unavailable_error_contains_the_endpoints() {
        let endpoints = ["127.0.0.1:1".parse().unwrap(), "127.0.0.1:2".parse().unwrap()];
        let failure = Failure::from_request_error(
            &Error::Unavailable {
                reason: None,
                message: "why".to_owned(),
            },
            &endpoints,
        );
        assert!(
            failure
                .to_string()
                .ends_with("why (--endpoints 127.0.0.1:1,127.0.0.1:2)"),
            "{failure}"
        );
    }
}
