//! Status of a raft node and its cluster.

use std::time::Duration;

use openraft::ServerState;
use quorate_model::{LogIndex, MemberAddress, MemberId, MemberLabel, Term};

use crate::type_config::MemberInfo;

/// The status of a raft node and its cluster, as far as the node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Current role of the node.
    pub role: Role,
    /// Current term.
    pub term: Term,
    /// The leader, if the node knows one.
    pub leader: Option<MemberId>,
    /// Index of the last log entry.
    pub last_log: LogIndex,
    /// Index of the last applied entry.
    pub applied: LogIndex,
    /// Members, ordered by id.
    pub members: Vec<Member>,
}

/// The view that a node has of its cluster, which is part of every response to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    /// Current term.
    pub term: Term,
    /// The leader and its client address, if the leader is a known member.
    pub leader: Option<(MemberId, MemberAddress)>,
    /// Log index of the last membership that the node knows.
    pub members_index: LogIndex,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// Addresses and target role.
    pub info: MemberInfo,
    /// Current role in the membership.
    pub role: MemberRole,
    /// Index of the last entry that is durable on the member. Known to the leader only.
    pub matched: Option<LogIndex>,
    /// Time since its last response. Known to the leader only, and absent for the leader itself.
    pub last_heard: Option<Duration>,
    /// Free bytes on its disk. Known to the leader only, and absent if the member has not reported them recently.
    pub free_disk_bytes: Option<u64>,
}

/// Role of a member in the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberRole {
    /// A member with a vote.
    Voter,
    /// A member that receives the log and has no vote.
    Learner,
}

/// Role of a node in raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The leader.
    Leader,
    /// A voter that follows a leader.
    Follower,
    /// A voter in an election.
    Candidate,
    /// A member that receives the log and has no vote.
    Learner,
    /// Raft has stopped.
    Stopped,
}

impl Member {
    /// Returns its id and name for messages.
    pub fn label(&self) -> MemberLabel {
        self.info.label(self.id.get())
    }
}

impl From<ServerState> for Role {
    fn from(state: ServerState) -> Self {
        match state {
            ServerState::Leader => Self::Leader,
            ServerState::Follower => Self::Follower,
            ServerState::Candidate => Self::Candidate,
            ServerState::Learner => Self::Learner,
            ServerState::Shutdown => Self::Stopped,
        }
    }
}
