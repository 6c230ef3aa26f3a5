//! A stream to a peer that stays open for consecutive heartbeats.
//!
//! openraft treats each heartbeat as a stream of its own. Opening a stream costs both members several times as much as
//! the request on it, and every linearizable read waits for a heartbeat.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_proto::peer as pb;
use tokio::sync::{mpsc, watch};
use tonic::{Status, Streaming};

use super::{client::RaftClient, wire};
use crate::confirmations::{Confirmation, Confirmations};

/// An open stream with at most one request in flight.
pub(super) struct HeartbeatStream {
    requests: mpsc::Sender<pb::AppendRequest>,
    responses: Streaming<pb::AppendResponse>,
    responded_at: Duration,
    /// Each is sent once: reads cause thousands of heartbeats in a second.
    confirmations: watch::Receiver<Option<Confirmation>>,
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
        confirmations: &Confirmations,
    ) -> Result<(pb::AppendResponse, Self), Status> {
        if let Some(mut open) = open
            && let Some(response) = open.exchange(request.clone()).await
        {
            open.responded_at = confirmations.clock.now();
            return Ok((response, open));
        }
        // At most one request is in flight.
        let (requests, queued) = mpsc::channel(1);
        let queued = stream::unfold(queued, async |mut queued| Some((queued.recv().await?, queued)));
        let mut responses = client.append(stream::iter([request]).chain(queued)).await?.into_inner();
        let response = responses.message().await?;
        let response = response.ok_or_else(|| Status::unavailable("the peer ended the stream without a response"))?;
        let opened = Self {
            requests,
            responses,
            responded_at: confirmations.clock.now(),
            confirmations: confirmations.last.subscribe(),
        };
        Ok((response, opened))
    }

    async fn exchange(&mut self, mut request: pb::AppendRequest) -> Option<pb::AppendResponse> {
        if self.confirmations.has_changed().unwrap_or(false) {
            let confirmation = *self.confirmations.borrow_and_update();
            request.confirmation = confirmation.and_then(|it| wire::confirmation_to_wire(it, self.responded_at));
        }
        self.requests.send(request).await.ok()?;
        self.responses.message().await.ok()?
    }
}
