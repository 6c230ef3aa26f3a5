//! The stream that carries the watches to one member.

use std::{sync::Arc, time::Duration};

use quorate_model::limits::SUBSCRIPTIONS_PER_STREAM_MAX;
use quorate_proto::{
    convert::InvalidField,
    registry::{self as pb, watch_response, watches_client::WatchesClient},
    request::watch::WatchMessage,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};
use tower::ServiceExt as _;

use super::{
    abort_on_drop::{self, AbortGuard},
    partial_message::PartialMessage,
};
use crate::{
    ClusterResponse,
    rpc::{MemberChannel, MemberService, OpenError, RESPONSE_LEN_MAX, RpcClient},
};

/// Messages that may wait to be sent. Enough to start and acknowledge all subscriptions at once. If the member reads
/// fewer, the stream is abandoned.
const WAITING_MAX: usize = 3 * SUBSCRIPTIONS_PER_STREAM_MAX;

/// How long to wait for a member to end a closed stream.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The shortest time until the watches move to another random member. The longest is twice as long. Long enough to cost
/// nothing noticeable.
const REBALANCE_INTERVAL: Duration = Duration::from_mins(10);

/// A stream to a member. Dropping it aborts the stream. Propagation barriers then continue to wait for this client,
/// because it did not close its watches.
#[derive(Debug)]
pub(super) struct SubscriptionStream {
    /// Dropped before `requests`, so that the stream is aborted and not ended in order.
    abort_guard: AbortGuard,
    member: Arc<MemberChannel>,
    replacements: watch::Receiver<()>,
    requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    pub(super) partial: PartialMessage,
    opened_at: Instant,
    /// When to move the watches to another random member.
    rebalance_at: Instant,
    /// Whether the member has sent its header.
    pub(super) is_opened: bool,
    /// Whether a complete event has been received.
    pub(super) has_received: bool,
}

// === impl SubscriptionStream ===

impl SubscriptionStream {
    /// Opens a stream to `member` with these messages, within `max_wait`.
    pub(super) async fn open(
        rpc: &RpcClient,
        member: Arc<MemberChannel>,
        first: &[WatchMessage],
        max_wait: Duration,
    ) -> Result<Self, OpenError> {
        let partial = PartialMessage::default();
        let open = |channel| open_with(channel, first, &partial);
        let (abort_guard, requests, responses) = rpc.open_stream(&member, open, max_wait).await?;
        Ok(Self {
            abort_guard,
            replacements: member.replacements(),
            member,
            requests,
            responses,
            partial,
            opened_at: Instant::now(),
            rebalance_at: random_rebalance_time(rpc),
            is_opened: false,
            has_received: false,
        })
    }

    /// Returns the member.
    pub(super) fn member(&self) -> &Arc<MemberChannel> {
        &self.member
    }

    /// Returns the time since the stream was opened.
    pub(super) fn age(&self) -> Duration {
        self.opened_at.elapsed()
    }

    /// Returns when to move the watches to another random member.
    pub(super) fn rebalance_at(&self) -> Instant {
        self.rebalance_at
    }

    /// Restarts the time until the watches move.
    pub(super) fn postpone_rebalance(&mut self, rpc: &RpcClient) {
        self.rebalance_at = random_rebalance_time(rpc);
    }

    /// Sends a message. Returns false if the member does not read messages fast enough, or the stream has ended.
    pub(super) fn send(&self, message: WatchMessage) -> bool {
        self.requests.try_send(message.into()).is_ok()
    }

    /// Returns the next message, or how the stream ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        tokio::select! {
            biased;
            received = self.responses.message() => received.inspect(|_| self.partial.complete()),
            _ = self.replacements.changed() => Err(Status::unavailable("the member does not respond")),
        }
    }

    /// Closes the stream in order, and waits briefly for the member to end it.
    pub(super) async fn close(self) {
        let Self {
            abort_guard,
            requests,
            mut responses,
            ..
        } = self;
        drop(requests);
        // Messages that still arrive are not needed.
        let rest = async { while let Ok(Some(_)) = responses.message().await {} };
        let _late = timeout(CLOSE_TIMEOUT, rest).await;
        drop(abort_guard);
    }
}

fn random_rebalance_time(rpc: &RpcClient) -> Instant {
    Instant::now() + REBALANCE_INTERVAL + Duration::from_secs(rpc.random() % REBALANCE_INTERVAL.as_secs())
}

type Opened = (AbortGuard, mpsc::Sender<pb::WatchRequest>, Streaming<pb::WatchResponse>);

/// Queues the first messages before it opens the stream, so that the member gets all subscriptions at once.
async fn open_with(
    channel: MemberService,
    first: &[WatchMessage],
    partial: &PartialMessage,
) -> Result<Response<Opened>, Status> {
    let (abort_guard, aborted) = oneshot::channel();
    let (requests, waiting) = mpsc::channel(WAITING_MAX);
    for message in first {
        let sent = requests.try_send(message.clone().into());
        debug_assert!(sent.is_ok(), "the first messages did not fit the queue");
    }
    let service = abort_on_drop::service(channel, aborted).map_response(partial.observer());
    let mut client = WatchesClient::new(service).max_decoding_message_size(RESPONSE_LEN_MAX);
    let opened = client.watch(ReceiverStream::new(waiting)).await?;
    Ok(opened.map(|responses| (abort_guard, requests, responses)))
}

impl TryFrom<watch_response::Opened> for ClusterResponse<()> {
    type Error = InvalidField;

    fn try_from(message: watch_response::Opened) -> Result<Self, InvalidField> {
        Self::new(message.header, ())
    }
}
