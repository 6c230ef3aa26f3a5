//! The Consul front end: the part of Consul's HTTP API that registers and finds services.
//!
//! It translates requests to calls of the gRPC services of the same member. A client's *agent* is the address that it
//! connects from, whichever member it uses. Reads show the catalog of the registry in the shapes of Consul, and can wait
//! for changes.

mod call;
mod expiry;
mod index;
mod json;
mod lookup;
mod mapping;
mod read;
mod refusal;
mod reply;
mod request;
mod routes;
mod write;

use std::sync::{Arc, Mutex};

use axum::{Router, extract::Request};
use quorate_registry::{Error, Registry, TaskPolicy};
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::{bodies::Bodies, rpc::Services};
use index::Index;
use read::{CACHE_LEN_MAX, ResponseCache};
use write::Locks;

pub(crate) use mapping::attributes::CHECK_PROTOCOL;

/// The parts of the front end that come from the node.
#[derive(Debug)]
pub struct Parts {
    /// The gRPC services of the member.
    pub services: Routes,
    /// The registry.
    pub registry: Registry,
    /// The token of clients that send none.
    pub token: watch::Receiver<Option<Arc<str>>>,
    /// The host at which clients reach the member. It is the node of clients on the same host.
    pub host: String,
    /// Generates the incarnations of registrations.
    pub random: StdRng,
    /// When it is cancelled, clients that wait for changes get a response at once.
    pub stopping: CancellationToken,
}

/// The parts that all requests share.
#[derive(Debug)]
struct Shared {
    services: Services,
    registry: Registry,
    bodies: Bodies,
    index: Index,
    responses: ResponseCache,
    locks: Locks,
    token: watch::Receiver<Option<Arc<str>>>,
    host: String,
    random: Mutex<StdRng>,
    stopping: CancellationToken,
}

/// The routes of the Consul API, for a listener of their own.
pub fn routes(parts: Parts) -> Result<Routes, Error> {
    let shared = Arc::new(Shared {
        services: Services::new(parts.services.into_axum_router()),
        index: Index::new(&parts.registry)?,
        responses: ResponseCache::new(CACHE_LEN_MAX),
        locks: Locks::new(),
        bodies: Bodies::new(),
        registry: parts.registry,
        token: parts.token,
        host: parts.host,
        random: Mutex::new(parts.random),
        stopping: parts.stopping,
    });
    let tasks = shared.registry.tasks();
    let (following, expiring) = (Arc::clone(&shared), Arc::clone(&shared));
    tasks.spawn("consul-index", TaskPolicy::Essential, async move {
        following.index.follow().await;
    });
    tasks.spawn("consul-expiry", TaskPolicy::Essential, async move {
        expiry::run(&expiring).await;
    });
    let router = Router::new().fallback(move |request: Request| routes::respond(Arc::clone(&shared), request));
    Ok(router.into())
}
