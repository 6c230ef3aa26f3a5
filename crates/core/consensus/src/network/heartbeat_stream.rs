//! A stream to a peer that stays open for consecutive heartbeats.
//!
//! openraft treats each heartbeat as a stream of its own. Opening a stream costs both members several times as much as
//! the request on it, and every linearizable read waits for a heartbeat.

use futures::{StreamExt as _, stream};
use quorate_proto::peer as pb;
use tokio::{sync::mpsc, time::Instant};
use tonic::{Status, Streaming};

use super::client::RaftClient;
use crate::confirmations::Confirmation;

/// An open stream with at most one request in flight.
pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<pb::AppendRequest>,
    responses: Streaming<pb::AppendResponse>,
    responded_at: Instant,
}

// === impl HeartbeatStream ===

impl HeartbeatStream {
    /// Sends a request and waits for the response, on the open stream or, if that has ended, on a new one. Returns the
    /// stream for the next request.
    ///
    /// A caller that cancels the future drops the stream, so that a late response is never matched with another
    /// request.
    pub(super) async fn send(
        open: Option<Self>,
        client: &mut RaftClient,
        request: pb::AppendRequest,
        confirmation: Option<Confirmation>,
    ) -> Result<(pb::AppendResponse, Self), Status> {
        if let Some(mut open) = open {
            let request = pb::AppendRequest {
                confirmation: confirmation.and_then(|it| it.to_wire(open.responded_at)),
                ..request.clone()
            };
            if open.requests.send(request).await.is_ok()
                && let Ok(Some(response)) = open.responses.message().await
            {
                open.responded_at = Instant::now();
                return Ok((response, open));
            }
        }
        Self::open(client, request).await
    }

    /// Opens a stream with its first request.
    async fn open(client: &mut RaftClient, first: pb::AppendRequest) -> Result<(pb::AppendResponse, Self), Status> {
        // At most one request is in flight.
        let (requests, queued) = mpsc::channel(1);
        let queued = stream::unfold(queued, async |mut queued| Some((queued.recv().await?, queued)));
        let mut responses = client.append(stream::iter([first]).chain(queued)).await?.into_inner();
        let response = responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the peer ended the stream without a response"))?;
        let opened = Self {
            requests,
            responses,
            responded_at: Instant::now(),
        };
        Ok((response, opened))
    }
}
