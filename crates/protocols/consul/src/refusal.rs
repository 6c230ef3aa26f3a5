//! Errors as text, with the codes and the words of Consul where it has some.

use std::fmt::Display;

use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header::CONTENT_TYPE};
use quorate_consul_mapping::attributes::TooLong;
use quorate_gateway::{Error, Failure, Reason};
use quorate_model::InvalidValue;

use crate::headers::FAILED_QUERY_HEADERS;

/// The content type of errors.
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The longest text in characters. Texts repeat parts of the request, and a client may never read them.
const TEXT_LEN_MAX: usize = 2_048;

/// The response to a failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    code: StatusCode,
    text: String,
    /// For the metrics. The code cannot tell: Consul also reports invalid values with 500.
    reason: Reason,
    is_of_query: bool,
    /// The problem of a malformed body.
    malformed: Option<String>,
}

// === impl Refusal ===

impl Refusal {
    /// A request that is wrong in itself.
    pub(crate) fn new(code: StatusCode, text: impl Into<String>) -> Self {
        let reason = match code {
            StatusCode::NOT_FOUND => Reason::NotFound,
            StatusCode::CONFLICT => Reason::Ambiguous,
            StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY => Reason::RequestTooLarge,
            StatusCode::NOT_IMPLEMENTED => Reason::Unimplemented,
            _ => Reason::InvalidArgument,
        };
        Self {
            code,
            text: text.into(),
            reason,
            is_of_query: false,
            malformed: None,
        }
    }

    /// Adds the headers of a query.
    pub(crate) fn of_query(self) -> Self {
        Self {
            is_of_query: true,
            ..self
        }
    }

    /// The request is malformed.
    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// The body is malformed.
    pub(crate) fn malformed(problem: impl Display) -> Self {
        Self {
            malformed: Some(problem.to_string()),
            ..Self::bad_request(format!("Request decode failed: {problem}"))
        }
    }

    /// Uses other words for a malformed body.
    pub(crate) fn malformed_as(mut self, words: &str) -> Self {
        if let Some(problem) = &self.malformed {
            self.text = format!("{words}: {problem}");
        }
        self
    }

    /// Adds a sentence to the text.
    pub(crate) fn followed_by(mut self, sentence: &str) -> Self {
        self.text = format!("{}. {sentence}", self.text.trim_end_matches('.'));
        self
    }

    /// A lock of the native API protects the key.
    pub(crate) fn locked(text: String) -> Self {
        Self {
            reason: Reason::AlreadyExists,
            ..Self::new(StatusCode::CONFLICT, text)
        }
    }

    /// Reports a passing failure with the status 500. The holders of locks retry only that, and give up at any other.
    pub(crate) fn for_lock_holders(mut self, is_query: bool) -> Self {
        let is_passing = self.code.is_server_error() && self.code != StatusCode::NOT_IMPLEMENTED;
        if is_passing || self.code == StatusCode::TOO_MANY_REQUESTS {
            self.code = StatusCode::INTERNAL_SERVER_ERROR;
            self.is_of_query = is_query;
        }
        self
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

    /// The state has changed since a write has read it. The write runs again.
    pub(crate) fn outdated() -> Self {
        Error::new(Reason::StaleGeneration, "The service has changed: try again").into()
    }

    pub(crate) fn code(&self) -> StatusCode {
        self.code
    }

    /// A part of Consul that Quorate does not have.
    pub(crate) fn unsupported(feature: &str) -> Self {
        let text = format!("Quorate does not support {feature}: see docs/reference/consul.md");
        Self::new(StatusCode::NOT_IMPLEMENTED, text)
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        let reason = error.reason();
        let message = error.to_string();
        // Clients recognize these words.
        let refusal = if matches!(reason, Reason::NoLeader | Reason::NoQuorum) {
            Self::internal("No cluster leader")
        } else if reason == Reason::Unauthenticated {
            let advice = "send the token as X-Consul-Token; most programs read it from CONSUL_HTTP_TOKEN";
            Self::new(StatusCode::FORBIDDEN, format!("ACL not found: {message} ({advice})"))
        } else if reason == Reason::PermissionDenied {
            Self::new(StatusCode::FORBIDDEN, format!("Permission denied: {message}"))
        } else if reason == Reason::RequestTooLarge {
            // Terraform splits its state only after "too large", and Vault looks for "is too large".
            let text = format!("Request is too large: {message}");
            Self::new(StatusCode::PAYLOAD_TOO_LARGE, text)
        } else {
            let code = StatusCode::from_u16(reason.row().http).expect("a test checks the codes of the table");
            Self::new(code, message)
        };
        Self { reason, ..refusal }
    }
}

impl From<quorate_registry::Error> for Refusal {
    fn from(error: quorate_registry::Error) -> Self {
        Error::from(error).into()
    }
}

impl From<InvalidValue> for Refusal {
    fn from(problem: InvalidValue) -> Self {
        Self::bad_request(problem.to_string())
    }
}

impl From<TooLong> for Refusal {
    fn from(problem: TooLong) -> Self {
        Self::bad_request(problem.to_string())
    }
}

impl Failure for Refusal {
    fn reason(&self) -> Reason {
        self.reason
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let text: String = self.text.chars().take(TEXT_LEN_MAX).collect();
        let headers = self.is_of_query.then_some(FAILED_QUERY_HEADERS);
        // Required with this status (RFC 9110, section 15.5.2).
        let challenge = (self.code == StatusCode::UNAUTHORIZED).then_some([(http::header::WWW_AUTHENTICATE, "Bearer")]);
        (self.code, [(CONTENT_TYPE, TEXT)], headers, challenge, Body::from(text)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_keys_have_the_status_and_the_words_that_programs_recognize() {
        for (reason, code, beginning) in [
            (Reason::RequestTooLarge, 413, "Request is too large"),
            (Reason::Unauthenticated, 403, "ACL not found"),
            (Reason::PermissionDenied, 403, "Permission denied"),
            (Reason::NoLeader, 500, "No cluster leader"),
            (Reason::NoQuorum, 500, "No cluster leader"),
            (Reason::Overloaded, 500, "message"),
            (Reason::Stopping, 500, "message"),
            (Reason::DeadlineExceeded, 500, "message"),
            // Neither a retry nor smaller pieces help.
            (Reason::LimitExceeded, 422, "message"),
        ] {
            let refusal = Refusal::from(Error::new(reason, "message")).for_lock_holders(false);
            assert_eq!(refusal.code.as_u16(), code, "{refusal:?}");
            assert!(refusal.text.starts_with(beginning), "{refusal:?}");
        }
    }
}
