//! Requests of members to their leader on behalf of operators: membership changes, transfers of leadership, and the
//! list of members. Also the request of an isolated member to find out whether it was removed.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use quorate_model::{Identity, InvalidValue, LogIndex, MemberAddress, MemberId, MemberName};
use quorate_proto::peer as pb;
use quorate_state::applied_entry::Author;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use super::{Connector, PeerChannels, PeerRequestError, channel, forward, wire};
use crate::{MemberChanges, MembershipChange};
use crate::{
    codec::encode_cause,
    error::ChangeError,
    status::{Member, MemberRole},
    type_config::MemberInfo,
};

/// A membership operation of an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberRequest {
    /// Adds a node that has not started yet.
    Add(MemberInfo),
    /// Removes a member.
    Remove(MemberId),
    /// Replaces a member by another one.
    Replace {
        /// The member that is removed.
        old: MemberId,
        /// The member that takes its place.
        new: MemberId,
    },
    /// Makes a learner a voter.
    Promote(MemberId),
    /// Makes a voter a learner.
    Demote(MemberId),
    /// Makes a voter or a learner a spare. The sender has checked the feature level.
    MakeSpare(MemberId),
    /// Transfers leadership to this voter, or to the one with the longest log.
    TransferLeader(Option<MemberId>),
    /// Raises the feature level of the cluster to the newest one.
    FinishUpgrade,
    /// Changes the addresses of a member. Absent ones stay unchanged.
    Update {
        /// The member.
        id: MemberId,
        /// The address for other members.
        peer_address: Option<MemberAddress>,
        /// The address for clients.
        client_address: Option<MemberAddress>,
    },
}

impl fmt::Display for MemberRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add(member) => write!(f, "add a member at {}", member.peer_address),
            &Self::Remove(id) => MembershipChange::Remove(id).fmt(f),
            &Self::Replace { old, new } => MembershipChange::Replace { old, new }.fmt(f),
            &Self::Promote(id) => MembershipChange::Promote(id).fmt(f),
            &Self::Demote(id) => MembershipChange::Demote(id).fmt(f),
            &Self::MakeSpare(id) => MembershipChange::MakeSpare(id).fmt(f),
            Self::TransferLeader(Some(id)) => write!(f, "transfer the leadership to member {id}"),
            Self::TransferLeader(None) => f.write_str("transfer the leadership"),
            Self::FinishUpgrade => f.write_str("finish the upgrade"),
            Self::Update {
                id,
                peer_address,
                client_address,
            } => {
                write!(f, "update member {id}")?;
                let addresses = [("peer", peer_address), ("client", client_address)];
                for (name, address) in addresses {
                    if let Some(address) = address {
                        write!(f, " {name}={address}")?;
                    }
                }
                Ok(())
            }
        }
    }
}

/// Result of a membership operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberOutcome {
    /// The affected member: for a new member its id, for a transfer the new leader.
    pub member_id: MemberId,
    /// Whether the operation changed anything.
    pub changed: bool,
}

/// The members, as the leader reports them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberList {
    /// Members, ordered by id.
    pub members: Vec<Member>,
    /// Index of the last log entry of the leader.
    pub last_log: LogIndex,
    /// Whether a change of the voters is unfinished.
    pub is_changing: bool,
    /// How much of a snapshot the leader has sent, for each member that is receiving one.
    pub snapshot_percentages: BTreeMap<MemberId, u32>,
}

/// Executes membership operations. Implemented by the application.
pub trait MembershipHandler: Send + Sync + 'static {
    /// Executes `request` if this member leads.
    fn change(
        &self,
        request: MemberRequest,
        author: Author,
        time_left: Duration,
    ) -> BoxFuture<'static, Result<MemberOutcome, ChangeError>>;

    /// Returns the members if this member leads; otherwise the leader, if it is known.
    fn list(&self) -> Result<MemberList, Option<MemberId>>;

    /// Whether a quorum confirms that `member_id` was removed from the cluster. A follower forwards the request to its
    /// leader while `quota` is above 0.
    fn is_removed(&self, member_id: MemberId, quota: u32) -> BoxFuture<'static, bool>;
}

/// The gRPC service `Members`.
pub(super) struct MembersService {
    members: Arc<dyn MembershipHandler>,
}

// === impl MembersService ===

impl MembersService {
    pub(super) fn new(members: Arc<dyn MembershipHandler>) -> Self {
        Self { members }
    }
}

#[tonic::async_trait]
impl pb::members_server::Members for MembersService {
    async fn change(
        &self,
        request: Request<pb::ChangeMembersRequest>,
    ) -> Result<Response<pb::ChangeMembersResponse>, Status> {
        use pb::change_members_response::{Done, NotFound, Result};
        let request = request.into_inner();
        let time_left = Duration::from_millis(request.timeout_ms.into());
        let author = wire::cause_from_wire(&request.cause)?.unwrap_or_default().author;
        let result = match self
            .members
            .change(request_from_wire(&request)?, author, time_left)
            .await
        {
            Ok(MemberOutcome { member_id, changed }) => Result::Done(Done {
                member_id: member_id.get(),
                changed,
            }),
            Err(ChangeError::NotLeader(leader)) => Result::NotLeader(not_leader(leader)),
            Err(ChangeError::Busy(problem)) => Result::Busy(problem),
            Err(ChangeError::Refused(problem)) => Result::Refused(problem),
            Err(ChangeError::OutcomeUnknown(problem)) => Result::Unknown(problem),
            Err(ChangeError::NotFound) => Result::NotFound(NotFound {}),
        };
        Ok(Response::new(pb::ChangeMembersResponse { result: Some(result) }))
    }

    async fn list(&self, _: Request<pb::ListMembersRequest>) -> Result<Response<pb::ListMembersResponse>, Status> {
        use pb::list_members_response::Result;
        let result = match self.members.list() {
            Ok(list) => Result::Listed(list_to_wire(&list)),
            Err(leader) => Result::NotLeader(not_leader(leader)),
        };
        Ok(Response::new(pb::ListMembersResponse { result: Some(result) }))
    }
}

fn not_leader(leader: Option<MemberId>) -> pb::NotLeader {
    pb::NotLeader {
        leader_id: leader.map(MemberId::get),
    }
}

// === impl MemberChanges ===

impl MemberChanges<'_> {
    /// Sends a membership operation to `leader`, which is another member.
    #[boxed]
    pub async fn request_change(
        &self,
        leader: MemberId,
        request: &MemberRequest,
        author: Author,
        time_left: Duration,
    ) -> Result<MemberOutcome, ChangeError> {
        match self.consensus.member(leader) {
            Some(member) => {
                self.consensus
                    .peer_channels()
                    .change(leader, &member.info, request, author, time_left)
                    .await
            }
            None => Err(ChangeError::NotLeader(None)),
        }
    }

    /// Requests the list of members from `leader`, which is another member. If `leader` does not lead, the error
    /// contains the current leader, if it is known.
    #[boxed]
    pub async fn request_list(&self, leader: MemberId, time_left: Duration) -> Result<MemberList, Option<MemberId>> {
        let member = self.consensus.member(leader).ok_or(None)?;
        self.consensus
            .peer_channels()
            .list(leader, &member.info, time_left)
            .await
    }
}

// === impl PeerChannels ===

impl PeerChannels {
    async fn change(
        &self,
        leader: MemberId,
        info: &MemberInfo,
        request: &MemberRequest,
        author: Author,
        time_left: Duration,
    ) -> Result<MemberOutcome, ChangeError> {
        let mut client = self.members_client(leader.get(), info);
        let leader = info.label(leader.get());
        let request = pb::ChangeMembersRequest {
            cause: encode_cause(Some(author.into())),
            ..request_to_wire(request, time_left)
        };
        let result = timeout(time_left, client.change(request)).await;
        let unknown = |problem: String| ChangeError::OutcomeUnknown(problem);
        let response = result
            .map_err(|_| unknown(format!("leader {leader} did not respond in time")))?
            .map_err(|status| {
                if channel::never_connected(&status) {
                    // The request was not sent: a retry is as safe as after a `NotLeader` response.
                    return ChangeError::NotLeader(None);
                }
                if status.code() == Code::InvalidArgument {
                    // The leader could not decode the request: its version does not have this operation.
                    return ChangeError::Refused(format!(
                        "the version of leader {leader} does not support this change: upgrade that member, or transfer \
                         leadership to a newer one"
                    ));
                }
                unknown(format!("leader {leader}: {}", status.message()))
            })?;
        outcome_from_wire(response.into_inner())
    }

    /// A missing or malformed response counts as `NotLeader`.
    async fn list(
        &self,
        leader: MemberId,
        info: &MemberInfo,
        time_left: Duration,
    ) -> Result<MemberList, Option<MemberId>> {
        use pb::list_members_response::Result;
        let mut client = self.members_client(leader.get(), info);
        let result = timeout(time_left, client.list(pb::ListMembersRequest {})).await;
        let response = result.map_err(|_| None)?.map_err(|_| None)?;
        match response.into_inner().result {
            Some(Result::Listed(list)) => list_from_wire(&list).map_err(|error| {
                let name = info.name.as_ref().map(MemberName::as_str);
                tracing::warn!(%leader, name, %error, "the leader sent a malformed list of members");
                None
            }),
            Some(Result::NotLeader(hint)) => Err(forward::leader_hint(&hint)),
            None => Err(None),
        }
    }
}

fn outcome_from_wire(response: pb::ChangeMembersResponse) -> Result<MemberOutcome, ChangeError> {
    use pb::change_members_response::Result;
    let unknown = |problem: String| ChangeError::OutcomeUnknown(problem);
    match response.result {
        Some(Result::Done(done)) => Ok(MemberOutcome {
            member_id: done.member_id.try_into().map_err(|error| unknown(format!("{error}")))?,
            changed: done.changed,
        }),
        Some(Result::NotLeader(hint)) => Err(ChangeError::NotLeader(forward::leader_hint(&hint))),
        Some(Result::Busy(problem)) => Err(ChangeError::Busy(problem)),
        Some(Result::Refused(problem)) => Err(ChangeError::Refused(problem)),
        Some(Result::Unknown(problem)) => Err(ChangeError::OutcomeUnknown(problem)),
        Some(Result::NotFound(_)) => Err(ChangeError::NotFound),
        None => Err(unknown("an empty response".to_owned())),
    }
}

/// Handles the request of a process that asks whether it was removed. A process of another cluster receives an error.
pub(super) async fn is_removed(
    members: &dyn MembershipHandler,
    own: Identity,
    request: &pb::RecallRequest,
) -> Result<bool, Status> {
    let cluster_id = own.cluster_id.to_string();
    if request.cluster_id != cluster_id {
        let problem = format!(
            "this is a member of cluster {cluster_id}, not of {}",
            request.cluster_id
        );
        return Err(Status::failed_precondition(problem));
    }
    Ok(members.is_removed(member_id(request.member_id)?, request.quota).await)
}

/// Asks the member at `address` whether a quorum confirms that `own` was removed from the cluster.
#[boxed]
pub async fn request_removal_status(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
    own: Identity,
    quota: u32,
    time_left: Duration,
) -> Result<bool, PeerRequestError> {
    let request = pb::RecallRequest {
        cluster_id: own.cluster_id.to_string(),
        member_id: own.member_id.get(),
        quota,
    };
    let mut client = forward::joining_client(connector, address);
    let response = forward::send_request(address, time_left, client.recall(request)).await?;
    Ok(response.removed)
}

// --- messages ---

fn request_to_wire(request: &MemberRequest, time_left: Duration) -> pb::ChangeMembersRequest {
    use pb::change_members_request::{Add, Change, FinishUpgrade, Replace, Update};
    let optional = |address: &Option<MemberAddress>| address.as_ref().map_or_default(ToString::to_string);
    let change = match request {
        MemberRequest::Add(info) => Change::Add(Add {
            peer_address: info.peer_address.to_string(),
            client_address: info.client_address.to_string(),
            promote: wire::target_role_to_wire(info.target_role).0,
        }),
        MemberRequest::Remove(id) => Change::Remove(id.get()),
        MemberRequest::Replace { old, new } => Change::Replace(Replace {
            old_id: old.get(),
            new_id: new.get(),
        }),
        MemberRequest::Promote(id) => Change::Promote(id.get()),
        MemberRequest::Demote(id) => Change::Demote(id.get()),
        MemberRequest::MakeSpare(id) => Change::MakeSpare(id.get()),
        MemberRequest::TransferLeader(to) => Change::TransferLeader(to.map_or(0, MemberId::get)),
        MemberRequest::FinishUpgrade => Change::FinishUpgrade(FinishUpgrade {}),
        MemberRequest::Update {
            id,
            peer_address,
            client_address,
        } => Change::Update(Update {
            member_id: id.get(),
            peer_address: optional(peer_address),
            client_address: optional(client_address),
        }),
    };
    pb::ChangeMembersRequest {
        change: Some(change),
        // Leaves time for the response: an outcome at the last moment still arrives.
        timeout_ms: u32::try_from((time_left * 9 / 10).as_millis()).unwrap_or(u32::MAX),
        ..pb::ChangeMembersRequest::default()
    }
}

fn request_from_wire(request: &pb::ChangeMembersRequest) -> Result<MemberRequest, Status> {
    use pb::change_members_request::Change;
    let change = request.change.as_ref();
    let change = change.ok_or_else(|| Status::invalid_argument("the change is missing"))?;
    Ok(match change {
        Change::Add(add) => {
            let target_role = wire::target_role_from_wire(add.promote, 0, false);
            MemberRequest::Add(wire::member_info(&add.peer_address, &add.client_address, target_role)?)
        }
        Change::Remove(id) => MemberRequest::Remove(member_id(*id)?),
        Change::Replace(replace) => MemberRequest::Replace {
            old: member_id(replace.old_id)?,
            new: member_id(replace.new_id)?,
        },
        Change::Promote(id) => MemberRequest::Promote(member_id(*id)?),
        Change::Demote(id) => MemberRequest::Demote(member_id(*id)?),
        Change::MakeSpare(id) => MemberRequest::MakeSpare(member_id(*id)?),
        Change::TransferLeader(0) => MemberRequest::TransferLeader(None),
        Change::TransferLeader(to) => MemberRequest::TransferLeader(Some(member_id(*to)?)),
        Change::FinishUpgrade(_) => MemberRequest::FinishUpgrade,
        Change::Update(update) => MemberRequest::Update {
            id: member_id(update.member_id)?,
            peer_address: optional_address(&update.peer_address)?,
            client_address: optional_address(&update.client_address)?,
        },
    })
}

fn optional_address(text: &str) -> Result<Option<MemberAddress>, Status> {
    let address = (!text.is_empty()).then(|| text.parse()).transpose();
    address.map_err(|error: InvalidValue| Status::invalid_argument(error.to_string()))
}

fn member_id(id: u64) -> Result<MemberId, Status> {
    id.try_into()
        .map_err(|error| Status::invalid_argument(format!("{error}")))
}

fn list_to_wire(list: &MemberList) -> pb::list_members_response::Listed {
    pb::list_members_response::Listed {
        members: list.members.iter().map(|member| seen_to_wire(member, list)).collect(),
        last_log_index: list.last_log.get(),
        changing: list.is_changing,
    }
}

fn seen_to_wire(member: &Member, list: &MemberList) -> pb::list_members_response::Seen {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    pb::list_members_response::Seen {
        member: Some(wire::member_to_wire(member.id.get(), &member.info)),
        voter: match member.role {
            MemberRole::Voter => true,
            MemberRole::Learner => false,
        },
        matched_index: member.matched.map(LogIndex::get),
        last_heard_ms: member.last_heard.map(ms),
        free_disk_bytes: member.free_disk_bytes,
        snapshot_percent: list.snapshot_percentages.get(&member.id).copied(),
    }
}

fn list_from_wire(list: &pb::list_members_response::Listed) -> Result<MemberList, Status> {
    let members: Vec<Member> = list.members.iter().map(seen_from_wire).collect::<Result<_, _>>()?;
    let pairs = members.iter().zip(&list.members);
    let percentages = pairs.filter_map(|(member, seen)| Some((member.id, seen.snapshot_percent?)));
    Ok(MemberList {
        snapshot_percentages: percentages.collect(),
        members,
        last_log: LogIndex::new(list.last_log_index),
        is_changing: list.changing,
    })
}

fn seen_from_wire(seen: &pb::list_members_response::Seen) -> Result<Member, Status> {
    let member = seen.member.as_ref();
    let member = member.ok_or_else(|| Status::invalid_argument("the member is missing"))?;
    let (id, info) = wire::member_from_wire(member)?;
    Ok(Member {
        id: member_id(id)?,
        info,
        role: if seen.voter {
            MemberRole::Voter
        } else {
            MemberRole::Learner
        },
        matched: seen.matched_index.map(LogIndex::new),
        last_heard: seen.last_heard_ms.map(Duration::from_millis),
        free_disk_bytes: seen.free_disk_bytes,
    })
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::TargetRole;

    fn id(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    fn info(target_role: TargetRole) -> MemberInfo {
        wire::member_info("[::1]:7400", "db.example:7300", target_role).unwrap()
    }

    #[test]
    fn requests_round_trip() {
        let requests = [
            MemberRequest::Add(info(TargetRole::Voter)),
            MemberRequest::Add(info(TargetRole::Learner)),
            MemberRequest::Remove(id(1)),
            MemberRequest::Replace { old: id(1), new: id(2) },
            MemberRequest::Promote(id(3)),
            MemberRequest::Demote(id(4)),
            MemberRequest::MakeSpare(id(4)),
            MemberRequest::TransferLeader(Some(id(5))),
            MemberRequest::TransferLeader(None),
            MemberRequest::FinishUpgrade,
            MemberRequest::Update {
                id: id(6),
                peer_address: Some("db.example:7400".parse().unwrap()),
                client_address: None,
            },
        ];
        for request in requests {
            let sent = request_to_wire(&request, Duration::from_secs(1));
            assert_eq!(sent.timeout_ms, 900);
            assert_eq!(request_from_wire(&sent).unwrap(), request);
        }
    }

    #[test]
    fn request_without_a_member_is_rejected() {
        use pb::change_members_request::{Change, Replace};
        let replace = Replace { old_id: 1, new_id: 0 };
        for change in [None, Some(Change::Remove(0)), Some(Change::Replace(replace))] {
            let request = pb::ChangeMembersRequest {
                change,
                timeout_ms: 1,
                ..pb::ChangeMembersRequest::default()
            };
            assert!(request_from_wire(&request).is_err(), "{request:?}");
        }
    }

    #[test]
    fn member_list_round_trips() {
        let member = |number, role, last_heard| Member {
            id: id(number),
            info: info(TargetRole::Successor(id(1))),
            role,
            matched: Some(LogIndex::new(7)),
            last_heard,
            free_disk_bytes: None,
        };
        let list = MemberList {
            members: vec![
                member(2, MemberRole::Voter, None),
                member(3, MemberRole::Learner, Some(Duration::from_millis(5))),
            ],
            last_log: LogIndex::new(9),
            is_changing: true,
            snapshot_percentages: BTreeMap::from([(id(3), 40)]),
        };
        assert_eq!(list_from_wire(&list_to_wire(&list)).unwrap(), list);
    }
}
