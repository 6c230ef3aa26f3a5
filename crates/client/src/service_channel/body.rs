//! Request bodies that end the pick of their instance when they are sent.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;
use quorate_model::MemberAddress;
use tonic::{Status, body::Body};

use crate::{rpc::error_chain, service_cache::TrackedPick};

/// A pick that is shared by the request and the task that waits for the response. It ends when either drops it.
#[derive(Debug, Clone)]
pub(super) struct SharedPick(Arc<Mutex<Option<TrackedPick>>>);

/// The body of a request.
///
/// An instance accepts a limited number of concurrent requests, and others wait in the connection. The connection polls
/// a body only when the request is being sent. The pick ends at that moment.
#[derive(Debug)]
pub(super) struct RequestBody {
    body: Body,
    pick: Option<SharedPick>,
}

/// Creates the status of a request after its response was interrupted.
pub(super) fn response_interrupted(address: &MemberAddress, error: &hyper::Error) -> Status {
    // The outer errors only contain "http2 error".
    let problem = error_chain(error).last().map_or_default(ToString::to_string);
    Status::unavailable(format!(
        "{address} sent no complete response, and may have executed the request: {problem}"
    ))
}

// === impl SharedPick ===

impl SharedPick {
    pub(super) fn new(pick: TrackedPick) -> Self {
        Self(Arc::new(Mutex::new(Some(pick))))
    }
}

impl Drop for SharedPick {
    fn drop(&mut self) {
        let _over = self.0.lock().take();
    }
}

// === impl RequestBody ===

impl RequestBody {
    pub(super) fn new(body: Body, pick: SharedPick) -> Self {
        Self { body, pick: Some(pick) }
    }

    /// Returns the body that was to be sent.
    pub(super) fn into_inner(self) -> Body {
        self.body
    }
}

impl HttpBody for RequestBody {
    type Data = <Body as HttpBody>::Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        self.pick = None;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
