//! The headers and the compression of successful responses.

use std::io::Write as _;

use axum::{
    body::Body,
    response::{AppendHeaders, IntoResponse as _, IntoResponseParts, Response},
};
use flate2::{Compression, write::GzEncoder};
use http::{
    HeaderValue, StatusCode,
    header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE},
};
use quorate_model::Revision;
use quorate_registry::Header;
use serde::Serialize;

use super::{
    call::Call,
    headers::{INDEX, KNOWN_LEADER, LAST_CONTACT},
    refusal::Refusal,
    request::parameters::{ReadMode, ReadOptions},
};

/// The response to a read without an index.
#[derive(Debug)]
pub(crate) struct Reply {
    code: StatusCode,
    header: Option<(&'static str, HeaderValue)>,
    body: ReplyBody,
}

#[derive(Debug)]
enum ReplyBody {
    Json(Vec<u8>),
    Text(String),
}

// === impl Reply ===

impl Reply {
    fn new(body: ReplyBody) -> Self {
        Self {
            code: StatusCode::OK,
            header: None,
            body,
        }
    }

    pub(crate) fn json(call: &Call, body: &impl Serialize) -> Result<Self, Refusal> {
        Ok(Self::new(ReplyBody::Json(call.encode(body)?)))
    }

    pub(crate) fn text(text: &str) -> Self {
        Self::new(ReplyBody::Text(text.to_owned()))
    }

    pub(crate) fn with_code(self, code: StatusCode) -> Self {
        Self { code, ..self }
    }

    /// Sets a header, unless a name from the client makes its value invalid.
    pub(crate) fn with_header(self, name: &'static str, value: &str) -> Self {
        let header = HeaderValue::try_from(value).ok().map(|value| (name, value));
        Self { header, ..self }
    }

    /// Creates the response, within the limits of the client.
    pub(crate) fn send(self, call: &Call) -> Result<Response, Refusal> {
        let response = match self.body {
            ReplyBody::Json(json) => {
                let body = compress(call, json);
                json_response(call, body.len(), call.admitted.respond(body)?)
            }
            ReplyBody::Text(text) => ([(CONTENT_TYPE, "text/plain")], text).into_response(),
        };
        Ok((self.code, AppendHeaders(self.header), response).into_response())
    }
}

/// The headers by which clients wait for changes.
pub(crate) fn query_headers(index: Revision, header: &Header, options: ReadOptions) -> impl IntoResponseParts {
    let (consistency, age_ms) = match options.mode {
        ReadMode::Default => ("leader", 0),
        ReadMode::Consistent => ("consistent", 0),
        ReadMode::Stale | ReadMode::Bounded(_) => ("stale", header.staleness.unwrap_or_default().as_millis()),
    };
    let headers = [
        // Clients treat 0 as an error.
        (INDEX, index.get().max(1).to_string()),
        ("x-consul-effective-consistency", consistency.to_owned()),
        // By this header, a mirror recognizes that the API is not that of Consul.
        ("x-quorate-cluster-id", header.cluster_id.to_string()),
    ];
    let leader = leader_headers(header.leader.is_some(), age_ms);
    (headers, leader, options.is_cached.then_some([("x-cache", "MISS")]))
}

/// The header by which clients tell a missing rule from a missing result.
pub(crate) fn filtered_header(is_filtered: bool) -> impl IntoResponseParts {
    is_filtered.then_some([("x-consul-results-filtered-by-acls", "true")])
}

/// The headers that show how current a read is.
pub(crate) fn leader_headers(has_leader: bool, age_ms: u128) -> impl IntoResponseParts {
    [
        (KNOWN_LEADER, has_leader.to_string()),
        (LAST_CONTACT, age_ms.to_string()),
    ]
}

/// A response with a body from [`compress`].
pub(crate) fn json_response(call: &Call, len: usize, body: Body) -> Response {
    let encoding = call.accepts_gzip.then_some([(CONTENT_ENCODING, "gzip")]);
    (
        [(CONTENT_TYPE, "application/json")],
        [(CONTENT_LENGTH, len)],
        encoding,
        body,
    )
        .into_response()
}

/// Compresses a body if the client accepts that.
pub(crate) fn compress(call: &Call, mut body: Vec<u8>) -> Vec<u8> {
    if call.accepts_gzip {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        body = encoder
            .write_all(&body)
            .and_then(|()| encoder.finish())
            .expect("memory accepts all writes");
    }
    // Limits count the length.
    body.shrink_to_fit();
    body
}
