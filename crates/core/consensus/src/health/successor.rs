//! Chooses the voter that should lead instead of the leader. All functions are pure.
//!
//! A successor is clearly better in one of these respects, and not worse in an earlier one:
//!
//! | The leader | The successor |
//! |---|---|
//! | has no working links to a majority | has them |
//! | commits nothing, beyond the time that the disks need | has a majority without the leader |
//! | needs lossy links for a majority | has a majority without loss |
//! | works with fewer voters | has links without loss to more |
//! | is short of disk space | has space, and links without loss to as many voters |
//!
//! Except in the first row, it has the committed entries. A slow disk is no reason: the followers commit without the
//! disk of the leader, while an election would block that member for several syncs.

use std::{cmp::Reverse, fmt};

use quorate_model::MemberId;
use quorate_state::applied_entry::LeaderCause;

use super::{Fitness, LinkState, SLOW_SYNC, Topology};

/// Why another voter would lead better, from the most to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    NoMajority,
    NoNewConnections,
    CommitStalled,
    PacketLoss,
    FewerVoters,
    LowDisk,
}

/// A voter that is clearly better than the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) id: MemberId,
    pub(crate) reason: Reason,
    pub(crate) fitness: Fitness,
}

/// Returns the best voter that is clearly better than `leader`.
///
/// A successor has to be current, unless the leader has no majority: such a leader cannot bring a voter up to date.
pub(crate) fn choose_successor(
    topology: &Topology,
    leader: MemberId,
    is_current: impl Fn(MemberId) -> bool,
) -> Option<Successor> {
    let own = topology.fitness(leader);
    let is_stalled = topology.is_stalled(leader);
    let successors = topology.rivals(leader).filter_map(|(id, fitness)| {
        let is_steady = |other| other != leader && topology.link(id, other) <= LinkState::Unsteady;
        let stall = (is_stalled && topology.voters.is_majority(is_steady)).then_some(Reason::CommitStalled);
        let reason = advantage(fitness, own).into_iter().chain(stall).min()?;
        (reason == Reason::NoMajority || is_current(id)).then_some(Successor { id, reason, fitness })
    });
    successors.min_by_key(|successor| (successor.reason, rank(successor.fitness), !is_current(successor.id)))
}

/// Returns why `rival` is clearly better than `leader`, if it is.
///
/// A rival that is better in one respect is not worse in a more urgent respect, so leadership cannot move in a circle.
/// Unsteady links are a margin for the noise of measurements.
pub(crate) fn advantage(rival: Fitness, leader: Fitness) -> Option<Reason> {
    let is_steady = rival.quorum_link <= LinkState::Unsteady;
    if rival.quorum_link.works() && leader.quorum_link > LinkState::EstablishedOnly {
        Some(Reason::NoMajority)
    } else if rival.quorum_link.works() && leader.quorum_link == LinkState::EstablishedOnly {
        Some(Reason::NoNewConnections)
    } else if rival.quorum_link == LinkState::Good && leader.quorum_link == LinkState::Lossy {
        Some(Reason::PacketLoss)
    } else if is_steady && rival.steady_voters > leader.voters_reached {
        Some(Reason::FewerVoters)
    } else if is_steady && rival.steady_voters == leader.voters_reached {
        (leader.is_short_of_space && !rival.is_short_of_space).then_some(Reason::LowDisk)
    } else {
        None
    }
}

/// Orders voters from the best leader to the worst.
pub(crate) fn rank(fitness: Fitness) -> impl Ord {
    (
        fitness.quorum_link.max(LinkState::Unsteady),
        Reverse(fitness.voters_reached),
        fitness.is_short_of_space,
        fitness.sync >= SLOW_SYNC,
    )
}

impl Reason {
    pub(crate) fn cause(self) -> LeaderCause {
        match self {
            Self::NoMajority => LeaderCause::NoMajority,
            Self::NoNewConnections => LeaderCause::NoNewConnections,
            Self::CommitStalled => LeaderCause::CommitStalled,
            Self::PacketLoss => LeaderCause::PacketLoss,
            Self::FewerVoters => LeaderCause::FewerVoters,
            Self::LowDisk => LeaderCause::LowDisk,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoMajority => "this member has no working links to a majority",
            Self::NoNewConnections => "new connections between this member and a majority fail",
            Self::CommitStalled => "this member cannot commit its entries",
            Self::PacketLoss => "the links of this member lose packets",
            Self::FewerVoters => "another voter has working links to more voters",
            Self::LowDisk => "this member is short of disk space",
        })
    }
}
