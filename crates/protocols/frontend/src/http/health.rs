//! `/livez` and `/readyz`, for load balancers and orchestrators. They need no token.

use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode};
use quorate_gateway::Requirement;

use super::{Endpoint, Failure, HttpRequest, exempt};

/// `/livez` succeeds while the process responds. `/readyz` succeeds while the member accepts requests.
pub(super) fn endpoints() -> [Endpoint; 2] {
    let live = async |_| Ok("live\n".into_response());
    [
        Endpoint::new(
            &[Method::GET],
            "/livez",
            exempt("Health.Live", Requirement::Nothing),
            live,
        ),
        Endpoint::new(
            &[Method::GET],
            "/readyz",
            exempt("Health.Ready", Requirement::Nothing),
            ready,
        ),
    ]
}

async fn ready(request: HttpRequest) -> Result<Response, Failure> {
    let serving = &request.shared.serving;
    // The node drops the sender when it stops.
    Ok(if *serving.borrow() && serving.has_changed().is_ok() {
        "ready\n".into_response()
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n").into_response()
    })
}
