//! The HTTP front end: JSON, server-sent events, health, and what browsers and other systems need.
//!
//! It translates requests to calls of the gRPC services of the same member, and their responses to JSON. It adds no
//! rules of its own.

mod api;
mod catalog;
mod conditions;
mod discovery;
mod dispatcher;
mod endpoint;
mod error;
mod health;
mod json;
mod metrics;
mod openapi;
mod parameters;
mod raw;
mod reads;
mod routes;
mod rpc;
mod simple;
mod starting;
mod ui;
mod watch;

use std::sync::Arc;

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse as _, Response},
    routing::any,
};
use http::{Method, header::CONTENT_TYPE};
use quorate_gateway::{Gateway, Operation};
use quorate_proto::status::Reason;
use quorate_registry::InstanceClient;
use tokio::sync::watch::Receiver;

use crate::{grpc, grpc::Services};
use reads::Reads;
use simple::Calls;
use watch::{RecentEvents, sessions::Sessions};

pub use dispatcher::{Dispatcher, ResponseFuture};
pub(crate) use endpoint::{Endpoint, HttpRequest, exempt};
pub(crate) use error::Failure;
pub use starting::Startup;

/// Content types of gRPC begin with this.
const GRPC: &[u8] = b"application/grpc";

/// The parts that all HTTP handlers share.
struct Shared {
    gateway: Gateway,
    services: Services,
    reads: Reads,
    recent_events: RecentEvents,
    watch_sessions: Sessions,
    calls: Calls,
    serving: Receiver<bool>,
}

/// All routes of the client listener: the gRPC services, and the HTTP API over them. `serving` reports whether the
/// member accepts requests. `instances` sends requests to instances; without it, the routes that do so are off.
pub fn router(
    gateway: Gateway,
    services: Services,
    serving: Receiver<bool>,
    instances: Option<InstanceClient>,
) -> Router {
    let shared = Arc::new(Shared {
        gateway,
        services,
        reads: Reads::default(),
        recent_events: RecentEvents::default(),
        watch_sessions: Sessions::default(),
        calls: Calls::new(instances),
        serving,
    });
    let grpc = {
        let shared = Arc::clone(&shared);
        move |request: Request| async move { shared.services.respond(&shared.gateway, request).await }
    };
    let router = grpc::methods().fold(Router::new(), |router, method| {
        router.route(method.path, any(grpc.clone()))
    });
    let router = endpoints().fold(router, |router, endpoint| endpoint.add_to(router, &shared));
    let fallback = async move |request: Request| {
        let content_type = request.headers().get(CONTENT_TYPE);
        if content_type.is_some_and(|value| value.as_bytes().starts_with(GRPC)) {
            return grpc(request).await;
        }
        not_found(request.uri().path())
    };
    router
        .method_not_allowed_fallback(method_not_allowed)
        .fallback(fallback)
}

/// The table of all HTTP routes: method, path, and properties for the gateway. Names in braces stand for parameters.
pub fn routes() -> impl Iterator<Item = (Method, String, Operation)> {
    endpoints().flat_map(|endpoint| {
        let methods = endpoint.methods.into_iter();
        methods.map(move |method| (method, endpoint.path.clone(), endpoint.operation))
    })
}

fn endpoints() -> impl Iterator<Item = Endpoint> {
    api::endpoints()
        .chain(simple::endpoints())
        .chain(health::endpoints())
        .chain(ui::endpoints())
        .chain([
            discovery::endpoint(),
            watch::sessions::endpoint(),
            openapi::endpoint(),
            metrics::endpoint(),
            metrics::services::endpoint(),
        ])
}

async fn method_not_allowed(request: Request) -> Response {
    let message = format!(
        "{} does not support {}: see the header Allow",
        request.uri().path(),
        request.method()
    );
    Failure::new(Reason::MethodNotAllowed, message).into_response()
}

fn not_found(path: &str) -> Response {
    let advice = if path.starts_with("/simple") {
        "there are /simple/SERVICE/VERSION/register, getaddresses and heartbeat, and /simple/register, query, invoke, \
         dispatch and aggregate"
    } else {
        "see /openapi.json"
    };
    Failure::new(Reason::RouteNotFound, format!("there is no {path}: {advice}")).into_response()
}
