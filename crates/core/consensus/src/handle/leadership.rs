//! The leadership of this member, and the sets of voters that elect a leader.

use std::collections::BTreeSet;

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use quorate_model::{Leadership, MemberId};

use super::{Consensus, ServerMetrics, member_id};
use crate::type_config::leadership;

/// The sets of voters. A quorum needs a majority of each: there is one set, or two in a joint configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VoterSets {
    /// Log index of the membership: a greater index is a later membership.
    pub index: u64,
    sets: Vec<BTreeSet<MemberId>>,
}

// === impl VoterSets ===

impl VoterSets {
    /// Creates the voter sets of the membership at `index`.
    pub fn new(index: u64, sets: Vec<BTreeSet<MemberId>>) -> Self {
        Self { index, sets }
    }

    /// Whether the members that satisfy `members` are a majority of each set.
    pub fn is_majority(&self, members: impl Fn(MemberId) -> bool) -> bool {
        let is_majority = |set: &BTreeSet<MemberId>| set.iter().filter(|id| members(**id)).count() * 2 > set.len();
        !self.sets.is_empty() && self.sets.iter().all(is_majority)
    }

    /// Returns the highest value that a majority of each set has reached.
    pub fn reached_by_majority(&self, value: impl Fn(MemberId) -> u64) -> u64 {
        let reached_in_set = |set: &BTreeSet<MemberId>| {
            let mut values: Vec<u64> = set.iter().map(|id| value(*id)).collect();
            values.sort_unstable();
            // The values are in ascending order: this value and the ones after it belong to a majority.
            values.get((values.len().saturating_sub(1)) / 2).copied().unwrap_or(0)
        };
        self.sets.iter().map(reached_in_set).min().unwrap_or(0)
    }

    /// Returns all voters.
    pub fn voters(&self) -> BTreeSet<MemberId> {
        self.sets.iter().flatten().copied().collect()
    }
}

impl Consensus {
    /// Returns the leadership of this member if it leads and has applied an entry of its term. Its view then contains
    /// all writes that earlier leaders acknowledged.
    pub fn own_leadership(&self) -> Option<Leadership> {
        // The server metrics still show a leader after raft has failed.
        let runs = self.metrics().borrow_watched().running_state.is_ok();
        let leadership = self.own_leadership_in(&self.raft.server_metrics().borrow_watched());
        leadership.filter(|_| runs)
    }

    fn own_leadership_in(&self, metrics: &ServerMetrics) -> Option<Leadership> {
        let id = &metrics.vote.leader_id;
        let leads = metrics.state == ServerState::Leader && id.node_id == metrics.id;
        (leads && self.log_clock.has_begun(id)).then(|| leadership(id))
    }

    /// Waits until this member leads, and returns its leadership.
    pub async fn wait_elected(&self) -> Leadership {
        let (mut metrics, mut progress) = (self.raft.server_metrics(), self.metrics());
        loop {
            if let Some(leadership) = self.own_leadership() {
                return leadership;
            }
            let leads = metrics.borrow_watched().state == ServerState::Leader;
            // A leadership begins with its first applied entry.
            let changed = if leads {
                progress.changed().await
            } else {
                metrics.changed().await
            };
            if changed.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until this leadership of this member has ended.
    pub async fn wait_deposed(&self, leadership: Leadership) {
        let deposed = self.wait_server_metrics(|metrics| self.own_leadership_in(metrics) != Some(leadership));
        tokio::select! {
            () = deposed => {}
            _died = self.wait_stopped() => {}
        }
    }

    /// Waits until another member than `leader` leads, in a later term than the term at this call: `leader` may have
    /// been reported by a member with a newer term.
    pub fn wait_replaced(&self, leader: MemberId) -> impl Future<Output = ()> {
        let term = self.raft.server_metrics().borrow_watched().vote.leader_id.term;
        self.wait_server_metrics(move |now| {
            now.vote.leader_id.term > term && now.current_leader.is_some_and(|id| id != leader.get())
        })
    }

    /// Returns the voter sets of the last membership that this member knows.
    pub fn voter_sets(&self) -> VoterSets {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let sets = stored.membership().get_joint_config().iter();
        VoterSets {
            index: stored.log_id().as_ref().map_or(0, |log_id| log_id.index),
            sets: sets
                .map(|set| set.iter().filter_map(|id| member_id(Some(*id))).collect())
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    fn voter_sets(sets: &[&[u64]]) -> VoterSets {
        let sets = sets.iter().map(|set| set.iter().map(|id| member(*id)).collect());
        VoterSets::new(7, sets.collect())
    }

    #[test]
    fn majority_needs_a_majority_of_each_set() {
        let joint = voter_sets(&[&[1, 2, 3], &[3, 4, 5]]);
        let is_majority = |ids: &[u64]| joint.is_majority(|id| ids.contains(&id.get()));
        assert!(is_majority(&[1, 3, 4]));
        assert!(!is_majority(&[1, 2, 3]));
        assert!(!voter_sets(&[]).is_majority(|_| true));
    }

    #[test]
    fn majority_reaches_the_median_of_each_set() {
        let values = |id: MemberId| id.get() * 10;
        assert_eq!(voter_sets(&[&[1]]).reached_by_majority(values), 10);
        assert_eq!(voter_sets(&[&[1, 2]]).reached_by_majority(values), 10);
        assert_eq!(voter_sets(&[&[1, 2, 3]]).reached_by_majority(values), 20);
        assert_eq!(voter_sets(&[&[1, 2, 3, 4]]).reached_by_majority(values), 20);
        assert_eq!(voter_sets(&[&[1, 2, 3], &[3, 4, 5]]).reached_by_majority(values), 20);
        assert_eq!(voter_sets(&[]).reached_by_majority(values), 0);
    }
}
