//! The read index: the log index that a linearizable read has to wait for, confirmed by a quorum.
//!
//! A follower includes its vote and last log index in the request, which is the information that a heartbeat would
//! return. If the leader and that follower are a quorum, no other member is contacted.
//!
//! That is safe, because a later leader needs the votes of a quorum, and every quorum contains one of the two members:
//!
//! - The follower reads its vote after the start of the read, from raft and not from its metrics, which lag behind.
//! - The leader compares it with its own vote when the request arrives, which is later.
//! - So no later leader was elected when the request was sent. This leader knows all earlier commits once it has
//!   committed an entry of its own term.
//!
//! A member that has lost entries may also have lost its vote. So its log must not end before the position that it has
//! acknowledged. No clock is involved, but openraft has to change its vote in memory before it responds to a candidate.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use openraft::{
    LinearizerOption, RaftState, ServerState,
    errors::{LinearizableReadError, RaftError},
};
use quorate_model::{LogIndex, MemberId};
use tokio::time::timeout;

use super::{Consensus, member_id};
use crate::{
    confirmations::Confirmation,
    error::ReadIndexError,
    type_config::{RaftPosition, TypeConfig},
};

/// The member that requests a read index, and its raft position.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Follower {
    pub(crate) id: MemberId,
    pub(crate) position: RaftPosition,
}

impl Consensus {
    /// Returns the read index. `leader`, which is this member or one hop away, confirms it with a quorum after the
    /// call.
    #[boxed]
    pub async fn read_index(&self, leader: MemberId, time_left: Duration) -> Result<LogIndex, ReadIndexError> {
        if leader == self.identity.member_id {
            return self.read_index_locally(None, time_left).await;
        }
        let result = tokio::select! {
            biased;
            result = timeout(time_left, self.forward_read_index(leader)) => result,
            () = self.wait_replaced(leader) => return Err(ReadIndexError::NotLeader(None)),
        };
        result.unwrap_or_else(|_| {
            Err(unconfirmed(format!(
                "leader {}: no response in time",
                self.label(leader)
            )))
        })
    }

    /// Waits for the next read index that comes with a heartbeat. Leaders of version 0.4.0 send none.
    pub async fn next_confirmation(&self) -> Option<Confirmation> {
        let mut confirmations = self.health.confirmations.last.subscribe();
        confirmations.changed().await.ok()?;
        *confirmations.borrow()
    }

    async fn forward_read_index(&self, leader: MemberId) -> Result<LogIndex, ReadIndexError> {
        let member = self.member(leader).ok_or(ReadIndexError::NotLeader(None))?;
        // Read from raft itself: the metrics may be older than its last vote.
        let position = self.read_raft_state(RaftPosition::of).await;
        let position = position.map_err(|fatal| unconfirmed(fatal.to_string()))?;
        self.peer_channels
            .read_index(leader.get(), &member.info, position)
            .await
    }

    /// Returns the read index if this member leads. `requester` is the member that sent the request, if it was another
    /// one.
    pub(crate) async fn read_index_locally(
        &self,
        requester: Option<Follower>,
        time_left: Duration,
    ) -> Result<LogIndex, ReadIndexError> {
        let confirmed = async {
            if let Some(requester) = requester
                && let Some(index) = self.confirm_with_follower(requester).await
            {
                return Ok(index);
            }
            self.confirm_with_quorum().await
        };
        let confirmed = timeout(time_left, confirmed).await;
        confirmed.unwrap_or_else(|_| Err(unconfirmed("no quorum responded in time".to_owned())))
    }

    /// Confirms the leadership with heartbeats to the other members.
    async fn confirm_with_quorum(&self) -> Result<LogIndex, ReadIndexError> {
        // With an age of zero, only responses to messages that are sent from now on count.
        let option = LinearizerOption::new(Some(Duration::ZERO), true);
        match self.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Ok(LogIndex::new(linearizer.read_log_id().index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ReadIndexError::NotLeader(member_id(forward.leader_id)))
            }
            Err(error) => Err(unconfirmed(error.to_string())),
        }
    }

    /// Returns the read index if this member and `follower` are a quorum. No other member is contacted.
    async fn confirm_with_follower(&self, follower: Follower) -> Option<LogIndex> {
        // A follower that lost acknowledged entries confirms nothing, just as its vote does not count.
        let RaftPosition { vote, last_log } = follower.position;
        if !self
            .acked_positions
            .has_all_acked(follower.id.get(), vote.leader_id, last_log)
        {
            return None;
        }
        let own_id = self.identity.member_id.get();
        let confirmed = self.read_raft_state(move |state| confirmed_index(state, own_id, follower));
        confirmed.await.ok().flatten()
    }
}

// === impl RaftPosition ===

impl RaftPosition {
    fn of(state: &RaftState<TypeConfig>) -> Self {
        Self {
            vote: *state.vote_ref(),
            last_log: state.log_ids.last().map_or(0, |last| last.index),
        }
    }
}

/// Returns the committed index of `state`, which covers all writes that were acknowledged when `follower` sent its
/// request. `None` unless this member, `own_id`, leads, `follower` follows it, and the two are a quorum.
fn confirmed_index(state: &RaftState<TypeConfig>, own_id: u64, follower: Follower) -> Option<LogIndex> {
    let vote = state.vote_ref();
    let leads = state.server_state == ServerState::Leader && vote.committed && vote.leader_id.node_id == own_id;
    if !leads || follower.position.vote != *vote {
        return None;
    }
    let membership = state.membership_state.effective().membership();
    let mut configs = membership.get_joint_config().iter();
    let both = [own_id, follower.id.get()];
    let is_quorum = configs.all(|voters| both.iter().filter(|id| voters.contains(id)).count() > voters.len() / 2);
    // A leader knows the entries that earlier leaders committed once it has committed an entry of its own term.
    let committed = state
        .local_committed()
        .filter(|last| last.leader_id == vote.leader_id)?;
    is_quorum.then(|| LogIndex::new(committed.index))
}

fn unconfirmed(problem: String) -> ReadIndexError {
    ReadIndexError::Unconfirmed(problem)
}
