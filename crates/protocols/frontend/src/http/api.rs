//! The API under `/v1`: each route translates JSON to a call of the contract, and its response to JSON.

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http::{
    HeaderValue,
    header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE, ETAG},
};
use prost::Message as _;
use quorate_gateway::{Call, Operation, PIECE_LEN_MIN, Protocol};
use quorate_model::Revision;
use quorate_proto::{
    cluster::{SaveSnapshotResponse, save_snapshot_response::Part},
    registry::ResponseHeader,
};

use super::{
    Endpoint, HttpRequest, conditions,
    error::{Failure, JSON, internal},
    json::{self, JsonParts},
    parameters, raw,
    routes::{Kind, Route, Verb, routes},
    rpc::Rpc,
    watch,
};
use crate::{
    contract,
    grpc::{self, Method},
};

/// The part that all responses have.
#[derive(Clone, PartialEq, prost::Message)]
struct AnyResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

/// A route with the method that it calls.
#[derive(Clone)]
struct Translation {
    route: Route,
    method: &'static Method,
}

/// The routes of the API. Each has the properties of its gRPC method.
pub(super) fn endpoints() -> impl Iterator<Item = Endpoint> {
    routes().flat_map(|route| {
        let method = grpc::method(&format!("/{}", route.method())).expect("a test checks the methods of the routes");
        let translation = Translation { route, method };
        let operation = Operation {
            protocol: Protocol::Http,
            ..method.operation
        };
        let handler = move |request| translation.clone().respond(request);
        let paths = route.paths();
        paths.map(move |path| Endpoint::new(&[route.verb.method()], path, operation, handler.clone()))
    })
}

// === impl Translation ===

impl Translation {
    async fn respond(self, mut request: HttpRequest) -> Result<Response, Failure> {
        let Self { route, method } = self;
        // Not at the start: the descriptors need 2 MiB, and many members get no request of this API.
        let descriptor = contract::method(&method.path[1..]).expect("a test checks the methods of the routes");
        let is_raw = route.may_be_raw && raw::is_requested(request.head.uri.query())?;
        let has_value = route.may_be_raw && route.verb == Verb::Put;
        let advise = |failure| {
            if has_value && !is_raw {
                raw::advise(failure)
            } else {
                failure
            }
        };
        let mut fields = request.take_fields_with(is_raw && has_value).await.map_err(advise)?;
        if route.may_be_raw {
            fields.remove(raw::PARAMETER);
        }
        if route.kind == Kind::Events {
            return watch::events(&request, (method, route.is_about_keys()), fields).await;
        }
        if let Some((name, value)) = route.fixed {
            fields.insert(name.to_owned(), value.into());
        }
        if let Some(name) = route.required {
            parameters::require(&fields, name, route.nested).map_err(|missing| advise(missing.into()))?;
        }
        if conditions::is_conditional(&descriptor.input()) {
            conditions::add_condition(&mut fields, &request.head.headers)?;
        }
        let input = descriptor.input();
        let encode = move || json::message_from(&input, fields, route.nested).map(|message| message.encode_to_vec());
        let message = request.call().parse(encode).await??;
        if route.kind == Kind::File {
            return download(&request.rpc, method, message).await;
        }
        let (mut response, entity_tag) = if route.verb == Verb::Get {
            let (response, encoded) = if is_raw {
                let encoded = request.rpc.unary(method, message).await?;
                (raw::response(request.call(), encoded.clone())?, encoded)
            } else {
                let reads = &request.shared.reads;
                let (encoded, parts) = reads.read(&request.rpc, method, message, descriptor.output()).await?;
                (shared_json_response(request.call(), parts)?, encoded)
            };
            let entity_tag = conditions::has_entity_tag(&route).then(|| conditions::entity_tag(&route, &encoded));
            (response, entity_tag.flatten())
        } else {
            let response = request.rpc.unary(method, message).await?;
            let AnyResponse { header } = AnyResponse::decode(response.clone()).map_err(|error| internal(&error))?;
            wait_applied(request.call(), header).await;
            let text = json::to_json(descriptor.output(), &response).map_err(|error| internal(&error))?;
            (json_response(request.call(), text)?, None)
        };
        response.headers_mut().extend(entity_tag.map(|tag| (ETAG, tag)));
        Ok(response)
    }
}

/// Waits until this member has applied the write with this response header.
pub(super) async fn wait_applied(call: &Call, header: Option<ResponseHeader>) {
    if let Some(header) = header {
        call.wait_applied(Revision::new(header.revision)).await;
    }
}

/// Sends a stream of pieces as a file.
async fn download(rpc: &Rpc, method: &'static Method, message: Vec<u8>) -> Result<Response, Failure> {
    let pieces = rpc.open(method, futures::stream::iter([message])).await?;
    let bytes = futures::stream::try_unfold(pieces, |mut pieces| async move {
        while let Some(message) = pieces.message().await? {
            let message = SaveSnapshotResponse::decode(message).map_err(|error| internal(&error))?;
            if let Some(Part::Piece(piece)) = message.part {
                return Ok(Some((Bytes::from(piece), pieces)));
            }
        }
        Ok::<_, tonic::Status>(None)
    });
    let mut response = Response::new(Body::from_stream(bytes));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    let name = HeaderValue::from_static("attachment; filename=\"quorate.snapshot\"");
    headers.insert(CONTENT_DISPOSITION, name);
    Ok(response)
}

/// A response with JSON.
pub(super) fn json_response(call: &Call, mut text: Vec<u8>) -> Result<Response, Failure> {
    // Limits count the length.
    text.shrink_to_fit();
    Ok(with_json_headers(text.len(), call.respond(text)?))
}

/// The same with cached JSON, which counts once towards the limit of unread responses for all its readers.
fn shared_json_response(call: &Call, JsonParts { mut own, shared }: JsonParts) -> Result<Response, Failure> {
    if shared.len() <= PIECE_LEN_MIN {
        own.extend_from_slice(&shared);
        return json_response(call, own);
    }
    let len = own.len() + shared.len();
    let unread = call.unread_responses().hold(call.caller(), own.into(), shared, false)?;
    Ok(with_json_headers(len, Body::new(unread)))
}

fn with_json_headers(len: usize, body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(CONTENT_LENGTH, len.into());
    response
}
