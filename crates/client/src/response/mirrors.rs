//! Responses about copies and their origins.

use std::time::Duration;

use quorate_model::{
    InstanceId, NamespaceName, OriginName, ResolvedInstance, ServiceName,
    claim::{ClaimRole, ClaimStatus},
};
use quorate_proto::{
    cluster as pb,
    convert::{FieldContext as _, InvalidField},
};

use super::{ClusterResponse, Propagation, ResponsePage, parse_list};

/// A copy that was not written.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedCopy {
    /// The service.
    pub service: ServiceName,
    /// The id of the copy.
    pub id: InstanceId,
    /// What is wrong and how to fix it.
    pub message: String,
}

/// The copies of one origin in one namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OriginStatus {
    /// The name of the origin.
    pub name: OriginName,
    /// The namespace.
    pub namespace: NamespaceName,
    /// The number of copies.
    pub copies: usize,
    /// The number of standby copies.
    pub standby: usize,
    /// The number of copies that were not renewed in time.
    pub suspect: usize,
    /// The time since the last renewal. Absent if the responding member does not know it.
    pub renewed_ago: Option<Duration>,
}

impl TryFrom<pb::RefusedCopy> for RefusedCopy {
    type Error = InvalidField;

    fn try_from(message: pb::RefusedCopy) -> Result<Self, InvalidField> {
        Ok(Self {
            service: message.service.try_into().field("service")?,
            id: message.id.try_into().field("id")?,
            message: message.message,
        })
    }
}

impl TryFrom<pb::OriginStatus> for OriginStatus {
    type Error = InvalidField;

    fn try_from(message: pb::OriginStatus) -> Result<Self, InvalidField> {
        Ok(Self {
            name: message.name.try_into().field("name")?,
            namespace: message.namespace.try_into().field("namespace")?,
            copies: message.copies as usize,
            standby: message.standby as usize,
            suspect: message.suspect as usize,
            renewed_ago: message.renewed_ago_ms.map(Duration::from_millis),
        })
    }
}

impl TryFrom<pb::WriteCopiesResponse> for ClusterResponse<Vec<RefusedCopy>> {
    type Error = InvalidField;

    fn try_from(message: pb::WriteCopiesResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, parse_list("refused", message.refused)?)
    }
}

impl TryFrom<pb::ListCopiesResponse> for ClusterResponse<ResponsePage<Vec<ResolvedInstance>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListCopiesResponse) -> Result<Self, InvalidField> {
        let items = parse_list("copies", message.copies)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::RenewCopiesResponse> for ClusterResponse<()> {
    type Error = InvalidField;

    fn try_from(message: pb::RenewCopiesResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, ())
    }
}

impl TryFrom<pb::ListCopiesResponse> for ClusterResponse<Option<usize>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListCopiesResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, message.total.map(|total| total as usize))
    }
}

impl TryFrom<pb::AwaitCopiesResponse> for ClusterResponse<Propagation> {
    type Error = InvalidField;

    fn try_from(message: pb::AwaitCopiesResponse) -> Result<Self, InvalidField> {
        let missing = || InvalidField::missing("propagation", "the result of the barrier");
        Self::new(message.header, message.propagation.ok_or_else(missing)?.try_into()?)
    }
}

impl TryFrom<pb::ListOriginsResponse> for ClusterResponse<Vec<OriginStatus>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListOriginsResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, parse_list("origins", message.origins)?)
    }
}

impl TryFrom<pb::ClaimOriginResponse> for ClusterResponse<ClaimStatus> {
    type Error = InvalidField;

    fn try_from(message: pb::ClaimOriginResponse) -> Result<Self, InvalidField> {
        let role = match message.role() {
            pb::ClaimRole::Unspecified => return Err(InvalidField::missing("role", "a known role")),
            pb::ClaimRole::Vacant => ClaimRole::Vacant,
            pb::ClaimRole::Holder => ClaimRole::Holder,
            pb::ClaimRole::Released => ClaimRole::Released,
            pb::ClaimRole::Spare => ClaimRole::Spare,
            pb::ClaimRole::Refused => ClaimRole::Refused,
        };
        Self::new(
            message.header,
            ClaimStatus::new(role, message.served, message.spare_waits),
        )
    }
}
