//! The type configuration of openraft, with short names for the derived types.

use std::fmt;

use bytes::Bytes;
use openraft::{EntryPayload, alias, entry::RaftPayload, impls};
use quorate_model::{Leadership, LogTime, MemberAddress, MemberId, MemberLabel, MemberName, Revision, Term, ZoneName};
use quorate_state::Outcome;

use crate::causes::Cause;

/// The content of a log entry, with what its leader has added for the timeline.
#[derive(Debug, Clone, PartialEq)]
pub struct Payload {
    pub(crate) content: Content,
    /// Milliseconds since the Unix epoch; 0 below feature level 4.
    pub(crate) wall_ms: u64,
    /// Only entries without a command have one.
    pub(crate) cause: Option<Cause>,
}

/// An encoded command with the timestamp of the leader that proposed it. Followers store and forward both unchanged.
#[derive(Clone, PartialEq, Eq)]
pub struct EncodedCommand {
    stamp: LogTime,
    bytes: Bytes,
}

/// Result of an applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Revision of its log entry.
    pub revision: Revision,
    /// Outcome of the command.
    pub outcome: Outcome,
}

/// Data of a member in the membership, besides its id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// The name. Absent below feature level 3, and until the node of a member that an operator added has started.
    pub name: Option<MemberName>,
    /// The failure domain in its configuration. Absent below feature level 4.
    pub zone: Option<ZoneName>,
    /// The address for other members.
    pub peer_address: MemberAddress,
    /// The address for clients.
    pub client_address: MemberAddress,
    /// The role that it gets once it has caught up.
    pub target_role: TargetRole,
}

/// The role that a member gets once it has caught up. It is part of the membership, so that a new leader continues
/// unfinished changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TargetRole {
    /// A voter.
    #[default]
    Voter,
    /// A permanent learner: a read replica.
    Learner,
    /// The successor of this member. It replaces that member in one membership change, and takes over its role.
    Successor(MemberId),
    /// A learner that may get the vote of a silent voter. The two then exchange their target roles.
    Spare,
}

openraft::declare_raft_types!(
    /// The openraft type configuration of Quorate.
    pub TypeConfig:
        D = EncodedCommand,
        R = Option<Applied>,
        NodeId = u64,
        Node = MemberInfo,
        Payload = Payload,
        AsyncRuntime = crate::runtime::NodeRuntime,
);

pub(crate) type Content = EntryPayload<EncodedCommand, Membership>;
pub(crate) type LeaderId = impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, MemberInfo>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;

/// The vote and the end of the log of a member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RaftPosition {
    /// The vote, which contains the leader that the member follows.
    pub(crate) vote: Vote,
    /// Index of its last entry; 0 if the log is empty.
    pub(crate) last_log: u64,
}

/// The member with an id of raft.
pub(crate) fn member_id(id: Option<u64>) -> Option<MemberId> {
    id.and_then(|id| id.try_into().ok())
}

// === impl Payload ===

impl Payload {
    /// The membership, if the entry contains one.
    pub fn membership(&self) -> Option<Membership> {
        self.get_membership()
    }
}

impl From<Content> for Payload {
    fn from(content: Content) -> Self {
        Self {
            content,
            wall_ms: 0,
            cause: None,
        }
    }
}

impl RaftPayload for Payload {
    type D = EncodedCommand;
    type Membership = Membership;

    fn blank() -> Self {
        Content::Blank.into()
    }

    fn with_normal(self, data: EncodedCommand) -> Self {
        Content::Normal(data).into()
    }

    fn with_membership(self, membership: Membership) -> Self {
        Content::Membership(membership).into()
    }

    fn get_membership(&self) -> Option<Membership> {
        self.content.get_membership()
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.content, f)
    }
}

// === impl EncodedCommand ===

impl EncodedCommand {
    /// Adds the timestamp of the proposing leader to the result of [`quorate_state::Command::encode`].
    pub fn new(stamp: LogTime, bytes: Bytes) -> Self {
        Self { stamp, bytes }
    }

    /// The log time at which the command was proposed. Zero, which never advances the log time, for entries from before
    /// log time existed.
    pub fn stamp(&self) -> LogTime {
        self.stamp
    }

    /// The encoded command.
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The encoded command.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

impl fmt::Debug for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for EncodedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "command of {} bytes at {}", self.bytes.len(), self.stamp)
    }
}

// === impl TargetRole ===

impl TargetRole {
    /// Whether a member in this role stays in the cluster without a vote.
    pub fn stays_learner(self) -> bool {
        matches!(self, Self::Learner | Self::Spare)
    }
}

// === impl MemberInfo ===

impl MemberInfo {
    /// Returns the label of the member `id` for messages.
    pub fn label(&self, id: u64) -> MemberLabel {
        MemberLabel::new(id, self.name.as_ref())
    }
}

impl fmt::Display for MemberInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.peer_address.fmt(f)
    }
}

/// Converts the leader id of openraft. Raft ids of members start at 1.
pub(crate) fn leadership(id: &LeaderId) -> Leadership {
    Leadership {
        term: Term::new(id.term),
        leader: MemberId::try_from(id.node_id).unwrap_or(MemberId::FIRST),
    }
}
