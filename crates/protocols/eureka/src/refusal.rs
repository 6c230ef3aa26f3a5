//! Errors, with the status codes to which the clients of Eureka react.

use axum::response::{IntoResponse, Response};
use http::{
    StatusCode,
    header::{CONTENT_TYPE, WWW_AUTHENTICATE},
};
use quorate_gateway::{Error, Failure, Reason};
use quorate_model::InvalidValue;

/// The longest text in characters. Texts repeat parts of the request, and a client may never read them.
const TEXT_LEN_MAX: usize = 2_048;

/// The response to a failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    code: StatusCode,
    reason: Reason,
    text: String,
}

impl Refusal {
    pub(crate) fn new(reason: Reason, text: impl Into<String>) -> Self {
        let code = match reason.row().http {
            // Some clients try the next member only after a status from 500 on.
            429 | 504 => StatusCode::SERVICE_UNAVAILABLE,
            code => StatusCode::from_u16(code).expect("a test checks the codes of the table"),
        };
        let text = text.into().chars().take(TEXT_LEN_MAX).collect();
        Self { code, reason, text }
    }

    /// The instance or the application does not exist.
    ///
    /// Without a text: Spring decodes the body as an instance, and would fail instead of registering again.
    pub(crate) fn not_found() -> Self {
        Self::new(Reason::NotFound, "")
    }

    /// Whether the request is at fault, and not the member.
    pub(crate) fn is_client_error(&self) -> bool {
        self.code.is_client_error()
    }

    /// The body has a format or an encoding that is not supported.
    pub(crate) fn unsupported_body(text: &str) -> Self {
        Self {
            code: StatusCode::UNSUPPORTED_MEDIA_TYPE,
            ..Self::new(Reason::InvalidArgument, text)
        }
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        if error.reason() == Reason::Unauthenticated {
            let text = format!("{message} (the token is the password in the URL: http://user:TOKEN@HOST/eureka/)");
            return Self::new(error.reason(), text);
        }
        Self::new(error.reason(), message)
    }
}

impl From<quorate_registry::Error> for Refusal {
    fn from(error: quorate_registry::Error) -> Self {
        Error::from(error).into()
    }
}

impl From<InvalidValue> for Refusal {
    fn from(problem: InvalidValue) -> Self {
        Self::new(Reason::InvalidArgument, problem.to_string())
    }
}

impl Failure for Refusal {
    fn reason(&self) -> Reason {
        self.reason
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        if self.text.is_empty() {
            return self.code.into_response();
        }
        // Some clients send their password only after this challenge.
        let challenge = [(WWW_AUTHENTICATE, r#"Basic realm="Quorate""#)];
        let challenge = (self.code == StatusCode::UNAUTHORIZED).then_some(challenge);
        let content_type = [(CONTENT_TYPE, "text/plain; charset=utf-8")];
        (self.code, content_type, challenge, self.text + "\n").into_response()
    }
}
