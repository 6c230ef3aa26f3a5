//! Conversion of membership requests and members.

use std::time::Duration;

use quorate_model::{InvalidValue, LogIndex, MemberAddress, MemberId, Port};
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};
use quorate_registry::{
    Member, MemberInfo, MemberList, MemberProgress, MemberRequest, MemberRole, MemberVersion, TargetRole,
    UpgradeStatus, WithHeader,
};

use crate::grpc::response;

pub(super) fn add(message: pb::AddMemberRequest) -> Result<MemberRequest, InvalidField> {
    let pb::AddMemberRequest {
        peer_address,
        client_address,
        calling,
    } = message;
    Ok(MemberRequest::Add(MemberInfo {
        name: None,
        zone: None,
        peer_address: MemberAddress::peer_from_input(&peer_address).field("peer_address")?,
        client_address: MemberAddress::client_from_input(&client_address).field("client_address")?,
        target_role: target_role(calling)?,
    }))
}

pub(super) fn remove(message: pb::RemoveMemberRequest) -> Result<MemberRequest, InvalidField> {
    Ok(MemberRequest::Remove(id("member_id", message.member_id)?))
}

pub(super) fn replace(message: pb::ReplaceMemberRequest) -> Result<MemberRequest, InvalidField> {
    Ok(MemberRequest::Replace {
        old: id("old_id", message.old_id)?,
        new: id("new_id", message.new_id)?,
    })
}

pub(super) fn update(message: pb::UpdateMemberRequest) -> Result<MemberRequest, InvalidField> {
    let pb::UpdateMemberRequest {
        member_id,
        peer_address,
        client_address,
    } = message;
    Ok(MemberRequest::Update {
        id: id("member_id", member_id)?,
        peer_address: optional_address("peer_address", &peer_address, MemberAddress::PEER_PORT)?,
        client_address: optional_address("client_address", &client_address, MemberAddress::CLIENT_PORT)?,
    })
}

/// Parses an address; none if it is empty.
fn optional_address(field: &str, address: &str, default_port: Port) -> Result<Option<MemberAddress>, InvalidField> {
    let address = (!address.is_empty()).then(|| MemberAddress::from_input_or(address, Some(default_port)));
    address.transpose().field(field)
}

pub(super) fn promote(message: pb::PromoteMemberRequest) -> Result<MemberRequest, InvalidField> {
    Ok(MemberRequest::Promote(id("member_id", message.member_id)?))
}

pub(super) fn demote(message: pb::DemoteMemberRequest) -> Result<MemberRequest, InvalidField> {
    Ok(MemberRequest::Demote(id("member_id", message.member_id)?))
}

pub(super) fn make_spare(message: pb::MakeSpareRequest) -> Result<MemberRequest, InvalidField> {
    Ok(MemberRequest::MakeSpare(id("member_id", message.member_id)?))
}

pub(super) fn transfer_leader(message: pb::TransferLeaderRequest) -> Result<MemberRequest, InvalidField> {
    // 0 lets the leader choose the member.
    let to = message.member_id;
    let to = if to == 0 { None } else { Some(id("member_id", to)?) };
    Ok(MemberRequest::TransferLeader(to))
}

fn id(field: &str, id: u64) -> Result<MemberId, InvalidField> {
    id.try_into().field(field)
}

/// The target role of a new member; a voter by default.
fn target_role(number: i32) -> Result<TargetRole, InvalidField> {
    match pb::Calling::try_from(number) {
        Ok(pb::Calling::Unspecified | pb::Calling::Voter) => Ok(TargetRole::Voter),
        Ok(pb::Calling::Learner) => Ok(TargetRole::Learner),
        Err(_) => Err(InvalidField::new(
            "calling",
            InvalidValue::new("calling", format!("{number} is unknown; use VOTER or LEARNER")),
        )),
    }
}

pub(super) fn list_response(result: WithHeader<MemberList>) -> pb::ListMembersResponse {
    let WithHeader { header, value: list } = result;
    let members = list.members.iter().map(|listed| pb::Member {
        catch_up: MemberProgress::of(listed, &list).map(|progress| pb::CatchUp {
            entries_behind: progress.entries_behind,
            snapshot_percent: progress.snapshot_percent,
        }),
        ..member(listed)
    });
    pb::ListMembersResponse {
        header: Some(response::header(header)),
        members: members.collect(),
        last_log_index: list.last_log.get(),
        changing: list.is_changing,
    }
}

pub(super) fn member(member: &Member) -> pb::Member {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let target_role = match member.info.target_role {
        // A successor becomes a voter as well.
        TargetRole::Voter | TargetRole::Successor(_) => pb::Calling::Voter,
        // Released clients reject any other value.
        TargetRole::Learner | TargetRole::Spare => pb::Calling::Learner,
    };
    pb::Member {
        id: member.id.get(),
        name: member.info.name.as_ref().map_or_default(ToString::to_string),
        peer_address: member.info.peer_address.to_string(),
        client_address: member.info.client_address.to_string(),
        voter: match member.role {
            MemberRole::Voter => true,
            MemberRole::Learner => false,
        },
        matched_index: member.matched.map(LogIndex::get),
        last_heard_ms: member.last_heard.map(ms),
        calling: target_role.into(),
        free_disk_bytes: member.free_disk_bytes,
        zone: member.info.zone.as_ref().map_or_default(ToString::to_string),
        spare: member.info.target_role == TargetRole::Spare && member.role == MemberRole::Learner,
        catch_up: None,
    }
}

pub(super) fn upgrade_response(result: WithHeader<UpgradeStatus>) -> pb::GetUpgradeResponse {
    let WithHeader { header, value } = result;
    pb::GetUpgradeResponse {
        header: Some(response::header(header)),
        feature_level: value.level.get().into(),
        target_feature_level: value.target.get().into(),
        members: value.members.into_iter().map(version).collect(),
    }
}

fn version(member: MemberVersion) -> pb::MemberVersion {
    let (report, problem) = match member.report {
        Ok(report) => (Some(report), String::new()),
        Err(problem) => (None, problem),
    };
    pb::MemberVersion {
        member_id: member.id.get(),
        peer_address: member.peer_address.to_string(),
        supported_feature_level: report.as_ref().map(|report| report.supported_level.get().into()),
        feature_level: report.as_ref().map(|report| report.level.get().into()),
        version: report.and_then(|report| report.version).unwrap_or_default(),
        problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spare_is_a_learner_with_progress_while_it_responds_and_lags() {
        let mut spare = Member {
            id: MemberId::FIRST,
            info: MemberInfo {
                name: None,
                zone: None,
                peer_address: "10.0.0.1:7400".parse().unwrap(),
                client_address: "10.0.0.1:7300".parse().unwrap(),
                target_role: TargetRole::Spare,
            },
            role: MemberRole::Learner,
            matched: None,
            last_heard: None,
            free_disk_bytes: None,
        };
        let message = member(&spare);
        assert_eq!(
            (message.spare, message.calling),
            (true, i32::from(pb::Calling::Learner))
        );
        let mut list = MemberList {
            members: Vec::new(),
            last_log: LogIndex::new(900),
            is_changing: false,
            snapshot_percentages: [(spare.id, 40)].into(),
        };
        assert_eq!(MemberProgress::of(&spare, &list).unwrap().snapshot_percent, Some(40));
        list.snapshot_percentages.clear();
        assert_eq!(MemberProgress::of(&spare, &list), None);
        (spare.matched, spare.last_heard) = (Some(LogIndex::new(700)), Some(Duration::ZERO));
        assert_eq!(MemberProgress::of(&spare, &list).unwrap().entries_behind, 200);
        spare.matched = Some(LogIndex::new(800));
        assert_eq!(MemberProgress::of(&spare, &list), None);
    }

    #[test]
    fn request_without_a_member_is_rejected_with_its_field() {
        let without_member = pb::RemoveMemberRequest { member_id: 0 };
        assert_eq!(remove(without_member).unwrap_err().field(), "member_id");
        let half = pb::ReplaceMemberRequest { old_id: 1, new_id: 0 };
        assert_eq!(replace(half).unwrap_err().field(), "new_id");
        let any_member = pb::TransferLeaderRequest { member_id: 0 };
        assert_eq!(
            transfer_leader(any_member).unwrap(),
            MemberRequest::TransferLeader(None)
        );
    }

    #[test]
    fn update_keeps_empty_addresses_and_rejects_invalid_ones() {
        let message = |peer: &str| pb::UpdateMemberRequest {
            member_id: 2,
            peer_address: peer.to_owned(),
            client_address: String::new(),
        };
        let expected = MemberRequest::Update {
            id: 2.try_into().unwrap(),
            peer_address: Some("10.0.0.2:7400".parse().unwrap()),
            client_address: None,
        };
        assert_eq!(update(message("10.0.0.2:7400")).unwrap(), expected);
        assert_eq!(update(message("10.0.0.2")).unwrap(), expected);
        assert_eq!(update(message("10.0.0.2:x")).unwrap_err().field(), "peer_address");
    }

    #[test]
    fn member_is_added_as_a_voter_by_default() {
        let added = |calling| {
            let message = pb::AddMemberRequest {
                peer_address: "10.0.0.1:7400".to_owned(),
                client_address: "10.0.0.1:7300".to_owned(),
                calling,
            };
            add(message).map(|request| {
                let MemberRequest::Add(info) = request else {
                    panic!("{request:?}");
                };
                info.target_role
            })
        };
        assert_eq!(added(0).unwrap(), TargetRole::Voter);
        assert_eq!(added(pb::Calling::Learner.into()).unwrap(), TargetRole::Learner);
        assert_eq!(added(7).unwrap_err().field(), "calling");
    }
}
