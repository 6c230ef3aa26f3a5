//! Responses about upgrades of the cluster.

use quorate_model::{FeatureLevel, InvalidValue, MemberAddress, MemberId, TokenId};
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};

use super::{ClusterResponse, parse};

/// The progress of an upgrade of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The feature level of the cluster.
    pub level: FeatureLevel,
    /// The highest level that the cluster can be raised to once all members support it.
    pub target: FeatureLevel,
    /// The members, ordered by id.
    pub members: Vec<MemberVersion>,
}

/// The software version of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberVersion {
    /// The member.
    pub id: MemberId,
    /// Its address for other members.
    pub peer_address: MemberAddress,
    /// Its software version. Absent for the first release, and if the member does not respond.
    pub version: Option<String>,
    /// The highest feature level that it supports. Absent if the member does not respond.
    pub supported_level: Option<FeatureLevel>,
    /// The feature level that it has applied. Absent if the member does not respond.
    pub level: Option<FeatureLevel>,
    /// Why the member does not respond. Empty if it does.
    pub problem: String,
}

/// The result of finishing an upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpgradeFinished {
    /// The feature level of the cluster after the request.
    pub level: FeatureLevel,
    /// Whether the request raised it.
    pub changed: bool,
    /// The tokens that could save snapshots before feature level 3. They still can, and so read all keys.
    pub backup_tokens: Vec<TokenId>,
}

/// Converts a feature level. Levels above 255, of later versions, are shown as 255.
fn level(number: u32) -> FeatureLevel {
    FeatureLevel::new(u8::try_from(number).unwrap_or(u8::MAX))
}

impl TryFrom<pb::GetUpgradeResponse> for ClusterResponse<UpgradeStatus> {
    type Error = InvalidField;

    fn try_from(message: pb::GetUpgradeResponse) -> Result<Self, InvalidField> {
        let value = UpgradeStatus {
            level: level(message.feature_level),
            target: level(message.target_feature_level),
            members: parse::parse_list("members", message.members)?,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<pb::MemberVersion> for MemberVersion {
    type Error = InvalidField;

    fn try_from(member: pb::MemberVersion) -> Result<Self, InvalidField> {
        Ok(Self {
            id: member.member_id.try_into().field("member_id")?,
            peer_address: member.peer_address.parse().field("peer_address")?,
            version: (!member.version.is_empty()).then_some(member.version),
            supported_level: member.supported_feature_level.map(level),
            level: member.feature_level.map(level),
            problem: member.problem,
        })
    }
}

impl TryFrom<pb::FinishUpgradeResponse> for ClusterResponse<UpgradeFinished> {
    type Error = InvalidField;

    fn try_from(message: pb::FinishUpgradeResponse) -> Result<Self, InvalidField> {
        let ids: Result<_, InvalidValue> = message.backup_token_ids.iter().map(|id| id.parse()).collect();
        let value = UpgradeFinished {
            backup_tokens: ids.field("backup_token_ids")?,
            level: level(message.feature_level),
            changed: message.changed,
        };
        Self::new(message.header, value)
    }
}
