//! Problems of a cluster, as operators see them.

use quorate_model::MemberId;

/// A fault that a member has observed, with its remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The kind of the fault.
    pub kind: ProblemKind,
    /// The member that has the fault; absent if the fault is not that of one member.
    pub member: Option<MemberId>,
    /// What is wrong, with the names of the members.
    pub message: String,
    /// What an operator should do.
    pub advice: String,
}

/// The kind of a [`Problem`], from the most to the least severe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// This member reaches no majority of the voters, and no member that it reaches has a leader.
    NoQuorum,
    /// A majority of the voters is connected, and has no leader.
    NoLeader,
    /// The leader has entries that it cannot commit.
    CommitStalled,
    /// No majority of the voters has disk space, so the cluster rejects writes that add data.
    ReadOnly,
    /// No member has contact with a member.
    MemberDown,
    /// A member is short of disk space or of inodes.
    LowDisk,
    /// A running member accepts no connections from some members.
    NoConnections,
    /// A link delivers only short messages.
    LargePacketsLost,
    /// A link loses or delays many messages.
    PacketLoss,
    /// The syncs of a member are slow, or do not end.
    SlowDisk,
    /// The wall clock of a member differs from the median of the voters.
    WrongClock,
    /// A member cannot reach checked instances that other members reach.
    InstancesUnreachable,
    /// A member has not caught up with a leader.
    NotReady,
    /// An exchange of a voter for a spare is due, and this leader cannot make it.
    ExchangeBlocked,
    /// A spare has a fault with which this leader would give it no vote.
    SpareNotReady,
    /// This member cannot write its audit file.
    AuditFailing,
    /// Access is enforced, and the peer port of this member still accepts plain text.
    PeerPortOpen,
    /// A certificate of this member expires soon, or has expired.
    CertificateExpires,
    /// This member cannot use a changed certificate.
    CertificateNotLoaded,
    /// The certificate of this member is not valid for the address that it advertises to clients.
    CertificateLacksAddress,
    /// A token that is in use expires soon, or has just expired.
    TokenExpires,
    /// A service has lost all its available instances, or has fewer than its minimum.
    ServiceDown,
}

// === impl ProblemKind ===

impl ProblemKind {
    /// The kinds with which all writes through this member fail.
    pub const OUTAGES: [Self; 3] = [Self::NoQuorum, Self::NoLeader, Self::CommitStalled];

    /// The name in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoQuorum => "no-quorum",
            Self::NoLeader => "no-leader",
            Self::CommitStalled => "commit-stalled",
            Self::ReadOnly => "read-only",
            Self::MemberDown => "member-down",
            Self::LowDisk => "low-disk",
            Self::NoConnections => "no-connections",
            Self::LargePacketsLost => "large-packets-lost",
            Self::PacketLoss => "packet-loss",
            Self::SlowDisk => "slow-disk",
            Self::WrongClock => "wrong-clock",
            Self::InstancesUnreachable => "instances-unreachable",
            Self::NotReady => "not-ready",
            Self::ExchangeBlocked => "exchange-blocked",
            Self::SpareNotReady => "spare-not-ready",
            Self::AuditFailing => "audit-failing",
            Self::PeerPortOpen => "peer-port-open",
            Self::CertificateExpires => "certificate-expires",
            Self::CertificateNotLoaded => "certificate-not-loaded",
            Self::CertificateLacksAddress => "certificate-lacks-address",
            Self::TokenExpires => "token-expires",
            Self::ServiceDown => "service-down",
        }
    }
}
