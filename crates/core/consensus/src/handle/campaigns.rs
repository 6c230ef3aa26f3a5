//! Delays the campaigns of this voter beyond the election timeout of raft.
//!
//! A campaign aborts the election before it. So a voter waits for the slow disks that an election needs, and longer
//! after each failed election. A sick voter also abstains for a while: it lets better voters campaign first.

use tokio::time::Instant;

use super::Consensus;
use crate::{
    health::{Reason, Topology, advantage},
    type_config::Vote,
};

/// The delay stops growing after this number of failed elections, at 7 minimum election timeouts.
const FAILED_ELECTIONS_MAX: u64 = 3;

/// The recent elections and leaders.
#[derive(Debug)]
pub(super) struct Campaigns {
    /// The vote of this member, and when it last changed.
    vote: (Option<Vote>, Instant),
    /// The term of the last leader, or the first term that this process has seen.
    led_term: Option<u64>,
    /// When another member was last known to have a leader.
    led_at: Instant,
    /// When the next step of an election would have been reported, after the last sync of a slow disk.
    disks_idle_from: Instant,
}

// === impl Campaigns ===

impl Campaigns {
    pub(super) fn new() -> Self {
        Self {
            vote: (None, Instant::now()),
            led_term: None,
            led_at: Instant::now(),
            disks_idle_from: Instant::now(),
        }
    }

    /// Decides whether this member may campaign until the next tick.
    pub(super) fn tick(&mut self, consensus: &Consensus, topology: &Topology) {
        let timing = consensus.timing;
        let now = Instant::now();
        let vote = consensus.newest_vote();
        if self.vote.0 != vote {
            self.vote = (vote, now);
        }
        let term = vote.map_or(0, |vote| vote.leader_id.term);
        if vote.is_some_and(|vote| vote.committed) {
            self.led_term = Some(term);
        }
        if topology.leader().is_some() {
            self.led_at = now;
        }
        let abstains = is_sick(consensus, topology) && now - self.led_at < timing.abstention();
        consensus.health.abstains.set(abstains);

        // The election of the current term is still running.
        let failed = term
            .saturating_sub(*self.led_term.get_or_insert(term))
            .saturating_sub(1);
        let backoff = timing.election_min * ((1 << failed.min(FAILED_ELECTIONS_MAX)) - 1);
        if topology.are_disks_busy(consensus.identity.member_id) {
            self.disks_idle_from = now + timing.election_max;
        }
        let has_waited = now >= self.disks_idle_from.max(self.vote.1) + backoff;
        let may_campaign = has_waited && !abstains;
        // Each call wakes raft.
        if consensus.raft.runtime_config().is_elect_enabled() != may_campaign {
            consensus.raft.runtime_config().elect(may_campaign);
        }
    }
}

/// Whether this member may miss a working leader by chance, would slow an election down, or would hand over afterwards.
/// A leader whose hand-over has failed has the longest log, and would often win.
fn is_sick(consensus: &Consensus, topology: &Topology) -> bool {
    let own = consensus.identity.member_id;
    let leader = consensus.leader();
    let fitness = topology.fitness(own);
    // The last report of a failed leader is still good, and the members notice the failure at different times.
    let mut rivals = topology.rivals(own).filter(|(id, _)| Some(*id) != leader);
    let is_own_term = |term| consensus.newest_vote() == Some(Vote::new_committed(term, own.get()));
    let hand_over = consensus.health.hand_over();
    consensus.health.lossy.get()
        || hand_over.is_some_and(|(last, _)| last.count > 0 && is_own_term(last.term))
        || fitness.is_outpaced()
        || rivals.any(|(_, rival)| advantage(rival, fitness).is_some_and(|reason| reason != Reason::FewerVoters))
}
