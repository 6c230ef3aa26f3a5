//! Things that the sync skips or cannot do.

use std::{error::Error as StdError, fmt};

use quorate_client::{Error, Reason as Code};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) reason: Reason,
    pub(crate) message: String,
}

/// The label `reason` of the metric of problems.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// A side does not respond, or its address or certificate is wrong.
    Unavailable,
    Denied,
    /// A side rejects the request, such as for a quota, an admission policy or a missing CRD.
    Refused,
    /// The object has changed since it was read.
    Conflict,
    /// The API server has answered a write with the status 500.
    ServerError,
    InvalidName,
    InvalidAddress,
    /// A zone, a version or a UDP port is omitted, or a pod lacks the main port.
    InvalidValue,
    NoPorts,
    Limit,
    /// An object or instance with this name belongs to another owner, and is not changed.
    Foreign,
    /// An export is from another Quorate cluster, or an endpoint leads to another cluster.
    ClusterChanged,
}

impl Problem {
    pub(crate) fn new(reason: Reason, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { reason, message }
    }

    /// Classifies the error of a request to Quorate. `action` follows the word "cannot".
    pub(crate) fn of_quorate(action: impl fmt::Display, error: &Error) -> Self {
        let (reason, advice) = match (error, error.reason()) {
            (Error::AccessDenied { .. }, _) => (Reason::Denied, "; check the token and its rules"),
            (Error::WrongCluster { .. }, _) => (
                Reason::ClusterChanged,
                ", or restart the sync if that cluster is the successor",
            ),
            (_, Some(Code::UpgradePending | Code::Unimplemented)) => (
                Reason::Refused,
                "; the sync needs feature level 3: upgrade all members, and run `quorate upgrade finish`",
            ),
            (_, Some(Code::AlreadyExists)) => (Reason::Foreign, ""),
            (_, Some(Code::StaleGeneration | Code::NotFound | Code::LeaseNotFound | Code::LeaseLapsed)) => {
                (Reason::Conflict, "")
            }
            (Error::Refused { .. } | Error::InvalidArgument { .. }, _) => (Reason::Refused, ""),
            _ => (Reason::Unavailable, ""),
        };
        Self::new(reason, format!("cannot {action} in Quorate: {error}{advice}"))
    }

    /// Whether both are the same problem. The message of a passing error differs between attempts.
    pub(crate) fn repeats(&self, other: &Self) -> bool {
        let is_passing = matches!(
            self.reason,
            Reason::Unavailable | Reason::Conflict | Reason::ServerError
        );
        self.reason == other.reason && (is_passing || self.message == other.message)
    }
}

impl Reason {
    pub(crate) const ALL: [(Self, &str); 12] = [
        (Self::Unavailable, "unavailable"),
        (Self::Denied, "denied"),
        (Self::Refused, "refused"),
        (Self::Conflict, "conflict"),
        (Self::ServerError, "server_error"),
        (Self::InvalidName, "invalid_name"),
        (Self::InvalidAddress, "invalid_address"),
        (Self::InvalidValue, "invalid_value"),
        (Self::NoPorts, "no_ports"),
        (Self::Limit, "limit"),
        (Self::Foreign, "foreign"),
        (Self::ClusterChanged, "cluster_changed"),
    ];

    pub(crate) fn as_str(self) -> &'static str {
        let row = Self::ALL.iter().find(|(reason, _)| *reason == self);
        row.map_or("", |(_, name)| name)
    }
}

/// The message of an error, followed by those of its causes that it does not contain yet.
pub(crate) fn with_causes(error: &dyn StdError) -> String {
    let mut message = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| (*cause).source()) {
        let cause = cause.to_string();
        if !message.contains(&cause) {
            message = format!("{message}: {cause}");
        }
    }
    // The errors of the YAML parser continue with an excerpt of the file, which can contain credentials.
    message.lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use quorate_client::model::ClusterId;

    use super::*;

    #[test]
    fn another_cluster_is_not_hidden_behind_a_logged_outage() {
        let error = Error::WrongCluster {
            endpoint: "quorate:7300".to_owned(),
            expected: ClusterId::new(1),
            found: ClusterId::new(2),
        };
        let problem = Problem::of_quorate("watch", &error);
        assert!(!problem.repeats(&Problem::new(Reason::Unavailable, "down")));
        assert!(problem.message.contains("restart the sync"));
    }
}
