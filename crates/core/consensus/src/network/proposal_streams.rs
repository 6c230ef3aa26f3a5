//! Streams to the leader that stay open for consecutive batches of forwarded commands.
//!
//! A call for each batch also costs headers, trailers, a second write to the socket, and new tasks on both members.

use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use quorate_model::MemberAddress;
use quorate_proto::peer as pb;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::forward::ForwardClient;

/// As many as the registry has batches in flight. Each stream retains its buffers.
const IDLE_MAX: usize = 4;

/// The open streams without a request in flight.
#[derive(Default)]
pub(super) struct ProposalStreams(Mutex<Vec<ProposalStream>>);

struct ProposalStream {
    leader: u64,
    address: MemberAddress,
    requests: mpsc::Sender<pb::ProposeRequest>,
    responses: Streaming<pb::ProposeResponse>,
}

impl ProposalStreams {
    /// Sends a request once, on an idle stream or on a new one, and waits for the response.
    ///
    /// A caller that cancels the future drops the stream, so that a late response is never matched with another
    /// request.
    pub(super) async fn send(
        &self,
        leader: u64,
        address: &MemberAddress,
        client: impl FnOnce() -> ForwardClient,
        request: pb::ProposeRequest,
    ) -> Result<pb::ProposeResponse, Status> {
        let ended = || Status::unavailable("the stream ended without a response");
        let mut open = if let Some(open) = self.take(leader, address) {
            open.requests.try_send(request).map_err(|_| ended())?;
            open
        } else {
            let (requests, mut queued) = mpsc::channel::<pb::ProposeRequest>(1);
            let all = stream::iter([request]).chain(stream::poll_fn(move |cx| queued.poll_recv(cx)));
            let responses = client().propose_each(all).await?.into_inner();
            ProposalStream {
                leader,
                address: address.clone(),
                requests,
                responses,
            }
        };
        let response = open.responses.message().await?.ok_or_else(ended)?;
        self.put_back(open);
        Ok(response)
    }

    /// Drops the streams that have ended. A command on one of them would have an unknown outcome, while a failed
    /// connection attempt allows a retry.
    fn take(&self, leader: u64, address: &MemberAddress) -> Option<ProposalStream> {
        let mut idle = self.idle();
        idle.retain(|open| open.leader == leader && open.address == *address);
        loop {
            let mut open = idle.pop()?;
            let has_ended = open.requests.is_closed() || open.responses.next().now_or_never().is_some();
            if !has_ended {
                return Some(open);
            }
        }
    }

    fn put_back(&self, open: ProposalStream) {
        let mut idle = self.idle();
        if idle.len() < IDLE_MAX {
            idle.push(open);
        }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<ProposalStream>> {
        self.0.lock()
    }
}
