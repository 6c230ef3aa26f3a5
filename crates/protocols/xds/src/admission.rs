//! Passes a stream through the gateway. gRPC clients cannot send headers, so their token is in the first request.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::Request as HttpRequest,
    response::{IntoResponse as _, Response},
};
use http::{StatusCode, Version};
use quorate_gateway::{Call, Credentials, Error, Operation, Reason};
use tokio::time::timeout;
use tonic::Status;

use crate::{
    IDENTIFY, Shared,
    node::Node,
    request::{Request, Variant},
    stream::Stream,
    transport::{self, Messages},
};

/// The time for the first request to arrive. Clients have it ready when they open the stream.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn respond(
    shared: Arc<Shared>,
    variant: Variant,
    operation: Operation,
    request: HttpRequest,
) -> Response {
    if request.version() < Version::HTTP_2 {
        return (
            StatusCode::HTTP_VERSION_NOT_SUPPORTED,
            "xDS requires gRPC over HTTP/2\n",
        )
            .into_response();
    }
    if let Err(status) = quorate_gateway::refuse_grpc_compression(request.headers()) {
        return status.into_http();
    }
    // Boxed, so that the task of the stream does not keep its memory.
    match Box::pin(open(shared, variant, operation, request)).await {
        Ok(stream) => transport::response(stream),
        Err(error) => Status::from(error).into_http(),
    }
}

async fn open(
    shared: Arc<Shared>,
    variant: Variant,
    operation: Operation,
    request: HttpRequest,
) -> Result<Box<Stream>, Error> {
    let (head, body) = request.into_parts();
    let mut credentials = Credentials::of_request(&head);
    let mut messages = Messages::new(body);
    let mut first = None;
    if credentials.token.is_none() {
        let call = shared.gateway.admit(IDENTIFY, credentials, None).await?;
        first = Some(call.run(first_request(&call, &mut messages, variant)).await?);
    }
    let token = first.as_mut().and_then(|(node, _)| node.token.take());
    credentials.token = credentials.token.or(token.as_deref());
    let admitted = shared.gateway.admit(operation, credentials, None).await;
    let call = admitted.map_err(|error| {
        if credentials.token.is_some() || error.reason() != Reason::Unauthenticated {
            return error;
        }
        let message =
            "the stream has no token: create the bootstrap file with `quorate xds bootstrap … --token-file FILE`";
        Error::new(Reason::Unauthenticated, message)
    })?;
    let opening = call.run(async {
        let (mut node, request) = match first {
            Some(first) => first,
            None => first_request(&call, &mut messages, variant).await?,
        };
        node.uses_token = token.is_some();
        let connection = head.extensions.get().cloned().unwrap_or_default();
        Stream::open(shared, call.clone(), variant, (node, request), messages, connection).await
    });
    opening.await
}

async fn first_request(call: &Call, messages: &mut Messages, variant: Variant) -> Result<(Node, Request), Error> {
    let message = timeout(FIRST_REQUEST_TIMEOUT, messages.next(call)).await;
    let message = message.unwrap_or(Ok(None))?.ok_or_else(|| {
        let seconds = FIRST_REQUEST_TIMEOUT.as_secs();
        let message = format!("no request has arrived within {seconds} s: send the first one when you open a stream");
        Error::new(Reason::Idle, message)
    })?;
    let mut request = Request::decode(variant, &message)?;
    Ok((Node::decode(std::mem::take(&mut request.node))?, request))
}
