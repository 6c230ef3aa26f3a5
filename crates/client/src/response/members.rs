//! Responses about members.

use std::collections::BTreeMap;

use quorate_model::{LogIndex, MemberId, MemberNames, ZoneName};
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};

use super::{ClusterResponse, Member, parse};

/// The members as the leader sees them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberList {
    /// The members, ordered by id.
    pub members: Vec<Member>,
    /// The leader's last log index.
    pub last_log_index: LogIndex,
    /// Whether a change of the voters is in progress. The leader completes it.
    pub changing: bool,
    /// The names of the members.
    pub names: MemberNames,
    /// Their details.
    pub details: BTreeMap<MemberId, MemberDetails>,
}

/// Further properties of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberDetails {
    /// Its zone.
    pub zone: Option<ZoneName>,
    /// Whether it is a learner that takes the vote of a silent voter.
    pub spare: bool,
    /// Present in a [`MemberList`] while the member responds and is far behind the leader.
    pub catch_up: Option<CatchUp>,
}

/// The progress of a member that is catching up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CatchUp {
    /// The log entries that it lacks.
    pub entries_behind: u64,
    /// How much of a snapshot the leader has sent; 100 while the member installs it.
    pub snapshot_percent: Option<u32>,
}

/// Whether the cluster survives the loss of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ZoneSurvival {
    /// The zone.
    pub zone: ZoneName,
    /// The number of its voters.
    pub voters: u32,
    /// Whether the healthy voters of the other zones are a quorum; absent if that is unknown.
    pub survives: Option<bool>,
}

/// The result of changing the role of a member, or of replacing it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberChanged {
    /// For people: how the change has lowered the tolerance of failures, such as the loss of a zone.
    pub warnings: Vec<String>,
}

/// The target role of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum TargetRole {
    /// A voter, as soon as it has caught up.
    #[default]
    Voter,
    /// A learner: a replica that serves reads and never votes.
    Learner,
}

/// The result of adding a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAdded {
    /// The id that is reserved for it.
    pub member_id: MemberId,
    /// See [`MemberChanged`].
    pub warnings: Vec<String>,
}

/// The result of removing a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRemoved {
    /// Whether it was a member when the cluster received the request.
    pub existed: bool,
    /// See [`MemberChanged`].
    pub warnings: Vec<String>,
}

/// The result of transferring leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderTransferred {
    /// The new leader.
    pub leader_id: MemberId,
}

pub(super) fn names_of(members: &[pb::Member]) -> MemberNames {
    let names = members
        .iter()
        .filter_map(|member| Some((member.id.try_into().ok()?, member.name.parse().ok()?)));
    names.collect()
}

pub(super) fn details_of(members: &[pb::Member]) -> BTreeMap<MemberId, MemberDetails> {
    let entries = members.iter().filter_map(|member| {
        let details = MemberDetails {
            zone: member.zone.parse().ok(),
            spare: member.spare,
            catch_up: member.catch_up.as_ref().map(|progress| CatchUp {
                entries_behind: progress.entries_behind,
                snapshot_percent: progress.snapshot_percent,
            }),
        };
        Some((MemberId::try_from(member.id).ok()?, details))
    });
    entries.collect()
}

// === impl ZoneSurvival ===

impl ZoneSurvival {
    pub(super) fn parse(message: &pb::ZoneSurvival) -> Option<Self> {
        Some(Self {
            zone: message.zone.parse().ok()?,
            voters: message.voters,
            survives: message.survives,
        })
    }
}

// === impl TargetRole ===

impl TargetRole {
    /// Returns the name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        }
    }

    pub(super) fn parse(number: i32) -> Result<Self, InvalidField> {
        match pb::Calling::try_from(number) {
            Ok(pb::Calling::Unspecified | pb::Calling::Voter) => Ok(Self::Voter),
            Ok(pb::Calling::Learner) => Ok(Self::Learner),
            Err(_) => Err(parse::unknown_value("calling", number)),
        }
    }
}

impl From<TargetRole> for pb::Calling {
    fn from(target_role: TargetRole) -> Self {
        match target_role {
            TargetRole::Voter => Self::Voter,
            TargetRole::Learner => Self::Learner,
        }
    }
}

impl TryFrom<pb::ListMembersResponse> for ClusterResponse<MemberList> {
    type Error = InvalidField;

    fn try_from(message: pb::ListMembersResponse) -> Result<Self, InvalidField> {
        let value = MemberList {
            names: names_of(&message.members),
            details: details_of(&message.members),
            members: parse::parse_list("members", message.members)?,
            last_log_index: LogIndex::new(message.last_log_index),
            changing: message.changing,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<pb::AddMemberResponse> for ClusterResponse<MemberAdded> {
    type Error = InvalidField;

    fn try_from(message: pb::AddMemberResponse) -> Result<Self, InvalidField> {
        let member_id = message.member_id.try_into().field("member_id")?;
        let warnings = message.warnings;
        Self::new(message.header, MemberAdded { member_id, warnings })
    }
}

impl TryFrom<pb::RemoveMemberResponse> for ClusterResponse<MemberRemoved> {
    type Error = InvalidField;

    fn try_from(message: pb::RemoveMemberResponse) -> Result<Self, InvalidField> {
        let existed = message.existed;
        let warnings = message.warnings;
        Self::new(message.header, MemberRemoved { existed, warnings })
    }
}

impl TryFrom<pb::RecordBackupResponse> for ClusterResponse<()> {
    type Error = InvalidField;

    fn try_from(message: pb::RecordBackupResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, ())
    }
}

impl TryFrom<pb::UpdateMemberResponse> for ClusterResponse<()> {
    type Error = InvalidField;

    fn try_from(message: pb::UpdateMemberResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, ())
    }
}

impl TryFrom<pb::TransferLeaderResponse> for ClusterResponse<LeaderTransferred> {
    type Error = InvalidField;

    fn try_from(message: pb::TransferLeaderResponse) -> Result<Self, InvalidField> {
        let leader_id = message.leader_id.try_into().field("leader_id")?;
        Self::new(message.header, LeaderTransferred { leader_id })
    }
}

macro_rules! member_changed {
    ($($message:ty),+) => {$(
        impl TryFrom<$message> for ClusterResponse<MemberChanged> {
            type Error = InvalidField;

            fn try_from(message: $message) -> Result<Self, InvalidField> {
                let warnings = message.warnings;
                Self::new(message.header, MemberChanged { warnings })
            }
        }
    )+};
}

member_changed!(
    pb::ReplaceMemberResponse,
    pb::PromoteMemberResponse,
    pb::DemoteMemberResponse,
    pb::MakeSpareResponse
);
