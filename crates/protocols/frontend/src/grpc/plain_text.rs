//! Plain-text requests on a port that requires TLS.

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use http::{
    HeaderValue, StatusCode, Version,
    header::{CONNECTION, CONTENT_TYPE, UPGRADE},
};
use quorate_proto::status::Reason;

const GRPC: &[u8] = b"application/grpc";

/// Routes that refuse every request with `advice`: gRPC calls with the reason `TLS_REQUIRED`, others with status 426.
pub fn require_tls(advice: &'static str) -> Router {
    Router::new().fallback(async move |request: Request| refuse(&request, advice))
}

/// Whether the request is a gRPC call.
pub(crate) fn is_grpc(request: &Request) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    request.version() == Version::HTTP_2 && content_type.is_some_and(|value| value.as_bytes().starts_with(GRPC))
}

fn refuse(request: &Request, advice: &str) -> Response {
    if is_grpc(request) {
        return Reason::TlsRequired.status(advice).into_http();
    }
    let mut response = (StatusCode::UPGRADE_REQUIRED, format!("{advice}\n")).into_response();
    // Required with this status (RFC 9110, section 15.5.22), and not allowed in HTTP/2.
    if request.version() < Version::HTTP_2 {
        let headers = response.headers_mut();
        headers.insert(UPGRADE, HeaderValue::from_static("TLS/1.2, HTTP/1.1"));
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use quorate_proto::status::REASON_KEY;
    use tower::ServiceExt as _;

    use super::*;

    async fn respond(version: Version, content_type: &str) -> Response {
        let request = http::Request::builder()
            .uri("/quorate.registry.v1.Registry/Resolve")
            .version(version)
            .header(CONTENT_TYPE, content_type);
        let request = request.body(Body::empty()).unwrap();
        require_tls("use TLS").oneshot(request).await.unwrap()
    }

    #[tokio::test]
    async fn grpc_calls_fail_with_a_reason_and_other_requests_with_a_status() {
        let refused = respond(Version::HTTP_2, "application/grpc+proto").await;
        assert_eq!(refused.headers()[REASON_KEY], "TLS_REQUIRED");
        assert_eq!(refused.headers()["grpc-message"], "use%20TLS");
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let refused = respond(version, "text/plain").await;
            assert_eq!(refused.status(), 426);
            assert_eq!(refused.headers().contains_key(UPGRADE), version == Version::HTTP_11);
        }
    }
}
