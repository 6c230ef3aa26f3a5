//! The verdict of a member about its cluster, and the problems that it knows.

use quorate_model::MemberId;
use quorate_proto::cluster as pb;

/// The state of the cluster, as one member sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The member hides its details, or sends a verdict that this client does not know.
    #[default]
    Unknown,
    /// The member knows no problem.
    Healthy,
    /// There are problems, and the cluster commits writes.
    Degraded,
    /// Writes through this member fail. If it is isolated, they may succeed through other members.
    Unavailable,
}

/// A fault of the cluster or of a member, with its remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// A word for programs, such as `no-quorum` or `slow-disk`. Later versions may add kinds.
    pub kind: String,
    /// The member that has the fault; absent if the fault is not that of one member.
    pub member: Option<MemberId>,
    /// What is wrong, for people.
    pub message: String,
    /// What an operator should do.
    pub advice: String,
}

// === impl Verdict ===

impl Verdict {
    /// The name in lower case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }

    pub(super) fn from_name(name: &str) -> Self {
        let mut known = [Self::Healthy, Self::Degraded, Self::Unavailable].into_iter();
        known.find(|verdict| verdict.as_str() == name).unwrap_or_default()
    }
}

impl From<pb::Problem> for Problem {
    fn from(message: pb::Problem) -> Self {
        Self {
            kind: message.kind,
            member: message.member_id.try_into().ok(),
            message: message.message,
            advice: message.advice,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_later_verdicts_are_unknown() {
        let verdicts = ["", "recovering", "degraded"].map(Verdict::from_name);
        assert_eq!(verdicts, [Verdict::Unknown, Verdict::Unknown, Verdict::Degraded]);
    }
}
