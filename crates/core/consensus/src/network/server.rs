//! The server side of the peer network.

use std::{pin::Pin, sync::Arc, time::Duration};

use futures::{
    FutureExt as _, Stream, StreamExt as _, TryStreamExt as _,
    future::{self, BoxFuture},
    stream,
};
use quorate_model::{FeatureLevel, JoinNonce, MemberId};
use quorate_proto::peer as pb;
use tokio::{sync::Semaphore, time::timeout};
use tonic::{
    Code, Request, Response, Status, Streaming,
    metadata::MetadataValue,
    service::{Routes, interceptor::InterceptedService},
};

use super::{
    Applicant, MESSAGE_LEN_MAX, MembershipHandler,
    commit_notices::{self, ReceivedRequests},
    forward::RUNNING,
    heartbeat_responder,
    identify::report_to_wire,
    identity::{self},
    links::LinksService,
    members::{self, MembersService},
    recall::add_acknowledged,
    wire,
};
use crate::{
    error::{ProposeError, ReadIndexError},
    handle::{Consensus, Follower},
    network::proposed_command,
    type_config::{Applied, RaftPosition},
};

/// Timeout of a leader for confirming the read index of a follower. The follower itself gives up earlier.
const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of snapshots that are received at a time. A rejected sender retries if it still leads.
const SNAPSHOTS_RECEIVED_MAX: usize = 1;

/// Timeout for the quorum to confirm that a member was removed.
const REMOVAL_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Admits new members. Implemented by the application.
pub trait JoinHandler: Send + Sync + 'static {
    /// Makes `applicant` a member and returns its id. The same nonce gets the same id.
    fn admit(&self, applicant: Applicant) -> BoxFuture<'static, Result<MemberId, JoinError>>;
}

/// A process was not admitted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// A temporary failure: the applicant retries.
    #[error("{0}")]
    Retry(String),
    /// The member that the applicant is to replace is running. The applicant gives up if that lasts.
    #[error("{0}")]
    Running(String),
    /// A permanent failure: an operator has to correct the reason.
    #[error("{0}")]
    Refused(String),
}

/// Returns the gRPC services for peers, to be served at the peer address.
pub fn peer_routes(consensus: Consensus, joining: Arc<dyn JoinHandler>, members: Arc<dyn MembershipHandler>) -> Routes {
    use pb::{
        forward_server::ForwardServer, joining_server::JoiningServer, members_server::MembersServer,
        raft_server::RaftServer,
    };
    let check = consensus.identity_check();
    let peers = PeerService {
        consensus: consensus.clone(),
        receiving: Arc::new(Semaphore::new(SNAPSHOTS_RECEIVED_MAX)),
    };
    let raft = RaftServer::new(peers.clone())
        .max_decoding_message_size(MESSAGE_LEN_MAX)
        .max_encoding_message_size(MESSAGE_LEN_MAX);
    let forward = ForwardServer::new(peers);
    let links = pb::links_server::LinksServer::new(LinksService(consensus.clone()));
    let change = MembersServer::new(MembersService::new(Arc::clone(&members)));
    let joining_service = JoiningService {
        consensus,
        joining,
        members,
    };
    Routes::default()
        .add_service(InterceptedService::new(raft, check.clone()))
        .add_service(InterceptedService::new(links, check.clone()))
        .add_service(InterceptedService::new(forward, check.clone()))
        .add_service(InterceptedService::new(change, check))
        .add_service(JoiningServer::new(joining_service))
}

/// The gRPC services `Raft` and `Forward`, for members.
#[derive(Clone)]
struct PeerService {
    consensus: Consensus,
    /// Permits for snapshots that are being received.
    receiving: Arc<Semaphore>,
}

/// The gRPC service `Joining`, for processes that are not members yet or may have been removed.
struct JoiningService {
    consensus: Consensus,
    joining: Arc<dyn JoinHandler>,
    members: Arc<dyn MembershipHandler>,
}

fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

// === impl PeerService ===

impl PeerService {
    /// Returns the error for a leader if its snapshot could not be stored. The leader sends the snapshot again.
    fn not_received(&self, error: &std::io::Error) -> Status {
        if self.consensus.snapshots().cooldown().begin_if_full(error) {
            return Status::unavailable(error.to_string());
        }
        Status::data_loss(error.to_string())
    }
}

#[tonic::async_trait]
impl pb::raft_server::Raft for PeerService {
    type AppendStream = Pin<Box<dyn Stream<Item = Result<pb::AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?;
        let are_heartbeats = first.as_ref().is_some_and(|first| first.is_heartbeat);
        let received = ReceivedRequests::default();
        let pending = received.clone();
        // A failed or malformed request ends the stream; the leader notices and opens another one.
        let requests = stream::iter(first.map(Ok))
            .chain(requests)
            .inspect_ok(move |request: &pb::AppendRequest| received.push(request.is_commit_notice))
            .inspect_ok(heartbeat_responder::note_confirmations(self.consensus.clone()))
            .map(|request| Ok(wire::append_from_wire(request?)?));
        let requests = requests.inspect_err(|status: &Status| tracing::debug!(%status, "a replication stream failed"));
        let requests = requests.take_while(|request| future::ready(request.is_ok()));
        let leader_contact = Arc::clone(self.consensus.leader_contact());
        let requests = requests.filter_map(|request| future::ready(request.ok()));
        let requests = requests.inspect(move |request| leader_contact.note_message(request.vote.leader_id));
        let results = if are_heartbeats {
            heartbeat_responder::respond(self.consensus.clone(), requests.boxed()).boxed()
        } else {
            self.consensus.raft().stream_append(requests).boxed()
        };
        let results = results.filter(move |result| future::ready(pending.finish(matches!(result, Ok(Ok(_))))));
        let responses = results.map(|result| result.as_ref().map(wire::append_result_to_wire).map_err(unavailable));
        let mut response: Response<Self::AppendStream> = Response::new(responses.boxed());
        response
            .metadata_mut()
            .insert(commit_notices::ACCEPTED, MetadataValue::from_static("1"));
        Ok(response)
    }

    async fn ping(&self, request: Request<Streaming<pb::PingRequest>>) -> Result<Response<pb::PingResponse>, Status> {
        let mut pings = request.into_inner();
        while let Some(ping) = pings.message().await? {
            let vote = wire::vote_from_wire(ping.vote)?;
            self.consensus.leader_contact().note_ping(vote.leader_id);
        }
        Ok(Response::new(pb::PingResponse {}))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let request = wire::vote_request_from_wire(request.into_inner(), self.consensus.newest_vote())?;
        let response = self.consensus.raft().vote(request).await.map_err(unavailable)?;
        Ok(Response::new(wire::vote_response_to_wire(&response)))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let request = wire::vote_request_from_wire(request.into_inner(), None)?;
        // Raft responds right after the sync, when a grant would depose the candidate that the vote has just elected.
        let is_voting = self.consensus.is_syncing_vote();
        let mut response = self.consensus.raft().pre_vote(request).await.map_err(unavailable)?;
        response.vote_granted &= !is_voting && !self.consensus.leader_has_returned();
        Ok(Response::new(wire::vote_response_to_wire(&response)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::InstallSnapshotRequest>>,
    ) -> Result<Response<pb::InstallSnapshotResponse>, Status> {
        // A snapshot is decoded while it arrives: two would take twice the memory, and only one can be installed.
        let slot = self.receiving.try_acquire();
        let _slot = slot.map_err(|_| Status::unavailable("another snapshot is being received"))?;
        if self.consensus.snapshots().cooldown().ends_at().is_some() {
            return Err(Status::unavailable("the disk has no space for a snapshot"));
        }
        let mut parts = request.into_inner();
        let Some(pb::install_snapshot_request::Part::Header(header)) = next_part(&mut parts).await? else {
            return Err(Status::invalid_argument("a snapshot begins with its header"));
        };
        let vote = wire::vote_from_wire(header.vote)?;
        let mut receiver = self.consensus.snapshots().receive();
        let mut chunk_count = 0;
        while let Some(part) = next_part(&mut parts).await? {
            let pb::install_snapshot_request::Part::Chunk(chunk) = part else {
                return Err(Status::invalid_argument("a snapshot has one header"));
            };
            receiver.push(chunk).await.map_err(|error| self.not_received(&error))?;
            chunk_count += 1;
        }
        if chunk_count != header.chunk_count {
            let expected = header.chunk_count;
            return Err(Status::data_loss(format!("{chunk_count} of {expected} chunks arrived")));
        }
        let finished = receiver.finish(self.consensus.identity().cluster_id, &vote).await;
        let snapshot = finished.map_err(|error| self.not_received(&error))?;
        let installed = self.consensus.raft().install_full_snapshot(vote, snapshot).await;
        let response = installed.map_err(unavailable)?;
        Ok(Response::new(pb::InstallSnapshotResponse {
            vote: Some(wire::vote_to_wire(&response.vote)),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let cause = wire::cause_from_wire(&request.get_ref().cause)?;
        let request = wire::transfer_from_wire(request.get_ref())?;
        if let Some(cause) = cause {
            let term = request.from_leader().leader_id.term;
            self.consensus.health().causes.note_end(term, cause);
        }
        let result = self
            .consensus
            .raft()
            .handle_transfer_leader(request)
            .await
            .map_err(unavailable)?;
        Ok(Response::new(wire::transfer_result_to_wire(&result)))
    }
}

async fn next_part(
    parts: &mut Streaming<pb::InstallSnapshotRequest>,
) -> Result<Option<pb::install_snapshot_request::Part>, Status> {
    match parts.message().await? {
        Some(message) => {
            let empty = || Status::invalid_argument("a part of the snapshot is empty");
            message.part.map(Some).ok_or_else(empty)
        }
        None => Ok(None),
    }
}

#[tonic::async_trait]
impl pb::forward_server::Forward for PeerService {
    type ProposeEachStream = Pin<Box<dyn Stream<Item = Result<pb::ProposeResponse, Status>> + Send>>;

    async fn propose_each(
        &self,
        request: Request<Streaming<pb::ProposeRequest>>,
    ) -> Result<Response<Self::ProposeEachStream>, Status> {
        let consensus = self.consensus.clone();
        let respond =
            move |request: pb::ProposeRequest| propose_locally(consensus.clone(), request).map(Ok::<_, Status>);
        Ok(Response::new(request.into_inner().and_then(respond).boxed()))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexResponse>, Status> {
        use pb::read_index_response::{Confirmed, Result};
        let sender = identity::sender(request.metadata());
        let request = request.into_inner();
        if let Some(sender) = sender {
            self.consensus.health().note_call(sender);
        }
        let vote = wire::vote_from_wire(request.vote)?;
        let last_log = request.last_log_index;
        let requester = sender.map(|id| Follower {
            id,
            position: RaftPosition { vote, last_log },
        });
        let result = match self.consensus.read_index_locally(requester, READ_INDEX_TIMEOUT).await {
            Ok(index) => Result::Confirmed(Confirmed { log_index: index.get() }),
            Err(ReadIndexError::NotLeader(leader)) => Result::NotLeader(not_leader(leader)),
            Err(ReadIndexError::Unconfirmed(problem)) => Result::Unconfirmed(problem),
        };
        Ok(Response::new(pb::ReadIndexResponse { result: Some(result) }))
    }
}

async fn propose_locally(consensus: Consensus, request: pb::ProposeRequest) -> pb::ProposeResponse {
    let pb::ProposeRequest {
        commands,
        timeout_ms,
        traced,
    } = request;
    let commands = proposed_command::received(commands, &traced);
    let time_left = Duration::from_millis(timeout_ms.into());
    let proposed = consensus.propose_all_locally(commands, time_left).await;
    pb::ProposeResponse {
        proposed: proposed.into_iter().map(proposed_to_wire).collect(),
    }
}

fn proposed_to_wire(proposed: Result<Applied, ProposeError>) -> pb::Proposed {
    use pb::proposed::{Applied, Result, TimedOut};
    let result = match proposed {
        // The command took effect, but the caller cannot receive its outcome.
        Ok(applied) => match applied.outcome.encode() {
            Ok(outcome) => Result::Applied(Applied {
                outcome,
                revision: applied.revision.get(),
            }),
            Err(error) => Result::Unknown(format!("its outcome cannot be encoded: {error}")),
        },
        Err(ProposeError::NotLeader(leader)) => Result::NotLeader(not_leader(leader)),
        Err(ProposeError::Refused(problem)) => Result::Refused(problem),
        Err(ProposeError::OutcomeUnknown(problem)) => Result::Unknown(problem),
        Err(ProposeError::TimedOut) => Result::TimedOut(TimedOut {}),
        Err(ProposeError::ReadOnly(reason)) => Result::ReadOnly(reason),
    };
    pb::Proposed { result: Some(result) }
}

fn not_leader(leader: Option<MemberId>) -> pb::NotLeader {
    pb::NotLeader {
        leader_id: leader.map(MemberId::get),
    }
}

// === impl JoiningService ===

#[tonic::async_trait]
impl pb::joining_server::Joining for JoiningService {
    async fn identify(&self, _request: Request<pb::IdentifyRequest>) -> Result<Response<pb::IdentifyResponse>, Status> {
        Ok(Response::new(report_to_wire(&self.consensus.node_report())))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        let applicant = applicant(&request.into_inner())?;
        let member_id = self.joining.admit(applicant).await.map_err(|error| match &error {
            JoinError::Retry(problem) => Status::unavailable(problem),
            JoinError::Running(problem) => Status::with_details(Code::Unavailable, problem, RUNNING.into()),
            JoinError::Refused(problem) => Status::failed_precondition(problem),
        })?;
        let cluster_id = self.consensus.identity().cluster_id.to_string();
        Ok(Response::new(pb::JoinResponse {
            cluster_id,
            member_id: member_id.get(),
        }))
    }

    async fn recall(&self, request: Request<pb::RecallRequest>) -> Result<Response<pb::RecallResponse>, Status> {
        let request = request.into_inner();
        // The acknowledged position must not wait for a quorum, which may not exist before the requesting member is
        // back.
        let removed = members::is_removed(&*self.members, self.consensus.identity(), &request);
        let removed = timeout(REMOVAL_CHECK_TIMEOUT, removed).await.unwrap_or(Ok(false))?;
        let mut response = pb::RecallResponse {
            removed,
            ..pb::RecallResponse::default()
        };
        add_acknowledged(&mut response, self.consensus.acked_positions(), request.member_id);
        if let Ok(member_id) = MemberId::try_from(request.member_id) {
            response.last_address = self.consensus.sender_addresses().last(member_id).unwrap_or_default();
        }
        Ok(Response::new(response))
    }
}

fn applicant(request: &pb::JoinRequest) -> Result<Applicant, Status> {
    let nonce = <[u8; 16]>::try_from(request.nonce.as_ref())
        .map_err(|_| Status::invalid_argument("the nonce of a join has 16 bytes"))?;
    let target_role = wire::target_role_from_wire(request.promote, request.replaces, request.spare);
    let mut info = wire::member_info(&request.peer_address, &request.client_address, target_role)?;
    info.name = wire::name_from_wire(&request.name)?;
    info.zone = wire::name_from_wire(&request.zone)?;
    Ok(Applicant {
        nonce: JoinNonce::new(u128::from_be_bytes(nonce)),
        info,
        quota: request.quota,
        supported_level: FeatureLevel::new(u8::try_from(request.supported_feature_level).unwrap_or(u8::MAX)),
        rejoins: request.rejoin,
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;
    use crate::network::forward::join_request;

    #[test]
    fn applicant_rejects_damaged_messages() {
        let numbers = (any::<u32>(), any::<u8>(), any::<bool>());
        let applicants = (any::<u128>(), 1..=u16::MAX, any::<bool>(), 0..3_u64, numbers);
        let applicants = applicants.prop_map(|(nonce, port, promote, replaces, (quota, level, rejoins))| {
            let target_role = wire::target_role_from_wire(promote, replaces, port < 30_000);
            Applicant {
                nonce: JoinNonce::new(nonce),
                info: wire::member_info(&format!("10.0.0.1:{port}"), "db.example:7300", target_role).unwrap(),
                quota,
                supported_level: FeatureLevel::new(level),
                rejoins,
            }
        });
        let encode = |applicant: Applicant| join_request(&applicant).encode_to_vec();
        Fuzz::new("applicant", applicants.prop_map(encode))
            .round_trips(|bytes| applicant(&pb::JoinRequest::decode(bytes).ok()?).ok(), encode);
    }
}
