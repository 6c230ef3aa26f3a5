//! The kinds of faults, and their requirements.

use quorate_tests::missing;

/// How the members of a cluster are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NetworkSetup {
    /// On this host, with a proxy in front of each listener.
    Host,
    /// Each member in its own network namespace.
    Namespaces,
}

/// Which member a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberRole {
    Leader,
    Follower,
}

/// Which connections a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectionKind {
    /// Between members.
    Peers,
    /// Between clients and members.
    Clients,
}

/// How connections are disturbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectionFault {
    /// All data is delayed by 50 to 500 ms each way.
    Delayed,
    /// Throughput is limited to 20 to 100 kB/s.
    Throttled,
    /// All data from and to one member is held back, without an error.
    BlackHole,
    /// Connections are reset in the middle of a response.
    Reset,
    /// One member has closed its side, and the other side is not notified.
    HalfOpen,
    /// One member accepts no new connections, and the existing ones are reset.
    NotAccepted,
}

/// Which packets between members are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PacketLoss {
    /// 30 % of all packets.
    Random,
    /// All packets between one member and the others.
    Partition(MemberRole),
    /// All packets to the leader.
    ToLeader,
    /// All packets from the leader.
    FromLeader,
    /// All packets between two members. The third one reaches both.
    Partial,
}

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FaultKind {
    /// SIGKILL of one member.
    Kill(MemberRole),
    /// SIGKILL of all members at once.
    KillAll,
    /// Repeated SIGKILL of a member while it opens its data.
    KillWhileOpening,
    /// SIGSTOP of one member for 1 to 5 s.
    Pause(MemberRole),
    /// SIGSTOP of two of three members for 1 to 5 s.
    PauseMajority,
    /// Connections are disturbed.
    Connections(ConnectionKind, ConnectionFault),
    /// Packets are lost.
    Packets(PacketLoss),
    /// A sync of the log fails once.
    SyncFails(MemberRole),
    /// Each sync of the log takes 0.3 to 3 s longer.
    SyncSlow(MemberRole),
    /// The wall clock of a member is a year off when it starts, and jumps while it runs.
    ClockJumps,
    /// A member is lost for good, and another one replaces it.
    Replace,
}

// === impl FaultKind ===

impl FaultKind {
    /// All kinds with their names.
    pub(super) const ALL: &[(Self, &str)] = &[
        (Self::Kill(MemberRole::Leader), "kill-leader"),
        (Self::Kill(MemberRole::Follower), "kill-follower"),
        (Self::KillAll, "kill-all"),
        (Self::KillWhileOpening, "kill-while-opening"),
        (Self::Pause(MemberRole::Leader), "pause-leader"),
        (Self::Pause(MemberRole::Follower), "pause-follower"),
        (Self::PauseMajority, "pause-majority"),
        (
            Self::Connections(ConnectionKind::Peers, ConnectionFault::Delayed),
            "peers-delayed",
        ),
        (
            Self::Connections(ConnectionKind::Peers, ConnectionFault::Throttled),
            "peers-throttled",
        ),
        (
            Self::Connections(ConnectionKind::Peers, ConnectionFault::BlackHole),
            "peers-black-hole",
        ),
        (
            Self::Connections(ConnectionKind::Peers, ConnectionFault::Reset),
            "peers-reset",
        ),
        (
            Self::Connections(ConnectionKind::Peers, ConnectionFault::HalfOpen),
            "peers-half-open",
        ),
        (
            Self::Connections(ConnectionKind::Peers, ConnectionFault::NotAccepted),
            "peers-not-accepted",
        ),
        (
            Self::Connections(ConnectionKind::Clients, ConnectionFault::Delayed),
            "clients-delayed",
        ),
        (
            Self::Connections(ConnectionKind::Clients, ConnectionFault::Throttled),
            "clients-throttled",
        ),
        (
            Self::Connections(ConnectionKind::Clients, ConnectionFault::BlackHole),
            "clients-black-hole",
        ),
        (
            Self::Connections(ConnectionKind::Clients, ConnectionFault::Reset),
            "clients-reset",
        ),
        (
            Self::Connections(ConnectionKind::Clients, ConnectionFault::HalfOpen),
            "clients-half-open",
        ),
        (
            Self::Connections(ConnectionKind::Clients, ConnectionFault::NotAccepted),
            "clients-not-accepted",
        ),
        (Self::Packets(PacketLoss::Random), "packet-loss"),
        (
            Self::Packets(PacketLoss::Partition(MemberRole::Leader)),
            "partition-leader",
        ),
        (
            Self::Packets(PacketLoss::Partition(MemberRole::Follower)),
            "partition-follower",
        ),
        (Self::Packets(PacketLoss::ToLeader), "one-way-to-leader"),
        (Self::Packets(PacketLoss::FromLeader), "one-way-from-leader"),
        (Self::Packets(PacketLoss::Partial), "partial-partition"),
        (Self::SyncFails(MemberRole::Leader), "sync-fails-leader"),
        (Self::SyncFails(MemberRole::Follower), "sync-fails-follower"),
        (Self::SyncSlow(MemberRole::Leader), "sync-slow-leader"),
        (Self::SyncSlow(MemberRole::Follower), "sync-slow-follower"),
        (Self::ClockJumps, "clock-jumps"),
        (Self::Replace, "replace-member"),
    ];

    /// The name of this kind.
    pub(super) fn name(self) -> &'static str {
        let found = Self::ALL.iter().find(|(kind, _)| *kind == self);
        found.expect("every kind is listed").1
    }

    /// The kind with this name.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|(_, its)| *its == name);
        found.map(|(kind, _)| *kind)
    }

    /// The network setup that this fault needs.
    pub(super) fn network_setup(self) -> NetworkSetup {
        match self {
            Self::Packets(_) => NetworkSetup::Namespaces,
            Self::Kill(_)
            | Self::KillAll
            | Self::KillWhileOpening
            | Self::Pause(_)
            | Self::PauseMajority
            | Self::Connections(..)
            | Self::SyncFails(_)
            | Self::SyncSlow(_)
            | Self::ClockJumps
            | Self::Replace => NetworkSetup::Host,
        }
    }

    /// A requirement of this fault that is missing on this machine, if any.
    pub(super) fn missing(self) -> Option<String> {
        match self {
            Self::Packets(_) => missing(&["ip", "nft"]),
            Self::SyncFails(_) | Self::SyncSlow(_) => missing(&["strace"]),
            Self::ClockJumps => missing(&["faketime"]),
            Self::Kill(_)
            | Self::KillAll
            | Self::KillWhileOpening
            | Self::Pause(_)
            | Self::PauseMajority
            | Self::Connections(..)
            | Self::Replace => None,
        }
    }
}

#[test]
fn every_fault_kind_has_a_unique_name() {
    for (kind, name) in FaultKind::ALL {
        assert_eq!(kind.name(), *name);
        assert_eq!(FaultKind::from_name(name), Some(*kind), "{name}");
    }
    assert_eq!(FaultKind::from_name("nothing"), None);
}
