//! Passes each gRPC request through the gateway, and limits its messages.
//!
//! The HTTP API calls the same services with a call that is admitted already.

mod request_body;
mod response_body;
mod short_request;

use std::{pin::pin, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use http::{StatusCode, Version, request::Parts};
use quorate_gateway::{Call, Class, Credentials, Gateway, refuse_grpc_compression};
use quorate_proto::{grpc_timeout, status::REASON_KEY};
use quorate_registry::CallerRegistry;
use tonic::{Code, Status};
use tower::Service as _;

use super::{
    error,
    frequent::FrequentMethods,
    methods::{self, Method},
};
use response_body::{ResponseBody, ResponseKind};

pub(crate) use response_body::MAX_RESPONSE_BYTES;
pub(super) use response_body::{len_max, unary_response};

/// The gRPC services of a member. They serve only admitted calls.
#[derive(Debug, Clone)]
pub struct Services {
    pub(super) router: Router,
    pub(super) frequent: FrequentMethods,
}

/// The origin of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Network,
    /// The limits of bodies have been applied already.
    HttpApi,
}

// === impl Services ===

impl Services {
    /// Responds to a request from the network.
    pub(crate) async fn respond(&self, gateway: &Gateway, request: Request) -> Response {
        if request.version() < Version::HTTP_2 {
            return (StatusCode::HTTP_VERSION_NOT_SUPPORTED, "gRPC requires HTTP/2\n").into_response();
        }
        let (head, body) = request.into_parts();
        let method = methods::method(head.uri.path());
        let operation = method.map_or(methods::UNKNOWN, |method| method.operation);
        let credentials = Credentials::of_request(&head);
        let time_limit = grpc_timeout::from_headers(&head.headers);
        let call = match gateway.admit(operation, credentials, time_limit).await {
            Ok(call) => call,
            Err(error) => return Status::from(error).into_http(),
        };
        // Pinned here, because `run` would hold and move several copies.
        let handler = pin!(async {
            let method = method.ok_or_else(|| error::unknown_method(head.uri.path()))?;
            refuse_grpc_compression(&head.headers)?;
            self.dispatch(&call, method, head, body, Source::Network).await
        });
        call.run(handler).await.unwrap_or_else(Status::into_http)
    }

    /// Executes a method for an admitted call. The body of the response is subject to the limits of the caller.
    pub(crate) async fn execute(
        &self,
        call: &Call,
        method: &Method,
        head: Parts,
        body: Body,
    ) -> Result<Response, Status> {
        self.dispatch(call, method, head, body, Source::HttpApi).await
    }

    async fn dispatch(
        &self,
        call: &Call,
        method: &Method,
        mut head: Parts,
        mut body: Body,
        source: Source,
    ) -> Result<Response, Status> {
        if !method.is_stream {
            let handle = |message: &[u8]| self.frequent.respond(call, method, message, len_max(&head.headers));
            body = match request_body::in_time(call, short_request::read(body, handle)).await? {
                Ok(responding) => return responding.await,
                Err(body) => body,
            };
        }
        if source == Source::Network {
            body = request_body::limited(body, call.clone(), method.is_stream);
        }
        let kind = match (method.is_stream, method.operation.class) {
            (false, _) => ResponseKind::Unary(len_max(&head.headers)),
            (true, Class::Unary | Class::Stream | Class::Renewal) => ResponseKind::Stream {
                path: method.path,
                _share: None,
            },
            // The other streams have limits of their own.
            (true, Class::Exempt) => ResponseKind::Stream {
                path: method.path,
                _share: Some(call.blocking_share(method.stream_places())?),
            },
        };
        head.extensions.insert(call.clone());
        // A router is always ready.
        let responding = self.router.clone().call(Request::from_parts(head, body));
        let Ok(response) = responding.await;
        let (head, body) = response.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers).filter(|status| status.code() != Code::Ok) {
            let has_reason = head.headers.contains_key(REASON_KEY);
            return Err(if has_reason {
                status
            } else {
                error::library_error(&status, method.path)
            });
        }
        let body = ResponseBody::new(body, None, kind, call.caller(), call.unread_responses().clone());
        Ok(Response::from_parts(head, Body::new(body)))
    }
}

/// The call of a request, and its message.
pub(super) fn accept_call<T>(request: tonic::Request<T>) -> (Call, T) {
    let (_, mut extensions, message) = request.into_parts();
    let call = extensions.remove().expect("the services receive only admitted calls");
    (call, message)
}

/// The registry on behalf of the caller, the message of a request, and the time for its operation.
pub(super) fn accept<T>(request: tonic::Request<T>) -> (CallerRegistry, T, Duration) {
    let (call, message) = accept_call(request);
    (call.registry().clone(), message, call.time_left())
}
