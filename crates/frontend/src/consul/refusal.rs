//! Errors as text, with the codes and the words of Consul where it has some.

use std::fmt::Display;

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE};
use quorate_proto::status::Reason;
use tonic::Status;

/// The content type of errors.
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The response to a failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    code: StatusCode,
    text: String,
}

// === impl Refusal ===

impl Refusal {
    pub(crate) fn new(code: StatusCode, text: impl Into<String>) -> Self {
        Self {
            code,
            text: text.into(),
        }
    }

    /// The request is malformed.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// The body is malformed.
    pub(crate) fn malformed(problem: impl Display) -> Self {
        Self::bad_request(format!("Request decode failed: {problem}"))
    }

    /// Consul reports most invalid values in this way.
    pub(crate) fn internal(text: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    /// There is no service or check with an id.
    pub(crate) fn unknown_id(kind: &str, id: &str) -> Self {
        Self::not_found(format!(
            "Unknown {kind} ID {id:?}. Ensure that the {kind} ID is passed, not the {kind} name."
        ))
    }

    pub(crate) fn code(&self) -> StatusCode {
        self.code
    }

    /// A part of Consul that Quorate does not have.
    pub(crate) fn unsupported(feature: &str) -> Self {
        let text = format!("Quorate does not support {feature}: see docs/consul.md");
        Self::new(StatusCode::NOT_IMPLEMENTED, text)
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        let (reason, message) = (Reason::of(&status), status.message());
        if matches!(reason, Reason::NoLeader | Reason::NoQuorum) {
            return Self::internal("No cluster leader");
        }
        // Clients recognize these words.
        if reason == Reason::Unauthenticated {
            return Self::new(StatusCode::FORBIDDEN, format!("ACL not found: {message}"));
        }
        if reason == Reason::PermissionDenied {
            return Self::new(StatusCode::FORBIDDEN, format!("Permission denied: {message}"));
        }
        let code = StatusCode::from_u16(reason.row().http).expect("a test checks the codes of the table");
        Self::new(code, message)
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.code, [(CONTENT_TYPE, TEXT)], Body::from(self.text)).into_response()
    }
}
