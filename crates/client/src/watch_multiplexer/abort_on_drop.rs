//! Request streams that are aborted when dropped.
//!
//! By default, dropping a request stream ends it in order. To a member this means that the client has closed its
//! watches, and need not be waited for any more.

use std::{
    convert::Infallible,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use http::{Request, Response};
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;
use tonic::{body::Body, transport};
use tower::Service;

use crate::rpc::MemberService;

/// Aborts the request stream when dropped, unless the stream has already ended.
pub(crate) type AbortGuard = oneshot::Sender<Infallible>;

/// A channel for one request stream that can be aborted.
#[derive(Debug)]
pub(crate) struct AbortOnDrop {
    channel: MemberService,
    aborted: Option<oneshot::Receiver<Infallible>>,
}

/// A request body that can be aborted.
#[derive(Debug)]
struct AbortableBody {
    body: Body,
    aborted: oneshot::Receiver<Infallible>,
}

/// Creates the channel for one request stream. It is aborted when the sender of `aborted` is dropped.
pub(crate) fn service(channel: MemberService, aborted: oneshot::Receiver<Infallible>) -> AbortOnDrop {
    AbortOnDrop {
        channel,
        aborted: Some(aborted),
    }
}

// === impl AbortOnDrop ===

impl Service<Request<Body>> for AbortOnDrop {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = <MemberService as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::poll_ready(&mut self.channel, context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let request = match self.aborted.take() {
            Some(aborted) => request.map(|body| Body::new(AbortableBody { body, aborted })),
            None => request,
        };
        self.channel.call(request)
    }
}

// === impl AbortableBody ===

impl hyper::body::Body for AbortableBody {
    type Data = <Body as hyper::body::Body>::Data;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        if Pin::new(&mut self.aborted).poll(context).is_ready() {
            let error = io::Error::new(io::ErrorKind::ConnectionAborted, "the stream was aborted");
            return Poll::Ready(Some(Err(error)));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
