//! Conversion of messages to responses. A message that violates the contract is an error.

use std::time::Duration;

use quorate_model::{Epoch, Generation, InvalidValue, LeaseId, LogIndex, ResolvedInstance, Revision, StateHash, Term};
use quorate_proto::{
    cluster as cluster_pb,
    convert::{FieldContext as _, InvalidField},
    registry as pb,
};

use super::{
    CheckReported, ClusterResponse, Deregistered, Header, InstanceUpdated, Instances, Leader, LeaseStatus, Member,
    NamespaceSummary, Problem, ProcessStatus, RegisterChange, Registered, Role, ServiceSummary, SilentMember, Status,
    TargetRole, Verdict, ZoneSurvival,
    members::{details_of, names_of},
};

/// A page of a list, with the token of the next page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResponsePage<T> {
    pub(crate) items: T,
    /// Empty on the last page.
    pub(crate) next_page_token: String,
}

impl<T> ClusterResponse<T> {
    pub(crate) fn new(header: Option<pb::ResponseHeader>, value: T) -> Result<Self, InvalidField> {
        let message = header.ok_or_else(|| InvalidField::missing("header", "the member that responded"))?;
        let header = Header::try_from(message).map_err(|error| error.within("header"))?;
        Ok(Self { header, value })
    }

    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> ClusterResponse<U> {
        let header = self.header;
        let value = convert(self.value);
        ClusterResponse { header, value }
    }
}

impl TryFrom<pb::ResponseHeader> for Header {
    type Error = InvalidField;

    fn try_from(message: pb::ResponseHeader) -> Result<Self, InvalidField> {
        Ok(Self {
            cluster_id: message.cluster_id.parse().field("cluster_id")?,
            epoch: Epoch::new(message.epoch),
            member_id: message.member_id.try_into().field("member_id")?,
            term: Term::new(message.term),
            revision: Revision::new(message.revision),
            leader: leader(message.leader_id, &message.leader_address)?,
            staleness_ms: message.staleness_ms,
            guards_raised: message.guards_raised,
            members_index: LogIndex::new(message.members_index),
        })
    }
}

fn leader(id: u64, address: &str) -> Result<Option<Leader>, InvalidField> {
    if id == 0 {
        return Ok(None);
    }
    let address = if address.is_empty() {
        None
    } else {
        Some(address.parse())
    };
    Ok(Some(Leader {
        id: id.try_into().field("leader_id")?,
        address: address.transpose().field("leader_address")?,
    }))
}

impl TryFrom<pb::RegisterResponse> for ClusterResponse<Registered> {
    type Error = InvalidField;

    fn try_from(message: pb::RegisterResponse) -> Result<Self, InvalidField> {
        let change = change("change", message.change)?;
        let registered = Registered {
            generation: Generation::new(message.generation),
            change,
            lease: (message.lease_id != 0).then(|| LeaseId::new(message.lease_id)),
        };
        Self::new(message.header, registered)
    }
}

impl TryFrom<pb::UpdateResponse> for ClusterResponse<InstanceUpdated> {
    type Error = InvalidField;

    fn try_from(message: pb::UpdateResponse) -> Result<Self, InvalidField> {
        let changed = InstanceUpdated {
            generation: Generation::new(message.generation),
            changed: message.changed,
            propagation: None,
        };
        Self::new(message.header, changed)
    }
}

impl TryFrom<pb::SetAvailabilityResponse> for ClusterResponse<InstanceUpdated> {
    type Error = InvalidField;

    fn try_from(message: pb::SetAvailabilityResponse) -> Result<Self, InvalidField> {
        let changed = InstanceUpdated {
            generation: Generation::new(message.generation),
            changed: message.changed,
            propagation: parse_optional("propagation", message.propagation)?,
        };
        Self::new(message.header, changed)
    }
}

/// A check report applies to the current generation, which the response does not contain.
impl TryFrom<pb::ReportCheckResponse> for ClusterResponse<CheckReported> {
    type Error = InvalidField;

    fn try_from(message: pb::ReportCheckResponse) -> Result<Self, InvalidField> {
        let changed = message.changed;
        Self::new(message.header, CheckReported { changed })
    }
}

impl TryFrom<pb::DeregisterResponse> for ClusterResponse<Deregistered> {
    type Error = InvalidField;

    fn try_from(message: pb::DeregisterResponse) -> Result<Self, InvalidField> {
        let deregistered = Deregistered {
            existed: message.existed,
            propagation: parse_optional("propagation", message.propagation)?,
        };
        Self::new(message.header, deregistered)
    }
}

impl TryFrom<pb::GetInstanceResponse> for ClusterResponse<ResolvedInstance> {
    type Error = InvalidField;

    fn try_from(message: pb::GetInstanceResponse) -> Result<Self, InvalidField> {
        let instance = message
            .instance
            .ok_or_else(|| InvalidField::missing("instance", "the instance"))?;
        let instance = ResolvedInstance::try_from(instance).map_err(|error| error.within("instance"))?;
        Self::new(message.header, instance)
    }
}

impl TryFrom<pb::ResolveResponse> for ClusterResponse<ResponsePage<Instances>> {
    type Error = InvalidField;

    fn try_from(message: pb::ResolveResponse) -> Result<Self, InvalidField> {
        let items = Instances {
            service_known: message.service_known,
            instances: parse_list("instances", message.instances)?,
            guards: parse_list("guards", message.guards)?,
        };
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::ListInstancesResponse> for ClusterResponse<ResponsePage<Instances>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListInstancesResponse) -> Result<Self, InvalidField> {
        let items = Instances {
            service_known: message.service_known,
            instances: parse_list("instances", message.instances)?,
            guards: Vec::new(),
        };
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::ListServicesResponse> for ClusterResponse<ResponsePage<Vec<ServiceSummary>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListServicesResponse) -> Result<Self, InvalidField> {
        let items = parse_list("services", message.services)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::ServiceSummary> for ServiceSummary {
    type Error = InvalidField;

    fn try_from(message: pb::ServiceSummary) -> Result<Self, InvalidField> {
        Ok(Self {
            name: message.name.try_into().field("name")?,
            instances: message.instances,
            available: message.available,
        })
    }
}

impl TryFrom<pb::ListNamespacesResponse> for ClusterResponse<ResponsePage<Vec<NamespaceSummary>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListNamespacesResponse) -> Result<Self, InvalidField> {
        let items = parse_list("namespaces", message.namespaces)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<pb::NamespaceSummary> for NamespaceSummary {
    type Error = InvalidField;

    fn try_from(message: pb::NamespaceSummary) -> Result<Self, InvalidField> {
        Ok(Self {
            name: message.name.try_into().field("name")?,
            services: message.services,
            instances: message.instances,
        })
    }
}

impl TryFrom<pb::FindInstancesResponse> for ClusterResponse<ResponsePage<Vec<ResolvedInstance>>> {
    type Error = InvalidField;

    fn try_from(message: pb::FindInstancesResponse) -> Result<Self, InvalidField> {
        let items = parse_list("instances", message.instances)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}

impl TryFrom<cluster_pb::StatusResponse> for ClusterResponse<Status> {
    type Error = InvalidField;

    fn try_from(message: cluster_pb::StatusResponse) -> Result<Self, InvalidField> {
        let value = Status {
            names: names_of(&message.members),
            details: details_of(&message.members),
            has_details: !message.details_hidden,
            verdict: Verdict::from_name(&message.verdict),
            problems: message.problems.into_iter().map(Problem::from).collect(),
            zones: message.zones.iter().filter_map(ZoneSurvival::parse).collect(),
            backup_age: message.backup_age_ms.map(Duration::from_millis),
            role: role(message.role)?,
            version: message.version,
            ready: message.ready,
            last_log_index: LogIndex::new(message.last_log_index),
            applied_index: LogIndex::new(message.applied_index),
            state_hash: message.state_hash.parse::<StateHash>().field("state_hash")?,
            services: message.services,
            instances: message.instances,
            members: parse_list("members", message.members)?,
            read_only: Some(message.read_only).filter(|reason| !reason.is_empty()),
            free_disk_bytes: message.free_disk_bytes,
            leases: message.leases.map_or_default(LeaseStatus::from),
            process: message.process.map(ProcessStatus::from),
            silent_members: parse_list("silent_members", message.silent_members)?,
            security: parse_optional("security", message.security)?,
        };
        Self::new(message.header, value)
    }
}

impl TryFrom<cluster_pb::SilentMember> for SilentMember {
    type Error = InvalidField;

    fn try_from(message: cluster_pb::SilentMember) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.member_id.try_into().field("member_id")?,
            silent_for: Duration::from_millis(message.silent_ms),
        })
    }
}

impl From<cluster_pb::ProcessStatus> for ProcessStatus {
    fn from(message: cluster_pb::ProcessStatus) -> Self {
        Self {
            pid: message.pid,
            processor_time: Duration::from_millis(message.processor_ms),
            resident_bytes: message.resident_bytes,
        }
    }
}

impl From<cluster_pb::LeaseStatus> for LeaseStatus {
    fn from(message: cluster_pb::LeaseStatus) -> Self {
        Self {
            leases: message.leases,
            lapsed: message.lapsed,
            armed: message.armed,
            complete: message.complete,
            renewals: message.renewals,
            uncounted: Duration::from_millis(message.uncounted_ms),
            resets: message.resets,
        }
    }
}

impl TryFrom<cluster_pb::Member> for Member {
    type Error = InvalidField;

    fn try_from(message: cluster_pb::Member) -> Result<Self, InvalidField> {
        Ok(Self {
            id: message.id.try_into().field("id")?,
            peer_address: message.peer_address.parse().field("peer_address")?,
            client_address: message.client_address.parse().field("client_address")?,
            voter: message.voter,
            matched_index: message.matched_index.map(LogIndex::new),
            last_heard_ms: message.last_heard_ms,
            calling: TargetRole::parse(message.calling)?,
        })
    }
}

pub(super) fn change(field: &'static str, number: i32) -> Result<RegisterChange, InvalidField> {
    match pb::RegisterChange::try_from(number) {
        Ok(pb::RegisterChange::Created) => Ok(RegisterChange::Created),
        Ok(pb::RegisterChange::Updated) => Ok(RegisterChange::Updated),
        Ok(pb::RegisterChange::Unchanged) => Ok(RegisterChange::Unchanged),
        Ok(pb::RegisterChange::Replaced) => Ok(RegisterChange::Replaced),
        Ok(pb::RegisterChange::Unspecified) | Err(_) => Err(unknown_value(field, number)),
    }
}

fn role(number: i32) -> Result<Role, InvalidField> {
    match cluster_pb::Role::try_from(number) {
        Ok(cluster_pb::Role::Leader) => Ok(Role::Leader),
        Ok(cluster_pb::Role::Follower) => Ok(Role::Follower),
        Ok(cluster_pb::Role::Candidate) => Ok(Role::Candidate),
        Ok(cluster_pb::Role::Learner) => Ok(Role::Learner),
        Ok(cluster_pb::Role::Stopped) => Ok(Role::Stopped),
        Ok(cluster_pb::Role::Unspecified) | Err(_) => Err(unknown_value("role", number)),
    }
}

pub(super) fn unknown_value(field: &'static str, number: i32) -> InvalidField {
    InvalidField::new(
        field,
        InvalidValue::new(field, format!("{number} is unknown to this version")),
    )
}

/// Parses an optional message. An error contains the name of the field.
pub(crate) fn parse_optional<M, T>(field: &str, message: Option<M>) -> Result<Option<T>, InvalidField>
where
    T: TryFrom<M, Error = InvalidField>,
{
    let parsed = message.map(T::try_from).transpose();
    parsed.map_err(|error| error.within(field))
}

/// Parses a list. An error contains the index of the invalid entry.
pub(crate) fn parse_list<M, T>(field: &str, messages: Vec<M>) -> Result<Vec<T>, InvalidField>
where
    T: TryFrom<M, Error = InvalidField>,
{
    let parse = |(index, message)| T::try_from(message).map_err(|error| error.within(&format!("{field}[{index}]")));
    messages.into_iter().enumerate().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: "0".repeat(31) + "7",
            member_id: 2,
            ..pb::ResponseHeader::default()
        }
    }

    #[test]
    fn absent_header_fields_differ_from_zero() {
        let parsed = Header::try_from(header()).unwrap();
        assert_eq!((parsed.leader, parsed.staleness_ms), (None, None));
        let complete = pb::ResponseHeader {
            leader_id: 1,
            leader_address: "127.0.0.1:7301".into(),
            staleness_ms: Some(0),
            ..header()
        };
        let parsed = Header::try_from(complete).unwrap();
        assert_eq!(parsed.leader.unwrap().address.unwrap().port().get(), 7301);
        assert_eq!(parsed.staleness_ms, Some(0));
    }

    #[test]
    fn incomplete_response_is_rejected_with_the_name_of_the_field() {
        let without_header = pb::DeregisterResponse::default();
        assert_eq!(
            ClusterResponse::<Deregistered>::try_from(without_header)
                .unwrap_err()
                .field(),
            "header"
        );
        let without_cluster = pb::ResponseHeader {
            cluster_id: String::new(),
            ..header()
        };
        let message = pb::DeregisterResponse {
            header: Some(without_cluster),
            existed: true,
            propagation: None,
        };
        assert_eq!(
            ClusterResponse::<Deregistered>::try_from(message).unwrap_err().field(),
            "header.cluster_id"
        );
        let message = pb::RegisterResponse {
            header: Some(header()),
            generation: 1,
            change: 9,
            lease_id: 0,
        };
        assert_eq!(
            ClusterResponse::<Registered>::try_from(message).unwrap_err().field(),
            "change"
        );
        let services = vec![
            pb::ServiceSummary {
                name: "a".into(),
                ..Default::default()
            },
            pb::ServiceSummary::default(),
        ];
        let message = pb::ListServicesResponse {
            header: Some(header()),
            services,
            ..Default::default()
        };
        assert_eq!(
            ClusterResponse::<ResponsePage<Vec<_>>>::try_from(message)
                .unwrap_err()
                .field(),
            "services[1].name"
        );
    }
}
