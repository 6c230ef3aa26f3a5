//! A stream to a peer that stays open for consecutive heartbeats.
//!
//! openraft treats each heartbeat as a stream of its own. Opening a stream costs both members several times as much as
//! the request on it, and every linearizable read waits for a heartbeat.

use futures::{StreamExt as _, stream};
use quorate_proto::peer as pb;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::client::RaftClient;

/// An open stream with at most one request in flight.
pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<pb::AppendRequest>,
    responses: Streaming<pb::AppendResponse>,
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
    ) -> Result<(pb::AppendResponse, Self), Status> {
        if let Some(mut open) = open
            && open.requests.send(request.clone()).await.is_ok()
            && let Ok(Some(response)) = open.responses.message().await
        {
            return Ok((response, open));
        }
        let mut opened = Self::open(client, request).await?;
        let response = opened.responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the peer ended the stream without a response"))?;
        Ok((response, opened))
    }

    /// Opens a stream and sends the first request.
    async fn open(client: &mut RaftClient, first: pb::AppendRequest) -> Result<Self, Status> {
        // At most one request is in flight.
        let (requests, queued) = mpsc::channel(1);
        let queued = stream::unfold(queued, async |mut queued| Some((queued.recv().await?, queued)));
        let responses = client.append(stream::iter([first]).chain(queued)).await?;
        Ok(Self {
            requests,
            responses: responses.into_inner(),
        })
    }
}
