//! The leadership of this member, and the sets of voters that elect a leader.

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use quorate_model::{Leadership, MemberId};

use super::{Consensus, ServerMetrics, member_id};
use crate::{type_config::leadership, voter_sets::VoterSets};

impl Consensus {
    /// Returns the leadership of this member if it leads and has applied an entry of its term. Its view then contains
    /// all writes that earlier leaders acknowledged.
    pub fn own_leadership(&self) -> Option<Leadership> {
        self.own_leadership_in(&self.raft.server_metrics().borrow_watched())
    }

    fn own_leadership_in(&self, metrics: &ServerMetrics) -> Option<Leadership> {
        let id = &metrics.vote.leader_id;
        let leads = metrics.state == ServerState::Leader && id.node_id == metrics.id;
        (leads && self.log_clock.has_begun(id)).then(|| leadership(id))
    }

    /// Waits until this member leads, and returns its leadership.
    pub async fn wait_elected(&self) -> Leadership {
        let mut server_changes = self.server_changes.clone();
        let mut progress = self.metrics();
        loop {
            if let Some(leadership) = self.own_leadership() {
                return leadership;
            }
            let leads = self.raft.server_metrics().borrow_watched().state == ServerState::Leader;
            // A leadership begins with its first applied entry.
            let runs = if leads {
                progress.changed().await.is_ok()
            } else {
                server_changes.changed().await.is_ok()
            };
            if !runs {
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
        let sets = sets.map(|set| set.iter().filter_map(|id| member_id(Some(*id))).collect());
        VoterSets::new(
            stored.log_id().as_ref().map_or(0, |log_id| log_id.index),
            sets.collect(),
        )
    }
}
