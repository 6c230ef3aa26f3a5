//! The watch service. It is not generated, because its responses contain bytes that streams share.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use http::{Request, Response};
use quorate_gateway::ClientConnection;
use quorate_proto::registry as pb;
use tokio_util::sync::CancellationToken;
use tonic::{
    Status, Streaming,
    body::Body,
    codegen::{Body as HttpBody, StdError},
    server::{Grpc, StreamingService},
};
use tower::Service;

use super::{
    client_stream::{self, Frames},
    frame::{Frame, FrameCodec},
    requests::{requests, stream_permit},
};
use crate::grpc::{Limits, admission::accept_call};

/// The path of the method.
pub(in crate::grpc) const WATCH_PATH: &str = "/quorate.registry.v1.Watches/Watch";

/// Handles `Watches.Watch`.
#[derive(Debug, Clone)]
pub(in crate::grpc) struct WatchService {
    limits: Limits,
    stopping: CancellationToken,
}

/// One call.
struct WatchCall(Arc<WatchService>);

// === impl WatchService ===

impl WatchService {
    /// Streams end when `stopping` is cancelled.
    pub(in crate::grpc) fn new(limits: Limits, stopping: CancellationToken) -> Self {
        Self { limits, stopping }
    }
}

impl<B> Service<Request<B>> for WatchService
where
    B: HttpBody + Send + 'static,
    B::Error: Into<StdError> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let service = Arc::new(self.clone());
        Box::pin(async move {
            let mut grpc =
                Grpc::new(FrameCodec).apply_max_message_size_config(Some(service.limits.request_len_max), None);
            Ok(grpc.streaming(WatchCall(service), request).await)
        })
    }
}

// === impl WatchCall ===

impl StreamingService<pb::WatchRequest> for WatchCall {
    type Response = Frame;
    type ResponseStream = Frames;
    type Future = BoxFuture<'static, Result<tonic::Response<Frames>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<pb::WatchRequest>>) -> Self::Future {
        let connection = request.extensions().get::<ClientConnection>().cloned();
        let (call, messages) = accept_call(request);
        let address = call.address().map(|address| address.to_string()).unwrap_or_default();
        let service = &self.0;
        let frames = stream_permit(connection.as_ref(), service.limits).map(|permit| {
            let requests = requests(messages, service.limits.watch_open_timeout, permit);
            // A token for each stream: polling a token takes its lock, which thousands of streams would share.
            let stopping = service.stopping.child_token();
            client_stream::frames(call, address, requests, stopping)
        });
        Box::pin(async move { frames.map(tonic::Response::new) })
    }
}
