//! The client side of the raft protocol: one client for each peer and purpose.

#![expect(clippy::result_large_err, reason = "openraft defines the error")]

use std::{
    fmt, io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{Stream, StreamExt as _, TryStreamExt as _, future, stream};
use openraft::{
    OptionalSend,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use quorate_model::MemberLabel;
use quorate_proto::peer as pb;
use tokio::time::{Instant, timeout};
use tonic::{Status, Streaming};

use super::{
    Locator, MESSAGE_LEN_MAX, channel,
    commit_notices::SentRequests,
    heartbeat_stream::HeartbeatStream,
    identity::{AttachIdentity, IdentifiedChannel, SenderInfo},
    slow_peers::SlowPeers,
    warm::{WarmChannel, WarmChannels},
    wire,
};
use crate::{
    acked_positions::{AckedPosition, AckedPositions},
    contacts::Contacts,
    health::{Health, LinkHistory, LinkState, SLOW_SYNC, SYNCS_PER_WRITE_MAX},
    rounds::NextRound,
    snapshot::{Snapshot, SnapshotData},
    timing::Timing,
    type_config::{LeaderId, MemberInfo, TypeConfig, Vote, member_id},
};

/// Timeout of a request on a replication stream, beyond the time that the follower reports for its syncs. The leader
/// sends the entries again afterwards.
const REPLICATION_STALL_LIMIT: Duration = Duration::from_secs(5);

/// Timeout of a request for a vote, which waits for the disk of the voter. A member with a slower disk stops.
const VOTE_TIMEOUT: Duration = quorate_storage::STALL_MAX;

pub(super) type RaftClient = pb::raft_client::RaftClient<IdentifiedChannel>;

/// Creates the network clients of openraft, one for each peer and purpose, so that a snapshot or a slow disk never
/// delays a heartbeat.
#[derive(Debug, Clone)]
pub(crate) struct PeerNetwork {
    sender: SenderInfo,
    locator: Locator,
    acked_positions: AckedPositions,
    contacts: Contacts,
    next_round: Arc<NextRound>,
    health: Arc<Health>,
    warm_channels: WarmChannels,
    slow_peers: SlowPeers,
}

/// Raft's client for one peer and one purpose.
///
/// It records the positions that the peer acknowledges, and rejects all calls to a peer that has lost acknowledged
/// entries.
pub(crate) struct PeerClient {
    target: u64,
    label: MemberLabel,
    client: RaftClient,
    /// For requests that must not wait for a new connection: votes, heartbeats and the transfer of leadership.
    warm_client: RaftClient,
    warm_channel: Arc<WarmChannel>,
    acked_positions: AckedPositions,
    contacts: Contacts,
    next_round: Arc<NextRound>,
    health: Arc<Health>,
    slow_peers: SlowPeers,
    /// Present in clients for heartbeats only.
    heartbeats: Option<HeartbeatState>,
}

/// State between heartbeats.
struct HeartbeatState {
    /// Whether the peer responds, according to the last log line about it. True until a heartbeat fails.
    is_responding: bool,
    stream: Option<HeartbeatStream>,
}

/// Error of calls to a peer that has lost acknowledged entries.
#[derive(Debug, thiserror::Error)]
#[error("member {0} has lost log entries that it had acknowledged")]
struct EntriesLost(MemberLabel);

// === impl PeerNetwork ===

impl PeerNetwork {
    /// Creates the network of the member `sender`.
    pub(crate) fn new(
        sender: SenderInfo,
        locator: Locator,
        acked_positions: AckedPositions,
        contacts: Contacts,
        next_round: Arc<NextRound>,
        health: Arc<Health>,
        timing: Timing,
    ) -> Self {
        Self {
            sender,
            // Longer than the time between two election attempts.
            warm_channels: WarmChannels::new(2 * timing.election_max),
            locator,
            acked_positions,
            contacts,
            next_round,
            health,
            slow_peers: SlowPeers::default(),
        }
    }

    fn client(&self, target: u64, info: &MemberInfo) -> PeerClient {
        let client = |channel| {
            RaftClient::new(IdentifiedChannel::new(
                channel,
                AttachIdentity::new(self.sender.clone(), target),
            ))
            .max_decoding_message_size(MESSAGE_LEN_MAX)
            .max_encoding_message_size(MESSAGE_LEN_MAX)
        };
        let connector = self.locator.connector(target, &info.peer_address);
        let warm_channel = self.warm_channels.get(target, &connector, &info.peer_address);
        PeerClient {
            target,
            label: info.label(target),
            client: client(channel::open(&connector, &info.peer_address)),
            warm_client: client(warm_channel.channel()),
            warm_channel,
            acked_positions: self.acked_positions.clone(),
            contacts: self.contacts.clone(),
            next_round: Arc::clone(&self.next_round),
            health: Arc::clone(&self.health),
            slow_peers: self.slow_peers.clone(),
            heartbeats: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, info: &MemberInfo) -> PeerClient {
        self.client(target, info)
    }

    async fn new_heartbeat_client(&mut self, target: u64, info: &MemberInfo) -> PeerClient {
        PeerClient {
            heartbeats: Some(HeartbeatState {
                is_responding: true,
                stream: None,
            }),
            ..self.client(target, info)
        }
    }
}

// === impl PeerClient ===

impl fmt::Debug for PeerClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerClient")
            .field("target", &self.target)
            .finish_non_exhaustive()
    }
}

impl PeerClient {
    /// Waits for the response to a unary call, for at most `limit`.
    async fn unary<T, E>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
        parse: impl FnOnce(T) -> Result<E, wire::Malformed>,
    ) -> Result<E, RPCError<TypeConfig>> {
        self.check_trusted()?;
        let result = timeout(limit, call).await.map_err(|_| self.stalled())?;
        let response = result.map_err(|status| unreachable(&status))?;
        self.contacts.note(self.target);
        Ok(parse(response.into_inner()).map_err(|error| unreachable(&error))?)
    }

    /// Like `unary`, over the connection that is kept open.
    async fn warm_unary<T, E>(
        &self,
        request: &'static str,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
        parse: impl FnOnce(T) -> Result<E, wire::Malformed>,
    ) -> Result<E, RPCError<TypeConfig>> {
        let sent_at = Instant::now();
        self.warm_channel.note_request();
        let result = self.unary(limit, call, parse).await;
        match &result {
            Ok(_) => self.warm_channel.note_response(),
            Err(_) if sent_at.elapsed() >= limit => self.note_timeout(request, limit),
            Err(_) => {}
        }
        result
    }

    /// Sends requests as they arrive, and returns the responses in the same order.
    ///
    /// Connects with the first request.
    async fn replicate<S>(
        &mut self,
        mut input: S,
    ) -> Result<impl Stream<Item = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let responses = match input.next().await {
            Some(first) => {
                // All requests of a stream belong to one leadership.
                let leadership = first.vote.leader_id;
                Some(self.open(leadership, stream::iter([first]).chain(input)).await?)
            }
            None => None,
        };
        Ok(stream::try_unfold(responses, |responses| async move {
            let Some(mut responses) = responses else {
                return Ok(None);
            };
            Ok(responses.next().await?.map(|response| (response, Some(responses))))
        }))
    }

    async fn open<S>(&mut self, leadership: LeaderId, requests: S) -> Result<AppendResponses<'_>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        self.check_trusted()?;
        let in_flight = SentRequests::default();
        let sent = in_flight.clone();
        let requests = Arc::clone(&self.next_round).merge_commits(requests);
        let requests = requests.enumerate().map(move |(position, request)| {
            // Raft learns from the first response whether the logs match.
            let is_commit_notice = position > 0 && request.entries.is_empty();
            sent.push(is_commit_notice);
            pb::AppendRequest {
                is_commit_notice,
                ..wire::append_to_wire(request)
            }
        });
        let opened = match timeout(REPLICATION_STALL_LIMIT, self.client.append(requests)).await {
            Ok(opened) => opened,
            Err(_) => Err(Status::deadline_exceeded("no response in time")),
        };
        let response = opened.map_err(|status| unreachable(&status))?;
        Ok(AppendResponses {
            peer: self,
            leadership,
            responses: response.into_inner(),
            in_flight,
        })
    }

    /// Sends a heartbeat and waits for the response for at most `limit`. No other request is in flight on this client.
    async fn send_heartbeat(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.check_trusted()?;
        if self.health.heartbeats_paused.get() {
            return Err(unreachable(&io::Error::other("a leader without a quorum pauses its heartbeats")).into());
        }
        let leadership = request.vote.leader_id;
        let stream = self.heartbeats.as_mut().and_then(|state| state.stream.take());
        let request = pb::AppendRequest {
            is_heartbeat: true,
            ..wire::append_to_wire(request)
        };
        let sending = HeartbeatStream::send(stream, &mut self.warm_client, request, &self.health.confirmations);
        let Ok(result) = timeout(limit, sending).await else {
            self.note_timeout("heartbeat", limit);
            return Err(self.stalled().into());
        };
        self.log_reachability(result.as_ref().err());
        let (response, stream) = result.map_err(|status| unreachable(&status))?;
        self.contacts.note(self.target);
        let result = wire::append_result_from_wire(response).map_err(|error| unreachable(&error))?;
        // The peer closes the stream after an error.
        if let Some(state) = self.heartbeats.as_mut().filter(|_| result.is_ok()) {
            state.stream = Some(stream);
        }
        self.note_append_result(leadership, &result);
        Ok(result)
    }

    /// Records an acknowledged position or a conflict. The result is passed on to raft in any case.
    fn note_append_result(&self, leadership: LeaderId, result: &AppendResult<TypeConfig>) {
        match result {
            Ok(Some(log_id)) => self.acked_positions.note(self.target, leadership, *log_id),
            Err(AppendError::Conflict { log_id, .. }) => {
                self.acked_positions
                    .note_conflict(&self.label, leadership, log_id.index);
            }
            Ok(None) | Err(AppendError::HigherVote(_)) => {}
        }
    }

    /// Advises longer timeouts if the network is slow. The problems of the cluster name all other causes.
    fn note_timeout(&self, request: &'static str, limit: Duration) {
        if self.link_is(|link| link.is_slower_than(limit * 3 / 4)) {
            self.slow_peers.note_timeout(&self.label, request, limit);
        }
    }

    fn link_is(&self, condition: impl FnOnce(&mut LinkHistory) -> bool) -> bool {
        member_id(Some(self.target)).and_then(|id| self.health.with_link(id, condition)) == Some(true)
    }

    /// Logs the error with which a peer stops responding, and when it responds again.
    fn log_reachability(&mut self, problem: Option<&Status>) {
        // The peer is not to blame for lost packets.
        if problem.is_some() && self.link_is(|link| matches!(link.state(), LinkState::Unsteady | LinkState::Lossy)) {
            return;
        }
        let Some(HeartbeatState { is_responding, .. }) = &mut self.heartbeats else {
            return;
        };
        match (std::mem::replace(is_responding, problem.is_none()), problem) {
            (true, Some(status)) if channel::is_postponed(status) => {
                tracing::info!(member = self.target, name = self.label.name(), "a member is starting");
            }
            (true, Some(status)) => {
                tracing::warn!(
                    member = self.target,
                    name = self.label.name(),
                    problem = channel::describe(status),
                    "a member does not respond"
                );
            }
            (false, None) => tracing::info!(
                member = self.target,
                name = self.label.name(),
                "a member responds again"
            ),
            (true, None) | (false, Some(_)) => {}
        }
    }

    fn check_trusted(&self) -> Result<(), Unreachable<TypeConfig>> {
        if self.acked_positions.has_lost(self.target) {
            return Err(unreachable(&EntriesLost(self.label.clone())));
        }
        Ok(())
    }

    /// Returns the response to a vote request if it counts: see [`AckedPositions::accept_vote`].
    fn check_vote(
        &self,
        before: Option<AckedPosition>,
        response: VoteResponse<TypeConfig>,
        following: Option<u64>,
    ) -> Result<VoteResponse<TypeConfig>, Unreachable<TypeConfig>> {
        let counts = |last| self.acked_positions.accept_vote(&self.label, before, last, following);
        if response.vote_granted && !counts(response.last_log_id) {
            return Err(unreachable(&EntriesLost(self.label.clone())));
        }
        Ok(response)
    }

    fn stalled(&self) -> Unreachable<TypeConfig> {
        let message = format!("member {} does not respond", self.label);
        unreachable(&io::Error::new(io::ErrorKind::TimedOut, message))
    }
}

/// Timeout of a call. Raft does not cancel pre-votes and transfers of leadership, and would cancel a snapshot without
/// logging the reason, so the timeout is less than raft allows.
fn time_limit(option: &RPCOption) -> Duration {
    option.hard_ttl() * 9 / 10
}

/// Reports all errors as `Unreachable`: raft then backs off from the peer, while it retries at once after other errors.
/// None of these errors goes away at once.
fn unreachable<E: std::error::Error + 'static>(error: &E) -> Unreachable<TypeConfig> {
    Unreachable::new(error)
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let mut responses = self.stream_append(Box::pin(stream::iter([request])), option).await?;
        match responses.next().await {
            Some(result) => result,
            None => Err(unreachable(&io::Error::from(io::ErrorKind::UnexpectedEof)).into()),
        }
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        '_,
        Result<BoxStream<'_, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.heartbeats.is_some() {
            let limit = time_limit(&option);
            let responses = stream::try_unfold((self, input), move |(this, mut input)| async move {
                let Some(request) = input.next().await else {
                    return Ok(None);
                };
                Ok(Some((this.send_heartbeat(request, limit).await?, (this, input))))
            });
            return Box::pin(future::ok(responses.boxed()));
        }
        Box::pin(future::ok(stream::once(self.replicate(input)).try_flatten().boxed()))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let before = self.acked_positions.highest(self.target);
        let mut client = self.warm_client.clone();
        let call = client.vote(wire::vote_request_to_wire(&request));
        let response = self.warm_unary("vote", VOTE_TIMEOUT, call, wire::vote_response_from_wire);
        let response = response.await?;
        // The vote in the response is the requested one, and does not contain the leader that the peer followed before.
        Ok(self.check_vote(before, response, None)?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let before = self.acked_positions.highest(self.target);
        let mut client = self.warm_client.clone();
        let call = client.pre_vote(wire::vote_request_to_wire(&request));
        let response = self.warm_unary("pre-vote", time_limit(&option), call, wire::vote_response_from_wire);
        let response = response.await?;
        // A vote that is not committed belongs to a candidate, which truncates no logs.
        let following = response.vote.committed.then_some(response.vote.leader_id.term);
        Ok(self.check_vote(before, response, following)?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let leadership = vote.leader_id;
        let last_log_id = snapshot.meta.last_log_id;
        let header = pb::install_snapshot_request::Part::Header(pb::install_snapshot_request::SnapshotHeader {
            vote: Some(wire::vote_to_wire(&vote)),
            chunk_count: snapshot.snapshot.chunk_count(),
        });
        let transfer = self
            .health
            .snapshot_transfers
            .begin(self.target, snapshot.snapshot.chunk_count());
        (self.health.catch_ups).begin(self.target, last_log_id.map_or(0, |log_id| log_id.index));
        // The connection may keep the stream after this call has ended.
        let progress = Arc::downgrade(&transfer);
        // If a chunk cannot be read, the stream ends early. The receiver counts the chunks and rejects the snapshot.
        let chunks = snapshot.snapshot.into_chunks();
        let chunks = chunks.inspect_err(|error| tracing::error!(%error, "cannot read a snapshot that a peer needs"));
        let chunks = chunks
            .take_while(|chunk| future::ready(chunk.is_ok()))
            .filter_map(|chunk| future::ready(chunk.ok().map(pb::install_snapshot_request::Part::Chunk)));
        let chunks = chunks.map(move |part| {
            if let Some(transfer) = progress.upgrade() {
                transfer.note_chunk();
            }
            part
        });
        let parts = stream::iter([header])
            .chain(chunks)
            .map(|part| pb::InstallSnapshotRequest { part: Some(part) });
        let mut client = self.client.clone();
        let call = self.unary(time_limit(&option), client.install_snapshot(parts), |response| {
            wire::vote_from_wire(response.vote)
        });
        let result = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            result = call => result?,
        };
        if let Some(log_id) = last_log_id.filter(|_| result == vote) {
            self.acked_positions.note(self.target, leadership, log_id);
        }
        Ok(SnapshotResponse::new(result))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.warm_client.clone();
        let cause = self.health.causes.end_of(request.from_leader().leader_id.term);
        let call = client.transfer_leader(wire::transfer_to_wire(&request, cause));
        self.warm_unary(
            "transfer of leadership",
            time_limit(&option),
            call,
            wire::transfer_result_from_wire,
        )
        .await
    }
}

/// The responses on a replication stream, in the order of the requests.
struct AppendResponses<'a> {
    peer: &'a PeerClient,
    leadership: LeaderId,
    responses: Streaming<pb::AppendResponse>,
    in_flight: SentRequests,
}

// === impl AppendResponses ===

impl AppendResponses<'_> {
    /// Returns the next response. Waits without a limit while no request is in flight, and at most for the stall limit
    /// otherwise.
    async fn next(&mut self) -> Result<Option<AppendResult<TypeConfig>>, RPCError<TypeConfig>> {
        let mut waited = Duration::ZERO;
        let report = || self.peer.health.report_of(member_id(Some(self.peer.target))?);
        let sync = || report().map_or(Duration::ZERO, |report| report.sync());
        loop {
            let response = match timeout(REPLICATION_STALL_LIMIT, self.responses.message()).await {
                Ok(result) => result.map_err(|status| unreachable(&status))?,
                Err(_) if self.in_flight.is_empty() => continue,
                Err(_) if sync() >= SLOW_SYNC && waited < sync() * SYNCS_PER_WRITE_MAX => {
                    waited += REPLICATION_STALL_LIMIT;
                    continue;
                }
                Err(_) => return Err(self.peer.stalled().into()),
            };
            let Some(response) = response else { return Ok(None) };
            self.in_flight.finish();
            let result = wire::append_result_from_wire(response).map_err(|error| unreachable(&error))?;
            self.peer.note_append_result(self.leadership, &result);
            // Raft purges no entries that a stream has yet to send, so a slow peer would fill the disk of the leader.
            let log_start = self.peer.health.log_start.load(Ordering::Relaxed);
            if matches!(&result, Ok(Some(matched)) if matched.index + 1 < log_start) {
                return Err(
                    unreachable(&io::Error::other("the member is too far behind, and needs a snapshot")).into(),
                );
            }
            return Ok(Some(result));
        }
    }
}
