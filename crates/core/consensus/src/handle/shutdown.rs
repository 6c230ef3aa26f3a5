//! Transfer of leadership, shutdown, and detection of a raft node that has failed.

use std::{cmp::Reverse, time::Duration};

use async_recursion::async_recursion as boxed;
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use quorate_model::MemberId;
use quorate_state::applied_entry::LeaderCause;
use tokio::time::timeout;

use super::Consensus;
use crate::Succession;
use crate::{
    causes::Cause,
    health::rank,
    status::{Member, MemberRole, Role},
};

impl Consensus {
    /// Stops raft.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft().shutdown().await {
            tracing::error!(%error, "raft did not stop cleanly");
        }
    }

    /// Waits until raft has failed, and returns the reason. The process must then stop: its state no longer changes.
    pub async fn wait_stopped(&self) -> String {
        let mut changes = self.server_changes.clone();
        while changes.changed().await.is_ok() {}
        match &self.metrics().borrow_watched().running_state {
            Err(fatal) => fatal.to_string(),
            Ok(()) => "raft has ended".to_owned(),
        }
    }
}

impl Succession<'_> {
    /// Transfers leadership to the best follower, and waits for another leader. Does nothing on a
    /// member that does not lead or has no responsive follower.
    pub async fn step_down(self, time_left: Duration) {
        if let Some(successor) = self.transfer_candidate() {
            self.hand_over(successor, LeaderCause::Shutdown, time_left).await;
        }
    }

    /// Transfers leadership to the voter `to`, and returns the next leader, which can be this member again; `None` if
    /// there is none in time. Writes fail in between, so `to` must be reachable and must not lag behind.
    pub async fn transfer_leadership(self, to: MemberId, time_left: Duration) -> Option<MemberId> {
        self.hand_over(to, LeaderCause::Transfer, time_left).await
    }

    /// Like `Succession::transfer_leadership`, with the reason that the timeline shows.
    #[boxed]
    pub async fn hand_over(&self, to: MemberId, reason: LeaderCause, time_left: Duration) -> Option<MemberId> {
        let label = self.consensus.label(to);
        tracing::info!(%to, name = label.name(), "transferring leadership");
        let vote = self.consensus.raft.server_metrics().borrow_watched().vote;
        let mut cause = Cause::from(reason);
        // A shutdown does not wait for the request of an operator that is in progress.
        if reason != LeaderCause::Shutdown {
            cause.author = self.consensus.health.causes.of_change().author;
        }
        if vote.leader_id.node_id == self.consensus.identity.member_id.get() {
            self.consensus.health.causes.note_end(vote.leader_id.term, cause);
        }
        self.consensus.raft().trigger().transfer_leader(to.get()).await.ok()?;
        self.consensus.transfers.send_replace(Some((vote, to)));
        let handed_over = self.consensus.wait_server_metrics(|metrics| {
            let has_ended = metrics.state != ServerState::Leader || metrics.vote != vote;
            has_ended && metrics.current_leader.is_some()
        });
        if timeout(time_left, handed_over).await.is_err() {
            tracing::warn!(%to, name = label.name(), "the transfer of leadership timed out");
            return None;
        }
        self.consensus.leader()
    }

    /// Whether a follower has responded to one of the last heartbeats, so that it can take over.
    pub fn is_responsive(self, follower: &Member) -> bool {
        // The last response may be as old as the heartbeat that is in flight and the one before it.
        let recently = 2 * self.consensus.timing.heartbeat_timeout();
        follower.last_heard.is_some_and(|silence| silence < recently)
    }

    /// Returns the responsive voter with the best links and disk, if this member leads. Among equal voters, the longest
    /// log decides, and then the latest response: the other voters may have stopped since.
    pub fn transfer_candidate(self) -> Option<MemberId> {
        let status = self.consensus.status();
        if status.role != Role::Leader {
            return None;
        }
        let others = status.members.iter().filter(|member| Some(member.id) != status.leader);
        let voters = others.filter(|member| member.role == MemberRole::Voter && self.is_responsive(member));
        let topology = self.consensus.monitoring().topology();
        let fitness = |member: &Member| Reverse(rank(topology.fitness(member.id)));
        voters
            .max_by_key(|member| (fitness(member), member.matched, Reverse(member.last_heard)))
            .map(|member| member.id)
    }
}
