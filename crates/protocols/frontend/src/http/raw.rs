//! Values of keys as the bodies of requests and responses, instead of base64 in JSON.

use axum::response::Response;
use http::{
    HeaderValue,
    header::{CONTENT_LENGTH, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS},
};
use prost::Message as _;
use quorate_gateway::{Call, Failure as _};
use quorate_proto::{
    convert::{FieldContext as _, InvalidField},
    registry::GetKeyResponse,
    status::Reason,
};

use super::{error::Failure, json};

/// The query parameter.
pub(super) const PARAMETER: &str = "raw";

/// Whether a query has the parameter.
pub(super) fn is_requested(query: Option<&str>) -> Result<bool, InvalidField> {
    let mut parameters = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let given = parameters.find(|(name, _)| name == PARAMETER);
    given.map_or(Ok(false), |(_, value)| json::boolean(&value.into()).field(PARAMETER))
}

/// Mentions the parameter if a body is rejected.
pub(super) fn advise(failure: Failure) -> Failure {
    if failure.reason() != Reason::InvalidArgument {
        return failure;
    }
    let message = format!(
        "{}; to send the value itself as the body, add ?{PARAMETER}",
        failure.message()
    );
    Failure::new(Reason::InvalidArgument, message)
}

/// The value in the encoded response of `GetKey`. A browser neither shows nor runs it.
pub(super) fn response(call: &Call, message: bytes::Bytes) -> Result<Response, Failure> {
    let decoded = GetKeyResponse::decode(message).map_err(|error| Failure::new(Reason::Internal, error.to_string()))?;
    let value = decoded.entry.unwrap_or_default().value;
    let len = value.len();
    let mut response = Response::new(call.respond(value)?);
    response.headers_mut().extend([
        (CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        (CONTENT_LENGTH, len.into()),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox")),
    ]);
    Ok(response)
}
