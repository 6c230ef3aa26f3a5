//! Decides when a leader hands over to its successor, so that leadership does not flap.
//!
//! A hand-over has helped if no voter is better than the new leader for 20 s. Otherwise the pause before the next one
//! doubles, from 3 s for broken links, and from 90 s for other faults. A leader that an operator has chosen stays while
//! it commits and gets no worse.

use std::time::Duration;

use quorate_model::MemberId;
use tokio::time::Instant;

use super::{Fitness, LinkState, Reason, Successor, rank};

/// How long a leader without a majority waits: after an outage, the tests of all links succeed within this time.
const NO_MAJORITY_FOR: Duration = Duration::from_millis(1_250);

/// How long a leader with a majority waits: longer than all members need to notice the same fault, or its end.
const BETTER_FOR: Duration = Duration::from_secs(5);

/// How long a leader waits for a successor with lossy links. If all links lose packets, some are down by chance.
const LOSSY_SUCCESSOR_FOR: Duration = Duration::from_secs(10);

/// A hand-over has helped if no voter is better than the new leader for this time, in which every fault is noticed.
const HELPED_AFTER: Duration = Duration::from_secs(20);

/// The first pause before a hand-over for broken links or a full disk, which do not move with the leadership.
const BROKEN_LINKS_PAUSE: Duration = Duration::from_secs(3);

/// The first pause before a hand-over for slowness, which the load of a leader may cause on any member. With doubling,
/// three hand-overs fit into ten minutes.
const SLOWNESS_PAUSE: Duration = Duration::from_secs(90);

/// Pauses stop doubling at 96 seconds and 48 minutes.
const DOUBLINGS_MAX: u32 = 5;

/// The last hand-over in the cluster. Members pass it on, so that a leader continues the pauses of its predecessors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HandOver {
    /// The term of the leader that made this record.
    pub(crate) term: u64,
    /// The voter that an operator has chosen for the next term.
    pub(crate) chosen: Option<MemberId>,
    /// The automatic hand-overs since the last hand-over that helped.
    pub(crate) count: u32,
}

/// The observations of one leadership.
#[derive(Debug)]
pub(crate) struct HandOverTimer {
    /// The best fitness in this leadership. An operator who chose this leader has accepted it.
    best: Fitness,
    /// The reason for a hand-over at the last observation, and since when it applies.
    reason: (Option<Reason>, Instant),
    /// The last time at which no voter was better.
    unrivalled_at: Instant,
}

/// The next step of a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Stay,
    /// The last hand-over has helped, so the next hand-over needs no pause.
    ResetPause,
    HandOver(Successor),
}

// === impl HandOverTimer ===

impl HandOverTimer {
    pub(crate) fn new(own: Fitness, now: Instant) -> Self {
        Self {
            best: own,
            reason: (None, now),
            unrivalled_at: now,
        }
    }

    /// Whether the leader works with a majority, and as well as it ever did in this leadership.
    pub(crate) fn is_unchanged(&mut self, own: Fitness) -> bool {
        self.best = std::cmp::min_by_key(self.best, own, |fitness| rank(*fitness));
        own.quorum_link.works() && rank(own) == rank(self.best)
    }

    /// Takes the current successor, and the last hand-over with its time.
    pub(crate) fn decide(
        &mut self,
        successor: Option<Successor>,
        last: Option<(HandOver, Instant)>,
        now: Instant,
    ) -> Decision {
        let reason = successor.map(|successor| successor.reason);
        if self.reason.0 != reason {
            self.reason = (reason, now);
        }
        let last = last.filter(|(last, _)| last.count > 0);
        let Some(successor) = successor else {
            self.unrivalled_at = now;
            let has_helped = last.is_some() && now - self.reason.1 >= HELPED_AFTER;
            return if has_helped {
                Decision::ResetPause
            } else {
                Decision::Stay
            };
        };
        let has_lasted = match (successor.fitness.quorum_link == LinkState::Lossy, successor.reason) {
            (true, _) => now - self.reason.1 >= LOSSY_SUCCESSOR_FOR,
            (false, Reason::NoMajority) if now - self.reason.1 >= NO_MAJORITY_FOR => true,
            (false, _) => now - self.unrivalled_at >= BETTER_FOR,
        };
        let pause = match successor.reason {
            Reason::NoMajority | Reason::NoNewConnections | Reason::FewerVoters | Reason::LowDisk => BROKEN_LINKS_PAUSE,
            Reason::CommitStalled | Reason::PacketLoss => SLOWNESS_PAUSE,
        };
        let has_paused = last.is_none_or(|(last, at)| now - at >= pause * (1 << (last.count - 1).min(DOUBLINGS_MAX)));
        if has_lasted && has_paused {
            Decision::HandOver(successor)
        } else {
            Decision::Stay
        }
    }
}
