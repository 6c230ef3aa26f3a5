//! The stream that renews leases through one member.

use std::{sync::Arc, time::Duration};

use quorate_model::{LeaseId, Load};
use quorate_proto::{convert::InvalidField, registry as pb, status::Reason};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::{
    ClusterResponse, Error, Renewed,
    rpc::{MemberChannel, MemberService, RpcClient, leases_client},
};

/// Frames that may wait to be sent. If the member reads fewer, the stream is abandoned.
const WAITING_MAX: usize = 64;

/// A stream to a member.
#[derive(Debug)]
pub(super) struct RenewalStream {
    member: Arc<MemberChannel>,
    replacements: watch::Receiver<()>,
    frames: mpsc::Sender<pb::KeepAliveRequest>,
    responses: Streaming<pb::KeepAliveResponse>,
    /// Whether the member has responded on this stream.
    has_responded: bool,
}

/// Why a stream ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StreamEnd {
    /// The member closed a stream without recent renewals to free its slot. It accepts a new stream.
    Idle,
    /// The member denies access, with this error.
    Denied(Error),
    /// The stream broke. The client uses another member.
    Broken,
}

/// The response to a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FrameResponse {
    /// The number of the frame.
    pub(crate) number: u64,
    /// The result for each lease, or the reason why the member could not renew them.
    pub(crate) renewed: Result<Vec<Renewed>, String>,
}

// === impl RenewalStream ===

impl RenewalStream {
    /// Opens a stream to `member` with the first frame, within `max_wait`.
    pub(super) async fn open(
        rpc: &RpcClient,
        member: Arc<MemberChannel>,
        first: pb::KeepAliveRequest,
        max_wait: Duration,
    ) -> Result<Self, Error> {
        let open = |channel: MemberService| {
            let first = first.clone();
            async move { open_with(channel, first).await }
        };
        let (frames, responses) = rpc.open_stream(&member, open, max_wait).await?;
        Ok(Self {
            replacements: member.replacements(),
            member,
            frames,
            responses,
            has_responded: false,
        })
    }

    /// Returns the member.
    pub(super) fn member(&self) -> &Arc<MemberChannel> {
        &self.member
    }

    /// Sends a frame. Returns false if the member does not read frames fast enough, or the stream has ended.
    pub(super) fn send(&self, frame: pb::KeepAliveRequest) -> bool {
        self.frames.try_send(frame).is_ok()
    }

    /// Returns the next response, or why the stream ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<pb::KeepAliveResponse, StreamEnd> {
        let received = tokio::select! {
            biased;
            received = self.responses.message() => received,
            _ = self.replacements.changed() => return Err(StreamEnd::Broken),
        };
        match received {
            Ok(Some(response)) => {
                self.has_responded = true;
                Ok(response)
            }
            // Before its first response, a stream counts as broken even with this reason. Otherwise the client could
            // reconnect to the same member forever.
            Err(status) if self.has_responded && Reason::of(&status) == Reason::Idle => Err(StreamEnd::Idle),
            Ok(None) => Err(StreamEnd::Broken),
            Err(status) => match Error::refused(Reason::of(&status), status.message().to_owned()) {
                error if error.is_access_denied() => Err(StreamEnd::Denied(error)),
                _ => Err(StreamEnd::Broken),
            },
        }
    }
}

type Opened = (mpsc::Sender<pb::KeepAliveRequest>, Streaming<pb::KeepAliveResponse>);

/// Queues the first frame before it opens the stream: the member may wait for it before it responds.
async fn open_with(channel: MemberService, first: pb::KeepAliveRequest) -> Result<Response<Opened>, Status> {
    let (frames, waiting) = mpsc::channel(WAITING_MAX);
    let sent = frames.try_send(first);
    debug_assert!(sent.is_ok(), "the first frame did not fit the empty queue");
    let opened = leases_client(channel).keep_alive(ReceiverStream::new(waiting)).await?;
    Ok(opened.map(|responses| (frames, responses)))
}

/// Creates the message that renews leases.
pub(super) fn renewal_request(number: u64, leases: &[LeaseId], loads: &[Option<Load>]) -> pb::KeepAliveRequest {
    pb::KeepAliveRequest {
        frame: number,
        lease_ids: leases.iter().map(|lease| lease.get()).collect(),
        loads: if loads.iter().all(Option::is_none) {
            Vec::new()
        } else {
            loads.iter().map(|load| Load::to_number(*load)).collect()
        },
    }
}

impl TryFrom<pb::KeepAliveResponse> for ClusterResponse<FrameResponse> {
    type Error = InvalidField;

    fn try_from(message: pb::KeepAliveResponse) -> Result<Self, InvalidField> {
        let number = message.frame;
        if !message.failure.is_empty() {
            let renewed = Err(message.failure);
            return Self::new(message.header, FrameResponse { number, renewed });
        }
        let once = pb::RenewResponse {
            header: message.header,
            renewed: message.renewed,
        };
        let ClusterResponse { header, value } = ClusterResponse::<Vec<Renewed>>::try_from(once)?;
        let renewed = Ok(value);
        Ok(Self {
            header,
            value: FrameResponse { number, renewed },
        })
    }
}
