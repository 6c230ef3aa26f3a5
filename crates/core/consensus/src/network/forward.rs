//! Requests between members besides the raft protocol: forwarded commands, read-index requests, and requests to join.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_model::{FeatureLevel, Identity, JoinNonce, LogIndex, MemberAddress, MemberId, Revision};
use quorate_proto::peer as pb;
use quorate_state::Outcome;
use tokio::time::timeout;
use tonic::{Code, Status, transport::Channel};

use super::{
    Connector, Locator, MESSAGE_LEN_MAX, channel,
    client::RaftClient,
    identify::{identify, identity_from_wire},
    identity::{AttachIdentity, IdentifiedChannel, SenderInfo},
    proposal_streams::ProposalStreams,
    wire,
};
use crate::{
    error::{ProposeError, ReadIndexError},
    network::proposed_command::{ForwardedCommands, ProposedCommand},
    type_config::{Applied, MemberInfo, RaftPosition, TargetRole},
};

pub(super) type ForwardClient = pb::forward_client::ForwardClient<IdentifiedChannel>;
type MembersClient = pb::members_client::MembersClient<IdentifiedChannel>;

/// The details of the status for [`JoinError::Running`](super::JoinError::Running).
pub(super) const RUNNING: &[u8] = b"running";

/// Connections to the peers for requests of clients, separate from those of raft.
///
/// Holds at most one channel for each member and purpose. Channels to removed members are dropped whenever one
/// is added, so their number is limited by that of the members.
pub(crate) struct PeerChannels {
    sender: SenderInfo,
    locator: Locator,
    /// Locked for a look-up, never across an await.
    channels: Mutex<BTreeMap<(u64, ChannelPurpose), (MemberAddress, Channel)>>,
    is_member: IsMember,
    proposal_streams: ProposalStreams,
}

/// The purpose of a connection: urgent requests do not wait behind large ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChannelPurpose {
    /// Writes, reads, membership changes, and other short requests.
    Requests,
    /// Pings of the leader.
    Pings,
    /// Short tests of the link.
    ShortTests,
    /// Long tests of the link. A lost packet holds up all later data of its connection.
    LongTests,
    /// The requests of one service of the application.
    Service(&'static str),
}

/// Whether a node is a member of the cluster, as far as this member knows.
pub(crate) type IsMember = Box<dyn Fn(u64) -> bool + Send + Sync>;

/// A process that requests to become a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applicant {
    /// Random number of the process. All requests with the same nonce get the same member id.
    pub nonce: JoinNonce,
    /// Its addresses and target role.
    pub info: MemberInfo,
    /// How many more times a follower may forward the request.
    pub quota: u32,
    /// The highest feature level that it supports.
    pub supported_level: FeatureLevel,
    /// Whether it replaces a silent member that has its peer address.
    pub rejoins: bool,
}

/// Error of a request of a process that is not a member yet.
#[derive(Debug, thiserror::Error)]
pub enum PeerRequestError {
    /// The node does not respond: the request can be retried.
    #[error("{address} does not respond: {problem}")]
    Unreachable {
        /// Address of the node.
        address: MemberAddress,
        /// The cause.
        problem: String,
    },
    /// The node responds, and cannot execute the request at present: it can be retried.
    #[error("{address} has postponed the request: {problem}")]
    Postponed {
        /// Address of the node.
        address: MemberAddress,
        /// Reason of the node.
        problem: String,
        /// Whether the reason is that the member to be replaced is running.
        is_running: bool,
    },
    /// The member rejected the request.
    #[error("{address} rejected the request: {problem}")]
    Refused {
        /// Address of the node.
        address: MemberAddress,
        /// Reason of the member.
        problem: String,
    },
}

// === impl PeerChannels ===

impl PeerChannels {
    pub(crate) fn new(sender: SenderInfo, locator: Locator, is_member: IsMember) -> Self {
        Self {
            sender,
            locator,
            channels: Mutex::default(),
            is_member,
            proposal_streams: ProposalStreams::default(),
        }
    }

    pub(crate) fn locator(&self) -> &Locator {
        &self.locator
    }

    /// Forwards commands to `leader`, and returns their outcomes in the same order. The receiver does not forward them
    /// again. An error applies to all of them.
    pub(crate) async fn propose(
        &self,
        leader: u64,
        info: &MemberInfo,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> Result<Vec<Result<Applied, ProposeError>>, ProposeError> {
        let timeout_ms = u32::try_from(time_left.as_millis()).unwrap_or(u32::MAX);
        let count = commands.len();
        let ForwardedCommands {
            commands,
            traced,
            spans: _open,
        } = ForwardedCommands::new(commands);
        let request = pb::ProposeRequest {
            commands,
            timeout_ms,
            traced,
        };
        let client = || self.client(leader, info);
        let call = self.proposal_streams.send(leader, &info.peer_address, client, request);
        let result = timeout(time_left, call).await;
        let leader = info.label(leader);
        let unknown = |problem: String| ProposeError::OutcomeUnknown(problem);
        let response = result
            .map_err(|_| unknown(format!("leader {leader} did not respond in time")))?
            .map_err(|status| {
                if channel::never_connected(&status) {
                    // The request was not sent: a retry is as safe as after a `NotLeader` response.
                    return ProposeError::NotLeader(None);
                }
                unknown(format!("leader {leader}: {}", status.message()))
            })?;
        let proposed = response.proposed;
        if proposed.len() != count {
            let outcomes = proposed.len();
            return Err(unknown(format!(
                "leader {leader} returned {outcomes} outcomes for {count} commands"
            )));
        }
        Ok(proposed.into_iter().map(propose_result).collect())
    }

    /// Requests the read index from `leader`. `position` is the raft position of this member.
    pub(crate) async fn read_index(
        &self,
        leader: u64,
        info: &MemberInfo,
        position: RaftPosition,
    ) -> Result<LogIndex, ReadIndexError> {
        use pb::read_index_response::Result;
        let mut client = self.client(leader, info);
        let leader = info.label(leader);
        let request = pb::ReadIndexRequest {
            vote: Some(wire::vote_to_wire(&position.vote)),
            last_log_index: position.last_log,
        };
        let result = client.read_index(request).await;
        let unconfirmed = |problem: &str| ReadIndexError::Unconfirmed(format!("leader {leader}: {problem}"));
        let response = result.map_err(|status| unconfirmed(status.message()))?;
        match response.into_inner().result {
            Some(Result::Confirmed(confirmed)) => Ok(LogIndex::new(confirmed.log_index)),
            Some(Result::NotLeader(hint)) => Err(ReadIndexError::NotLeader(leader_hint(&hint))),
            Some(Result::Unconfirmed(problem)) => Err(unconfirmed(&problem)),
            None => Err(unconfirmed("an empty response")),
        }
    }

    fn client(&self, target: u64, info: &MemberInfo) -> ForwardClient {
        ForwardClient::new(self.identified(target, ChannelPurpose::Requests, info))
            // The outcomes of many commands may be longer than the commands.
            .max_decoding_message_size(4 * MESSAGE_LEN_MAX)
    }

    pub(super) fn members_client(&self, target: u64, info: &MemberInfo) -> MembersClient {
        MembersClient::new(self.identified(target, ChannelPurpose::Requests, info))
    }

    pub(super) fn ping_client(&self, target: u64, info: &MemberInfo) -> RaftClient {
        RaftClient::new(self.identified(target, ChannelPurpose::Pings, info))
    }

    pub(crate) fn identified(&self, target: u64, purpose: ChannelPurpose, info: &MemberInfo) -> IdentifiedChannel {
        let identity = AttachIdentity::new(self.sender.clone(), target);
        IdentifiedChannel::new(self.channel(target, purpose, &info.peer_address), identity)
    }

    fn channel(&self, target: u64, purpose: ChannelPurpose, address: &MemberAddress) -> Channel {
        let mut channels = self.channels.lock();
        match channels.get(&(target, purpose)) {
            Some((existing, channel)) if existing == address => channel.clone(),
            _ => {
                // Between two long tests, nothing depends on their connection.
                let pings_idle = purpose != ChannelPurpose::LongTests;
                let channel = channel::open_for_requests(&self.locator.connector(target, address), address, pings_idle);
                channels.retain(|(id, _), _| (self.is_member)(*id));
                channels.insert((target, purpose), (address.clone(), channel.clone()));
                channel
            }
        }
    }
}

impl fmt::Debug for PeerChannels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerChannels")
            .field("sender", &self.sender)
            .finish_non_exhaustive()
    }
}

fn propose_result(proposed: pb::Proposed) -> Result<Applied, ProposeError> {
    use pb::proposed::Result;
    let empty = || ProposeError::OutcomeUnknown("an empty response".to_owned());
    match proposed.result.ok_or_else(empty)? {
        Result::Applied(applied) => {
            let outcome = Outcome::decode(&applied.outcome)
                .map_err(|error| ProposeError::OutcomeUnknown(format!("the outcome is not readable: {error}")))?;
            Ok(Applied {
                revision: Revision::new(applied.revision),
                outcome,
            })
        }
        Result::NotLeader(hint) => Err(ProposeError::NotLeader(leader_hint(&hint))),
        Result::Refused(problem) => Err(ProposeError::Refused(problem)),
        Result::Unknown(problem) => Err(ProposeError::OutcomeUnknown(problem)),
        Result::TimedOut(_) => Err(ProposeError::TimedOut),
        Result::ReadOnly(reason) => Err(ProposeError::ReadOnly(reason)),
    }
}

/// The leader that a member has named.
pub fn leader_hint(hint: &pb::NotLeader) -> Option<MemberId> {
    hint.leader_id.and_then(|id| id.try_into().ok())
}

/// Requests the member at `address` to admit `applicant`, and returns its new identity.
pub async fn request_join(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
    applicant: &Applicant,
    time_left: Duration,
) -> Result<Identity, PeerRequestError> {
    if let Some(problem) = identify(connector, address, time_left).await?.outdated_cluster() {
        let address = address.clone();
        return Err(PeerRequestError::Refused { address, problem });
    }
    let mut client = joining_client(connector, address);
    let response = send_request(address, time_left, client.join(join_request(applicant))).await?;
    identity(address, &response.cluster_id, response.member_id)
}

pub(super) fn join_request(applicant: &Applicant) -> pb::JoinRequest {
    let (promote, replaces) = wire::target_role_to_wire(applicant.info.target_role);
    pb::JoinRequest {
        nonce: Bytes::copy_from_slice(&applicant.nonce.get().to_be_bytes()),
        peer_address: applicant.info.peer_address.to_string(),
        client_address: applicant.info.client_address.to_string(),
        promote,
        replaces,
        quota: applicant.quota,
        supported_feature_level: applicant.supported_level.get().into(),
        name: wire::name_to_wire(applicant.info.name.as_ref()),
        rejoin: applicant.rejoins,
        zone: wire::name_to_wire(applicant.info.zone.as_ref()),
        spare: applicant.info.target_role == TargetRole::Spare,
    }
}

pub(super) fn joining_client(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
) -> pb::joining_client::JoiningClient<Channel> {
    pb::joining_client::JoiningClient::new(channel::open(connector, address))
}

pub(super) async fn send_request<T>(
    address: &MemberAddress,
    time_left: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, PeerRequestError> {
    let unreachable = |problem: String| PeerRequestError::Unreachable {
        address: address.clone(),
        problem,
    };
    let result = timeout(time_left, call)
        .await
        .map_err(|_| unreachable("no response in time".to_owned()))?;
    result.map(tonic::Response::into_inner).map_err(|status| {
        let refused = |problem: &str| PeerRequestError::Refused {
            address: address.clone(),
            problem: problem.to_owned(),
        };
        if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument) {
            return refused(status.message());
        }
        if status.code() == Code::Unimplemented {
            return refused("this is not the peer address of a member; it may be a client address");
        }
        if channel::is_postponed(&status) {
            return PeerRequestError::Postponed {
                address: address.clone(),
                problem: status.message().to_owned(),
                is_running: status.details() == RUNNING,
            };
        }
        unreachable(channel::describe(&status))
    })
}

fn identity(address: &MemberAddress, cluster_id: &str, member_id: u64) -> Result<Identity, PeerRequestError> {
    identity_from_wire(cluster_id, member_id).map_err(|error| PeerRequestError::Unreachable {
        address: address.clone(),
        problem: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use std::io;

    use futures::future::{self, BoxFuture};
    use proptest::prelude::*;
    use prost::Message as _;
    use quorate_fuzz::Fuzz;
    use quorate_model::ClusterId;

    use super::*;
    use crate::network::BoxIo;

    /// Refuses every connection.
    #[derive(Debug)]
    struct Nowhere;

    impl Connector for Nowhere {
        fn connect(&self, _: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
            Box::pin(future::ready(Err(io::ErrorKind::ConnectionRefused.into())))
        }
    }

    #[tokio::test]
    async fn channels_to_removed_members_are_dropped_when_one_is_added() {
        let sender = SenderInfo {
            identity: Identity {
                cluster_id: ClusterId::new(7),
                member_id: MemberId::FIRST,
            },
            peer_address: "127.0.0.1:7400".parse().unwrap(),
        };
        let members = Arc::new(Mutex::new(vec![2, 3]));
        let existing = Arc::clone(&members);
        let is_member = Box::new(move |id| existing.lock().contains(&id));
        let locator = Locator::new(sender.identity, Arc::new(Nowhere), Vec::new());
        let channels = PeerChannels::new(sender, locator, is_member);
        let address = "127.0.0.1:7400".parse().unwrap();
        let linked = || -> Vec<u64> { channels.channels.lock().keys().map(|(id, _)| *id).collect() };
        for id in [2, 3] {
            channels.channel(id, ChannelPurpose::Requests, &address);
        }
        assert_eq!(linked(), [2, 3]);
        *members.lock() = vec![3, 4];
        channels.channel(3, ChannelPurpose::Requests, &address);
        assert_eq!(linked(), [2, 3], "a channel was dropped although none was added");
        channels.channel(4, ChannelPurpose::Requests, &address);
        assert_eq!(linked(), [3, 4]);
    }

    #[test]
    fn propose_result_rejects_damaged_messages() {
        use pb::proposed::{Applied, Result};
        let outcomes = [Outcome::Bootstrapped, Outcome::MemberAllocated(MemberId::FIRST)];
        let applied = (any::<u64>(), proptest::sample::select(outcomes.to_vec())).prop_map(|(revision, outcome)| {
            let outcome = outcome.encode().unwrap();
            let result = Some(Result::Applied(Applied { outcome, revision }));
            pb::Proposed { result }.encode_to_vec()
        });
        Fuzz::new("propose_result", applied).decodes(|bytes| {
            let proposed = pb::Proposed::decode(bytes).ok();
            proposed.is_some_and(|proposed| propose_result(proposed).is_ok())
        });
    }

    #[test]
    fn identity_rejects_damaged_messages() {
        let address = "127.0.0.1:7400".parse().unwrap();
        let admitted = (any::<u128>(), 1..=u64::MAX).prop_map(|(cluster, member_id)| {
            let cluster_id = ClusterId::new(cluster).to_string();
            pb::JoinResponse { cluster_id, member_id }.encode_to_vec()
        });
        Fuzz::new("identity", admitted).round_trips(
            |bytes| {
                let response = pb::JoinResponse::decode(bytes).ok()?;
                identity(&address, &response.cluster_id, response.member_id).ok()
            },
            |identity| {
                let (cluster_id, member_id) = (identity.cluster_id.to_string(), identity.member_id.get());
                pb::JoinResponse { cluster_id, member_id }.encode_to_vec()
            },
        );
    }
}
