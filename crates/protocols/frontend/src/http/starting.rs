//! The port for clients while the node starts, or waits for its cluster. There is no gateway yet, so no request body is
//! read.

use std::time::Duration;

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse as _, Response},
};
use http::StatusCode;
use quorate_proto::status::Reason;
use tokio::{sync::watch, time::timeout};

use super::{Dispatcher, Failure};
use crate::grpc::is_grpc;

/// How long a request waits for the end of the start: enough for a usual start. Then its client can try another member.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Provides the routes of the port for clients, from the first moment of a node.
#[derive(Debug, Clone)]
pub struct Startup(watch::Sender<Phase>);

#[derive(Debug, Clone)]
enum Phase {
    /// The reason why the node does not serve yet.
    Starting(String),
    Serving(Dispatcher),
}

// === impl Startup ===

impl Default for Startup {
    fn default() -> Self {
        Self(watch::Sender::new(Phase::Starting("the node is starting".to_owned())))
    }
}

impl Startup {
    /// Sets the reason that clients receive.
    pub fn report(&self, reason: String) {
        self.0.send_replace(Phase::Starting(reason));
    }

    /// Ends the start: `router` serves all requests from now on, also those on open connections.
    pub fn finish(&self, router: Dispatcher) {
        self.0.send_replace(Phase::Serving(router));
    }

    /// Returns the routes for a new connection.
    pub fn router(&self) -> Dispatcher {
        let phase = self.0.subscribe();
        if let Phase::Serving(router) = &*phase.borrow() {
            return router.clone();
        }
        Dispatcher::new(Router::new().fallback(move |request| respond(phase, request)))
    }
}

async fn respond(mut phase: watch::Receiver<Phase>, request: Request) -> Response {
    if !matches!(request.uri().path(), "/livez" | "/readyz") {
        let serving = phase.wait_for(|phase| matches!(phase, Phase::Serving(_)));
        drop(timeout(WAIT_MAX, serving).await);
    }
    let phase = phase.borrow().clone();
    match (phase, request.uri().path()) {
        (Phase::Serving(router), _) => router.respond(request).await.into_response(),
        (Phase::Starting(_), "/livez") => "live\n".into_response(),
        (Phase::Starting(_), "/readyz") => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n").into_response(),
        (Phase::Starting(reason), _) if is_grpc(&request) => Reason::NotReady.status(reason).into_http(),
        (Phase::Starting(reason), _) => Failure::from(Reason::NotReady.status(reason)).into_response(),
    }
}
