//! Errors as JSON: the reason from the error table, a message, and whether a retry is possible.

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{
    HeaderValue, StatusCode,
    header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE},
};
use quorate_gateway::Failure as _;
use quorate_proto::{
    convert::InvalidField,
    status::{Reason, Retry, Row, retry_after},
};
use serde_json::{Value as Json, json};
use tonic::Status;

/// The content type of all JSON.
pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A failed request.
#[derive(Debug)]
pub(crate) struct Failure {
    status: Status,
    /// A field that the error object has in addition.
    mark: Option<(&'static str, Json)>,
}

pub(super) fn internal(error: &prost::DecodeError) -> Status {
    Reason::Internal.status(format!("the response of the service is not valid: {error}"))
}

// === impl Failure ===

impl Failure {
    /// A failure for a reason. `message` contains what is wrong and what to do.
    pub(super) fn new(reason: Reason, message: impl Into<String>) -> Self {
        reason.status(message).into()
    }

    /// Adds a field to the error object.
    pub(super) fn marked(self, mark: Option<(&'static str, Json)>) -> Self {
        Self { mark, ..self }
    }

    pub(super) fn message(&self) -> &str {
        self.status.message()
    }

    /// The error object.
    pub(super) fn value(&self) -> Json {
        let mut error = json!({
            "reason": self.word(),
            "message": self.status.message(),
            "retryable": self.reason().retry() == Retry::AnyMember,
        });
        if let Some((name, value)) = &self.mark {
            error[*name] = value.clone();
        }
        error
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self { status, mark: None }
    }
}

impl From<quorate_gateway::Error> for Failure {
    fn from(error: quorate_gateway::Error) -> Self {
        Status::from(error).into()
    }
}

impl quorate_gateway::Failure for Failure {
    fn reason(&self) -> Reason {
        Reason::of(&self.status)
    }

    fn word(&self) -> &'static str {
        Row::of(&self.status).word
    }
}

impl From<InvalidField> for Failure {
    fn from(error: InvalidField) -> Self {
        Status::from(error).into()
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = Response::new(Body::from(self.value().to_string()));
        let code = StatusCode::from_u16(Row::of(&self.status).http);
        *response.status_mut() = code.expect("a test checks the codes of the table");
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, JSON);
        if let Some(wait) = retry_after(&self.status) {
            // The header has whole seconds.
            let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
            headers.insert(RETRY_AFTER, seconds.into());
        }
        // Required with this status (RFC 9110, section 15.5.2).
        if self.reason() == Reason::Unauthenticated {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
