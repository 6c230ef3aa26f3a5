//! Errors of the registry.

use std::time::Duration;

use quorate_consensus::SilentMember;
use quorate_model::{Epoch, FeatureLevel, Revision, SubscriptionId};
use quorate_state::Rejection;

use crate::deadline::DeadlinePassed;

/// The reason why a request failed.
///
/// Nothing was changed, except perhaps with [`Error::OutcomeUnknown`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The state machine rejected the command, or would reject it.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The state machine rejected an atomic batch because of one instance.
    #[error("{instance}: {rejection}")]
    BatchRejected {
        /// The key of the instance.
        instance: String,
        /// The reason.
        rejection: Rejection,
    },
    /// The command does not fit in a log entry.
    #[error("the request takes {len} bytes in the log, and the limit is {max}: split it, or shorten its fields")]
    TooLarge {
        /// The length of the command in bytes.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// This member has reached a limit.
    #[error(
        "this member has reached its limit of {what}: retry in {} ms, or use another member",
        retry_after.as_millis()
    )]
    Overloaded {
        /// The operations that have reached their limit, with their number.
        what: String,
        /// The time after which a retry makes sense.
        retry_after: Duration,
    },
    /// The history cannot keep the values that a write has to leave there.
    #[error(
        "no rollback could undo this change, because the history is too small or has the depth 0, nothing was done: \
         confirm it as permanent (`--permanent`, or no `undoable` in the APIs)"
    )]
    NotUndoable,
    /// The cluster is read-only: it rejects writes that need more space.
    #[error("the cluster is read-only ({reason}), nothing was done: free disk space, or remove instances")]
    ReadOnly {
        /// The reason why it is read-only.
        reason: String,
    },
    /// No leader accepted the request before the deadline.
    #[error(
        "no leader accepted the request in time, nothing was done: retry, and check the members if the error persists"
    )]
    NoLeader,
    /// No leader accepted the request before the deadline, and some members do not respond.
    #[error(
        "no leader accepted the request in time, nothing was done ({silence}): a majority of the voters must run and \
         reach each other"
    )]
    MembersSilent {
        /// The members that do not respond.
        silence: String,
    },
    /// No quorum confirmed the leader before the deadline.
    #[error("no quorum confirmed the leader in time ({problem}): retry, or use another member")]
    NoQuorum {
        /// The error of the last attempt.
        problem: String,
    },
    /// This member does not know the token, and cannot find out whether the token is new.
    #[error(
        "this member does not know the token, and no quorum confirms its state: use another member, or check the token"
    )]
    UnconfirmedToken,
    /// The JWT was valid when the request or stream began. Its client usually has the next one already.
    #[error("the JWT of this request or stream is no longer valid: repeat the request with the current one")]
    OutdatedJwt,
    /// Access is open, which the [policy](crate::AccessPolicy) of this member does not allow.
    #[error("this member serves no clients, because {obstacle}")]
    AccessIsOpen {
        /// The cause, and what to do.
        obstacle: &'static str,
    },
    /// A read requests a state of another epoch.
    #[error(
        "the requested state is of epoch {requested}, and the cluster is in epoch {current}: it was restored from a \
         snapshot; discard cached revisions"
    )]
    EpochMismatch {
        /// The requested epoch.
        requested: Epoch,
        /// The epoch of the cluster.
        current: Epoch,
    },
    /// A read requests a revision that the cluster has not reached.
    #[error(
        "the cluster is at revision {reached}, and has not reached {requested}: check whether that revision is from \
         another cluster"
    )]
    RevisionAhead {
        /// The requested revision.
        requested: Revision,
        /// The revision of the cluster.
        reached: Revision,
    },
    /// The deadline passed before anything was done.
    #[error("the deadline passed before anything was done: retry, or use another member")]
    DeadlineExceeded,
    /// The leader does not support the command, because it runs an older version.
    #[error("the leader does not support the request, nothing was done: {problem}; upgrade all members")]
    Refused {
        /// The message of the leader.
        problem: String,
    },
    /// This member or the leader is shutting down.
    #[error("a member is shutting down ({problem}), nothing was done: use another member")]
    Stopping {
        /// The member that is shutting down, or its message.
        problem: String,
    },
    /// The write may have been applied, or may be applied later.
    #[error("{problem}: the write may or may not take effect")]
    OutcomeUnknown {
        /// The error that left the outcome open.
        problem: String,
    },
    /// The membership does not allow this change.
    #[error("{reason}")]
    MembershipRefused {
        /// The reason, and how to resolve it.
        reason: String,
    },
    /// The membership cannot be changed at present.
    #[error("the membership cannot be changed now ({problem}), nothing was done: retry in a moment")]
    MembershipBusy {
        /// What blocks the change.
        problem: String,
    },
    /// The request needs a newer feature level than the cluster uses.
    #[error(
        "the request needs feature level {required}, and the cluster uses {level}: upgrade all members, then run \
         `quorate upgrade finish`"
    )]
    UpgradePending {
        /// The level that the request needs.
        required: FeatureLevel,
        /// The level in use.
        level: FeatureLevel,
    },
    /// The request needs a token, and has none.
    #[error("the request has no token")]
    NoToken,
    /// Access is enforced, and the caller has no valid token.
    #[error("{problem}")]
    Unauthenticated {
        /// The problem with its token, and what to do.
        problem: String,
    },
    /// The roles of the caller do not allow the request.
    #[error("the token lacks the permission `{permission}`: add it to a role of the token")]
    PermissionDenied {
        /// The missing permission.
        permission: String,
    },
    /// No role allows the request.
    #[error("{problem}")]
    Forbidden {
        /// The rule that the request breaks.
        problem: String,
    },
    /// A web page of another site may have caused the request.
    #[error("{problem}")]
    ForeignOrigin {
        /// The missing proof, and what to do.
        problem: String,
    },
    /// The change of roles, tokens or enforcement is not possible.
    #[error("{reason}")]
    AccessChangeRefused {
        /// The reason, and how to resolve it.
        reason: String,
    },
    /// The audit cannot record the request.
    #[error("this member cannot write its audit log, nothing was done: free disk space, or use another member")]
    AuditUnavailable,
    /// No instance matches the target of the request.
    #[error("{problem}")]
    NoMatch {
        /// The target, and what to do.
        problem: String,
    },
    /// The member does not exist.
    #[error("{problem}")]
    MemberNotFound {
        /// Which member does not exist.
        problem: String,
    },
    /// A subscription has the id of an existing one.
    #[error("subscription {id} exists already: unsubscribe first, or use another id")]
    SubscriptionInUse {
        /// The id.
        id: SubscriptionId,
    },
    /// A stream has reached the limit of subscriptions.
    #[error("the stream has reached the limit of {max} subscriptions: watch a prefix, or open another stream")]
    TooManySubscriptions {
        /// The limit.
        max: usize,
    },
    /// The timeline does not cover the requested time.
    #[error("{problem}")]
    OutsideTimeline {
        /// The reason, with the nearest possible time.
        problem: String,
    },
    /// A bug.
    #[error("internal error: {problem}; please report this bug")]
    Internal {
        /// The violated assumption.
        problem: String,
    },
}

// === impl Error ===

impl Error {
    /// This member is shutting down.
    pub(crate) fn stopping() -> Self {
        Self::Stopping {
            problem: "this member".to_owned(),
        }
    }

    /// Adds the members that do not respond to the message, if they may be the cause of the error.
    #[must_use]
    pub(crate) fn with_silent_members(mut self, silent: &[SilentMember]) -> Self {
        if silent.is_empty() {
            return self;
        }
        let silence = describe_silent(silent);
        if self == Self::NoLeader {
            return Self::MembersSilent { silence };
        }
        if let Self::NoQuorum { problem } | Self::OutcomeUnknown { problem } = &mut self {
            *problem = format!("{problem}; {silence}");
        }
        self
    }

    /// An applied command has an outcome of another kind. This error must not imply that nothing was done.
    pub(crate) fn outcome_mismatch() -> Self {
        Self::OutcomeUnknown {
            problem: "the outcome does not match the proposed command".to_owned(),
        }
    }
}

/// Lists the members that do not respond, with the time since their last response, and mentions the reads that need no
/// quorum.
fn describe_silent(silent: &[SilentMember]) -> String {
    let members = silent.iter().map(|member| {
        let seconds = member.silent_for.as_secs();
        format!("{} for {seconds} s", member.label)
    });
    let members = members.collect::<Vec<_>>().join(", ");
    format!("silent members: {members}; stale reads still work, except with tokens at a member that has restarted")
}

impl From<DeadlinePassed> for Error {
    fn from(DeadlinePassed: DeadlinePassed) -> Self {
        Self::DeadlineExceeded
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn errors_without_a_quorum_list_the_silent_members() {
        let silent = [(2, 12), (3, 14)].map(|(id, seconds)| SilentMember {
            label: quorate_model::MemberLabel::new(id, None),
            silent_for: Duration::from_secs(seconds),
        });
        let problem = || "no response in time".to_owned();
        for error in [
            Error::NoLeader,
            Error::NoQuorum { problem: problem() },
            Error::OutcomeUnknown { problem: problem() },
        ] {
            assert_eq!(error.clone().with_silent_members(&[]), error);
            let message = error.with_silent_members(&silent).to_string();
            assert!(message.contains("silent members: 2 for 12 s, 3 for 14 s"), "{message}");
            assert!(message.contains("stale read"), "{message}");
        }
        assert_eq!(
            Error::DeadlineExceeded.with_silent_members(&silent),
            Error::DeadlineExceeded
        );
    }
}
