//! Observes the arrival of a long message, which can take longer on a slow network than a member may be silent.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use http::Response;
use hyper::body::Frame;
use tonic::{Status, body::Body};

/// The message of a stream that is not complete yet. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct PartialMessage {
    has_grown: Arc<AtomicBool>,
}

/// A response body that reports its data.
#[derive(Debug)]
pub(crate) struct ObservedBody {
    body: Body,
    partial: PartialMessage,
}

// === impl PartialMessage ===

impl PartialMessage {
    /// Returns a function that wraps the response of the stream.
    pub(crate) fn observer(&self) -> impl FnOnce(Response<Body>) -> Response<ObservedBody> + Clone + use<> {
        let partial = self.clone();
        move |response| response.map(|body| ObservedBody { body, partial })
    }

    /// Records that the message is complete.
    pub(crate) fn complete(&self) {
        self.has_grown.store(false, Ordering::Relaxed);
    }

    /// Returns whether more of the message has arrived since the last call.
    pub(crate) fn take_progress(&self) -> bool {
        self.has_grown.swap(false, Ordering::Relaxed)
    }
}

// === impl ObservedBody ===

impl hyper::body::Body for ObservedBody {
    type Data = <Body as hyper::body::Body>::Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.partial.has_grown.store(true, Ordering::Relaxed);
        Poll::Ready(frame)
    }
}
