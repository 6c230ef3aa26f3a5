//! The gRPC service of a member, with the token of the client.

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use http::{HeaderName, HeaderValue, Request, Response};
use tonic::{
    body::Body,
    transport::{self, Channel},
};
use tower::Service;

use crate::credentials::Credentials;

/// Without this header, members assume the default limit of gRPC clients.
const MAX_RESPONSE_BYTES: HeaderName = HeaderName::from_static("quorate-max-response-bytes");

/// 64 MiB, the longest message that the client decodes.
const ACCEPTED_LEN: HeaderValue = HeaderValue::from_static("67108864");

/// A channel to a member that adds the token and the id of the client to each request. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct MemberService {
    channel: Channel,
    credentials: Arc<Credentials>,
}

// === impl MemberService ===

impl MemberService {
    pub(super) fn new(channel: Channel, credentials: Arc<Credentials>) -> Self {
        Self { channel, credentials }
    }
}

impl Service<Request<Body>> for MemberService {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = <Channel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::poll_ready(&mut self.channel, context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        self.credentials.add_headers(request.headers_mut());
        request.headers_mut().insert(MAX_RESPONSE_BYTES, ACCEPTED_LEN);
        self.channel.call(request)
    }
}
