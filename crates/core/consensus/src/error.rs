//! Errors of proposals, reads and membership changes. The variant determines whether a retry is safe.

use quorate_model::{MemberAddress, MemberId, MemberLabel};

/// A command was not applied, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The member does not lead. The command was not appended anywhere: it is safe to retry at the leader, which is
    /// named if it is known.
    #[error("not the leader")]
    NotLeader(Option<MemberId>),
    /// The command was not appended, and a retry fails too: the leader cannot decode it, or it is too long.
    #[error("{0}")]
    Refused(String),
    /// The command was not appended before the deadline: too many bytes were queued before it.
    #[error("the command was not appended in time: the log of the leader is overloaded")]
    TimedOut,
    /// The command was not appended: it makes the state grow, and the disk of a voter is nearly full.
    #[error("the cluster is read-only for writes that make it grow: {0}")]
    ReadOnly(String),
    /// The command may or may not have taken effect, or may still do so.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

/// A linearizable read cannot be confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// The member does not lead.
    #[error("not the leader")]
    NotLeader(Option<MemberId>),
    /// The leader could not be reached, or could not reach a quorum.
    #[error("leadership is not confirmed: {0}")]
    Unconfirmed(String),
}

/// A change of membership was not made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The member does not lead.
    #[error("not the leader")]
    NotLeader(Option<MemberId>),
    /// Another change is in progress and has to finish first.
    #[error("another membership change is in progress")]
    InProgress,
    /// The change is not possible; contains the reason.
    #[error("{0}")]
    Refused(String),
    /// The change may or may not have been made.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
}

/// An operation of an operator on the membership failed, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Nothing changed: the member does not lead.
    #[error("not the leader")]
    NotLeader(Option<MemberId>),
    /// Nothing changed, and a retry can succeed: another change is in progress, or a member that the leader needs is
    /// unreachable.
    #[error("{0}")]
    Busy(String),
    /// Nothing changed, and a retry fails until the reason is removed.
    #[error("{0}")]
    Refused(String),
    /// The change may or may not take effect.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// Nothing changed: the member does not exist.
    #[error("the member does not exist")]
    NotFound,
}

/// The raft node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An older member runs below the feature level that this version serves.
    #[error("cannot start beside the member at {address}: {problem}")]
    OutdatedCluster {
        /// Its peer address.
        address: MemberAddress,
        /// The cause, and what to do.
        problem: String,
    },
    /// The configured timing is inconsistent.
    #[error(
        "the raft timing is inconsistent ({0}): correct heartbeat_ms, election_timeout_min_ms and \
         election_timeout_max_ms in the configuration"
    )]
    Timing(String),
    /// The log, the vote and the snapshots are inconsistent, or cannot be read. The number of members in the cluster is
    /// unknown at this point.
    #[error(
        "the raft log, the vote and the snapshots are inconsistent or damaged ({0}): move the data directory \
         away and join again as a new member, with `--join ADDRESS --replace ID` and the id of this one; if this is \
         the only member of its cluster, restore a saved snapshot with `quorate snapshot restore`"
    )]
    Storage(String),
    /// The log ends before an entry that this member had acknowledged to another one. If it voted, committed entries
    /// could be lost. The other member shows that this is not a cluster of one.
    #[error(
        "the log of this member has lost entries that it had acknowledged: it ends {log_end}, but member \
         {acknowledged_to} received an acknowledgement of {acknowledged}. Move the data directory away and join again \
         as a new member, with `--join ADDRESS --replace {member}`, or without --replace after `quorate member remove \
         {member}`"
    )]
    EntriesLost {
        /// This member.
        member: MemberId,
        /// The end of its log.
        log_end: String,
        /// The member that received the acknowledgement.
        acknowledged_to: MemberLabel,
        /// The acknowledged entry.
        acknowledged: String,
    },
    /// Another process runs with the same data: the data directory was copied.
    #[error(
        "another process at {address} already runs as member {member}, and this one at {own_address} has a copy of its \
         data: keep one of the two; to add a node, give it an empty data directory and let it join"
    )]
    SecondProcess {
        /// The member id of both processes.
        member: MemberLabel,
        /// Peer address of the other process.
        address: MemberAddress,
        /// The peer address that this process advertises.
        own_address: MemberAddress,
    },
    /// The cluster could not be bootstrapped.
    #[error("the cluster could not be bootstrapped ({0}): start the node again to finish the bootstrap")]
    Bootstrap(String),
}
