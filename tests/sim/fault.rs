//! The faults of a simulated cluster.

use std::time::Duration;

use crate::operator::Completion;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum FaultKind {
    /// Kills a process. Written data survives, synced or not.
    Kill,
    /// Cuts the power of a host. Unsynced data is lost.
    PowerLoss,
    /// Cuts the power of all hosts at once.
    PowerLossOfAll,
    /// Cuts the power of a host during a sync, of which only a part reaches the disk.
    TornWrite,
    /// Fails a sync. The node has to exit.
    FailingDisk,
    /// Makes syncs slow.
    SlowDisk,
    /// Fills a disk.
    FullDisk,
    /// Suspends a process, which does not notice it.
    Pause,
    /// Suspends a majority of the processes.
    PauseOfMost,
    /// Suspends all members and lease holders, as when a hypervisor suspends all machines.
    Suspension,
    /// Disconnects a member from the others. Messages in flight are lost.
    Isolation,
    /// Disconnects a member from the others. Messages in flight arrive later.
    HeldLinks,
    /// Drops all messages to a member, but none from it.
    InboundPartition,
    /// Drops all messages from a member, but none to it.
    OutboundPartition,
    /// Disconnects two members from each other, but not from the rest.
    BrokenLink,
    /// Leaves the leader a connection to a single other member, and isolates one more member. The remaining members
    /// could elect a leader.
    MinorityLeader,
    /// Disconnects a client from all members but one.
    CutOffClient,
    /// Delays the messages of one member by random times.
    SlowLinks,
    /// Delays some requests between members, so that they arrive in another order.
    LateRequests,
    /// Sends some requests of members and clients a second time later.
    RepeatedRequests,
    /// Withholds renewals from a member that follows the log, and then makes it the leader.
    MissedRenewals,
    /// Transfers leadership.
    Transfer,
    /// Stops a node gracefully.
    Stop,
    /// Destroys a member permanently, and replaces it by another node.
    Replacement,
    /// Adds a learner, and removes it again.
    Learner,
    /// Demotes a voter, and promotes it again.
    Demotion,
    /// Keeps a member away until the leader has purged the entries that it misses, so that it needs a snapshot.
    FarBehind,
    /// Suspends most lease holders at once for some time.
    ZoneLoss,
}

/// A fault that has begun and not ended.
#[derive(Debug)]
pub(crate) struct ActiveFault {
    pub(crate) kind: FaultKind,
    /// The hosts that are affected.
    pub(crate) hosts: Vec<usize>,
    /// When the fault ends, in simulated time; if absent, when the condition of [`FaultEnd`] is met.
    pub(crate) until: Option<Duration>,
    pub(crate) end: FaultEnd,
}

/// How a fault ends.
#[derive(Debug)]
pub(crate) enum FaultEnd {
    /// The hosts are restarted.
    Start,
    /// The processes continue, and suspended lease holders, too.
    Resume,
    /// The links are repaired. Each is a pair of host names.
    Repair(Vec<(String, String)>),
    /// The links are repaired when another host leads, or after a timeout.
    NewLeader {
        /// The links.
        links: Vec<(String, String)>,
        /// The timeout, in simulated time.
        until: Duration,
    },
    /// Held messages arrive.
    Release(Vec<(String, String)>),
    /// The latency of the links returns to normal.
    RestoreLatency(Vec<(String, String)>),
    /// Syncs return to their normal duration.
    FastDisk,
    /// The disk has space again.
    FreeDisk,
    /// The node has exited after a failed sync, loses unsynced data, and is restarted.
    Failed {
        /// Whether a random part of the unsynced data survives.
        torn: bool,
        /// When to fail the next sync of any kind, if the selected kind has not occurred by then.
        deadline: Duration,
    },
    /// The relay forwards requests unchanged.
    StopRelayFaults,
    /// The suspended lease holders continue.
    ResumeRenewals,
    /// The member without renewals becomes the leader.
    TransferLeadership,
    /// The member receives renewals again.
    RestoreRenewals,
    /// The operator's action has completed.
    Done(Completion),
    /// The node has exited, and is restarted.
    Stopped,
    /// The new host `by` is a voter.
    Replaced { by: usize },
    /// The log of the leader begins after the end of the host's log. The host is restarted.
    LogPurged,
    /// Like [`LogPurged`](Self::LogPurged), for a host that was disconnected instead of stopped, and is connected
    /// again. The leader retains entries for a follower that it still replicates to. If it has not purged them in time,
    /// the host is killed.
    LogPurgedOrTimeout {
        /// The links.
        links: Vec<(String, String)>,
        /// When the host is killed.
        kill_at: Duration,
    },
    /// The learner on this host is a member, and can be removed.
    LearnerJoined { host: usize },
}

// === impl FaultKind ===

impl FaultKind {
    /// All kinds of faults.
    pub(crate) const ALL: [Self; 28] = [
        Self::Kill,
        Self::PowerLoss,
        Self::PowerLossOfAll,
        Self::TornWrite,
        Self::FailingDisk,
        Self::SlowDisk,
        Self::FullDisk,
        Self::Pause,
        Self::PauseOfMost,
        Self::Suspension,
        Self::Isolation,
        Self::HeldLinks,
        Self::InboundPartition,
        Self::OutboundPartition,
        Self::BrokenLink,
        Self::MinorityLeader,
        Self::CutOffClient,
        Self::SlowLinks,
        Self::LateRequests,
        Self::RepeatedRequests,
        Self::MissedRenewals,
        Self::Transfer,
        Self::Stop,
        Self::Replacement,
        Self::Learner,
        Self::Demotion,
        Self::FarBehind,
        Self::ZoneLoss,
    ];

    /// Whether the fault needs a relay.
    pub(crate) const fn needs_relay(self) -> bool {
        matches!(self, Self::LateRequests | Self::RepeatedRequests | Self::MissedRenewals)
    }

    /// Fewest members with which a majority remains.
    pub(crate) const fn members_min(self) -> usize {
        if matches!(self, Self::MinorityLeader) { 5 } else { 3 }
    }

    /// Whether the fault lasts until the cluster has reached some state, for which it needs a quorum.
    pub(crate) const fn is_open_ended(self) -> bool {
        matches!(
            self,
            Self::TornWrite
                | Self::FailingDisk
                | Self::FullDisk
                | Self::Stop
                | Self::Replacement
                | Self::Learner
                | Self::Demotion
                | Self::FarBehind
        )
    }

    /// Name in reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::PowerLoss => "power-loss",
            Self::PowerLossOfAll => "power-loss-of-all",
            Self::TornWrite => "torn-write",
            Self::FailingDisk => "failing-disk",
            Self::SlowDisk => "slow-disk",
            Self::FullDisk => "full-disk",
            Self::Pause => "pause",
            Self::PauseOfMost => "pause-of-most",
            Self::Suspension => "suspension",
            Self::Isolation => "isolation",
            Self::HeldLinks => "held-links",
            Self::InboundPartition => "inbound-partition",
            Self::OutboundPartition => "outbound-partition",
            Self::BrokenLink => "broken-link",
            Self::MinorityLeader => "minority-leader",
            Self::CutOffClient => "cut-off-client",
            Self::SlowLinks => "slow-links",
            Self::LateRequests => "late-requests",
            Self::RepeatedRequests => "repeated-requests",
            Self::MissedRenewals => "missed-renewals",
            Self::Transfer => "transfer",
            Self::Stop => "stop",
            Self::Replacement => "replacement",
            Self::Learner => "learner",
            Self::Demotion => "demotion",
            Self::FarBehind => "far-behind",
            Self::ZoneLoss => "zone-loss",
        }
    }

    /// Minimum number of occurrences in 50 runs. A set of runs with fewer fails.
    pub(crate) const fn least_in_fifty(self) -> u64 {
        match self {
            // They wait for other faults to end, or take long.
            Self::Replacement | Self::Learner | Self::Demotion | Self::FarBehind => 12,
            // They need five members, or a relay, which one run in three has.
            Self::MinorityLeader | Self::LateRequests | Self::RepeatedRequests | Self::MissedRenewals => 8,
            Self::Kill
            | Self::PowerLoss
            | Self::PowerLossOfAll
            | Self::TornWrite
            | Self::FailingDisk
            | Self::SlowDisk
            | Self::FullDisk
            | Self::Pause
            | Self::PauseOfMost
            | Self::Suspension
            | Self::Isolation
            | Self::HeldLinks
            | Self::InboundPartition
            | Self::OutboundPartition
            | Self::BrokenLink
            | Self::CutOffClient
            | Self::SlowLinks
            | Self::Transfer
            | Self::ZoneLoss
            | Self::Stop => 15,
        }
    }
}
