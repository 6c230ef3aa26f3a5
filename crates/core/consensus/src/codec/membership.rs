//! Encoding of memberships. There are four formats; a newer one is used only for what the older ones cannot represent.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::MemberId;
use quorate_storage::CodecError;
use serde::{Deserialize, Serialize};

use super::{LogIdV1, decode, decode_as, encode, encode_as};
use crate::type_config::{MemberInfo, Membership, StoredMembership, TargetRole};

/// Schema of a stored membership that contains a successor.
const SUCCESSORS_SCHEMA: u8 = 2;

/// Schema of a stored membership that contains a name.
const NAMES_SCHEMA: u8 = 3;

/// Schema of a stored membership that contains a spare or a zone.
const SPARES_SCHEMA: u8 = 4;

/// Encodes the membership for a snapshot, with the log id of its entry.
pub(crate) fn encode_membership(membership: &StoredMembership) -> Result<Vec<u8>, CodecError> {
    let log_id = membership.log_id().as_ref().map(Into::into);
    let membership = membership.membership();
    let bytes = if has_spare_or_zone(membership) {
        let membership = membership.into();
        encode_as(SPARES_SCHEMA, &StoredMembershipV4 { log_id, membership })?
    } else if has_name(membership) {
        let membership = membership.into();
        encode_as(NAMES_SCHEMA, &StoredMembershipV3 { log_id, membership })?
    } else if has_successor(membership) {
        let membership = membership.into();
        encode_as(SUCCESSORS_SCHEMA, &StoredMembershipV2 { log_id, membership })?
    } else {
        let membership = membership.into();
        encode(&StoredMembershipV1 { log_id, membership })?
    };
    Ok(bytes.into())
}

/// Decodes the result of [`encode_membership`].
pub(crate) fn decode_membership(bytes: &[u8]) -> Result<StoredMembership, CodecError> {
    let (log_id, membership) = if bytes.first() == Some(&SPARES_SCHEMA) {
        let stored: StoredMembershipV4 = decode_as(SPARES_SCHEMA, bytes)?;
        (stored.log_id, stored.membership.try_into()?)
    } else if bytes.first() == Some(&NAMES_SCHEMA) {
        let stored: StoredMembershipV3 = decode_as(NAMES_SCHEMA, bytes)?;
        (stored.log_id, stored.membership.try_into()?)
    } else if bytes.first() == Some(&SUCCESSORS_SCHEMA) {
        let stored: StoredMembershipV2 = decode_as(SUCCESSORS_SCHEMA, bytes)?;
        (stored.log_id, stored.membership.try_into()?)
    } else {
        let stored: StoredMembershipV1 = decode(bytes)?;
        (stored.log_id, stored.membership.try_into()?)
    };
    Ok(StoredMembership::new(log_id.map(Into::into), membership))
}

/// Whether the membership needs the fourth format.
pub(super) fn has_spare_or_zone(membership: &Membership) -> bool {
    let mut infos = membership.nodes().map(|(_, info)| info);
    infos.any(|info| info.zone.is_some() || info.target_role == TargetRole::Spare)
}

/// Whether the membership needs the third format.
pub(super) fn has_name(membership: &Membership) -> bool {
    membership.nodes().any(|(_, info)| info.name.is_some())
}

/// Whether the membership needs the second format. All others keep the first one, so that their bytes do not change.
pub(super) fn has_successor(membership: &Membership) -> bool {
    let mut infos = membership.nodes().map(|(_, info)| info);
    infos.any(|info| matches!(info.target_role, TargetRole::Successor(_)))
}

// --- the frozen formats ---

#[derive(Serialize, Deserialize)]
struct StoredMembershipV1 {
    log_id: Option<LogIdV1>,
    membership: MembershipV1,
}

#[derive(Serialize, Deserialize)]
struct StoredMembershipV2 {
    log_id: Option<LogIdV1>,
    membership: MembershipV2,
}

#[derive(Serialize, Deserialize)]
struct StoredMembershipV3 {
    log_id: Option<LogIdV1>,
    membership: MembershipV3,
}

#[derive(Serialize, Deserialize)]
struct StoredMembershipV4 {
    log_id: Option<LogIdV1>,
    membership: MembershipV4,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MembershipV1 {
    configs: Vec<Vec<u64>>,
    members: Vec<MemberV1>,
}

#[derive(Serialize, Deserialize)]
struct MemberV1 {
    id: u64,
    peer_address: String,
    client_address: String,
    promote: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MembershipV2 {
    configs: Vec<Vec<u64>>,
    members: Vec<MemberV2>,
}

#[derive(Serialize, Deserialize)]
struct MemberV2 {
    id: u64,
    peer_address: String,
    client_address: String,
    target_role: TargetRoleV2,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MembershipV3 {
    configs: Vec<Vec<u64>>,
    /// Each member with its name.
    members: Vec<(MemberV2, Option<String>)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct MembershipV4 {
    configs: Vec<Vec<u64>>,
    /// Each member with its name and its zone.
    members: Vec<(MemberV2, Option<String>, Option<String>)>,
}

/// Append only: the position of a variant is its number on disk.
#[derive(Serialize, Deserialize)]
enum TargetRoleV2 {
    Voter,
    Learner,
    Successor(u64),
    Spare,
}

// --- conversions ---

impl From<&Membership> for MembershipV1 {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: configs(membership),
            members: membership.nodes().map(|(id, info)| MemberV1::new(*id, info)).collect(),
        }
    }
}

impl TryFrom<MembershipV1> for Membership {
    type Error = CodecError;

    fn try_from(membership: MembershipV1) -> Result<Self, CodecError> {
        let members = membership.members.into_iter().map(MemberV1::parse);
        parse(membership.configs, members.collect::<Result<_, _>>()?)
    }
}

impl From<&Membership> for MembershipV2 {
    fn from(membership: &Membership) -> Self {
        Self {
            configs: configs(membership),
            members: membership.nodes().map(|(id, info)| MemberV2::new(*id, info)).collect(),
        }
    }
}

impl TryFrom<MembershipV2> for Membership {
    type Error = CodecError;

    fn try_from(membership: MembershipV2) -> Result<Self, CodecError> {
        let members = membership.members.into_iter().map(MemberV2::parse);
        parse(membership.configs, members.collect::<Result<_, _>>()?)
    }
}

impl From<&Membership> for MembershipV3 {
    fn from(membership: &Membership) -> Self {
        let members = membership.nodes().map(|(id, info)| {
            let name = info.name.as_ref().map(ToString::to_string);
            (MemberV2::new(*id, info), name)
        });
        Self {
            configs: configs(membership),
            members: members.collect(),
        }
    }
}

impl TryFrom<MembershipV3> for Membership {
    type Error = CodecError;

    fn try_from(membership: MembershipV3) -> Result<Self, CodecError> {
        let members = membership.members.into_iter().map(|(member, name)| {
            let (id, info) = member.parse()?;
            let name = name.map(|name| name.parse()).transpose().map_err(CodecError::new)?;
            Ok((id, MemberInfo { name, ..info }))
        });
        parse(membership.configs, members.collect::<Result<_, CodecError>>()?)
    }
}

impl From<&Membership> for MembershipV4 {
    fn from(membership: &Membership) -> Self {
        let members = membership.nodes().map(|(id, info)| {
            let name = info.name.as_ref().map(ToString::to_string);
            let zone = info.zone.as_ref().map(ToString::to_string);
            (MemberV2::new(*id, info), name, zone)
        });
        Self {
            configs: configs(membership),
            members: members.collect(),
        }
    }
}

impl TryFrom<MembershipV4> for Membership {
    type Error = CodecError;

    fn try_from(membership: MembershipV4) -> Result<Self, CodecError> {
        let members = membership.members.into_iter().map(|(member, name, zone)| {
            let (id, info) = member.parse()?;
            let name = name.map(|name| name.parse()).transpose().map_err(CodecError::new)?;
            let zone = zone.map(|zone| zone.parse()).transpose().map_err(CodecError::new)?;
            Ok((id, MemberInfo { name, zone, ..info }))
        });
        parse(membership.configs, members.collect::<Result<_, CodecError>>()?)
    }
}

impl MemberV1 {
    fn new(id: u64, info: &MemberInfo) -> Self {
        Self {
            id,
            peer_address: info.peer_address.to_string(),
            client_address: info.client_address.to_string(),
            promote: info.target_role == TargetRole::Voter,
        }
    }

    fn parse(self) -> Result<(u64, MemberInfo), CodecError> {
        let target_role = if self.promote {
            TargetRole::Voter
        } else {
            TargetRole::Learner
        };
        member(self.id, &self.peer_address, &self.client_address, target_role)
    }
}

impl MemberV2 {
    fn new(id: u64, info: &MemberInfo) -> Self {
        Self {
            id,
            peer_address: info.peer_address.to_string(),
            client_address: info.client_address.to_string(),
            target_role: match info.target_role {
                TargetRole::Voter => TargetRoleV2::Voter,
                TargetRole::Learner => TargetRoleV2::Learner,
                TargetRole::Spare => TargetRoleV2::Spare,
                TargetRole::Successor(of) => TargetRoleV2::Successor(of.get()),
            },
        }
    }

    fn parse(self) -> Result<(u64, MemberInfo), CodecError> {
        let target_role = match self.target_role {
            TargetRoleV2::Voter => TargetRole::Voter,
            TargetRoleV2::Learner => TargetRole::Learner,
            TargetRoleV2::Spare => TargetRole::Spare,
            TargetRoleV2::Successor(of) => TargetRole::Successor(MemberId::try_from(of).map_err(CodecError::new)?),
        };
        member(self.id, &self.peer_address, &self.client_address, target_role)
    }
}

fn member(id: u64, peer: &str, client: &str, target_role: TargetRole) -> Result<(u64, MemberInfo), CodecError> {
    let info = MemberInfo {
        name: None,
        zone: None,
        peer_address: peer.parse().map_err(CodecError::new)?,
        client_address: client.parse().map_err(CodecError::new)?,
        target_role,
    };
    Ok((id, info))
}

fn configs(membership: &Membership) -> Vec<Vec<u64>> {
    let configs = membership.get_joint_config().iter();
    configs.map(|ids| ids.iter().copied().collect()).collect()
}

fn parse(configs: Vec<Vec<u64>>, members: BTreeMap<u64, MemberInfo>) -> Result<Membership, CodecError> {
    // The initial membership has no configuration, which the checked constructor rejects.
    if members.is_empty() {
        return Ok(Membership::default());
    }
    let configs = configs.into_iter().map(BTreeSet::from_iter).collect();
    Membership::new(configs, members).map_err(CodecError::new)
}
