//! The Consul front end: the part of Consul's HTTP API that registers and finds services, and has keys and locks.
//!
//! The gateway admits each request. A client's *agent* is the address that it connects from, whichever member it uses.
//! Reads show the catalog of the registry in the shapes of Consul, and can wait for changes.
//!
//! - The id of an instance consists of the node and the id of the service, so that two members never create two
//!   instances for one service. Attributes without a field are JSON in its metadata.
//! - A TTL check is a lease: reporting the same status again renews it, and writes nothing to the log.
//! - Reads are linearizable by default, because Consul reads at its leader, and programs expect to find a service that
//!   another one has just registered.

mod call;
mod expiry;
mod headers;
mod index;
mod json;
mod keys;
mod logins;
mod lookup;
mod mapping;
mod queries;
mod read;
mod redirect;
mod refusal;
mod reply;
mod request;
mod routes;
mod write;

use std::sync::Arc;

use axum::{Router, extract::Request};
use parking_lot::Mutex;
use quorate_gateway::Gateway;
use quorate_registry::{InstanceClient, Preparation, Registry, TaskPolicy};
use rand::rngs::StdRng;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use index::Index;
use read::{CACHE_LEN_MAX, ResponseCache};

pub use routes::routes;

/// The parts of the front end that come from the node.
#[derive(Debug)]
pub struct Parts {
    /// Admits the requests.
    pub gateway: Gateway,
    /// The registry, for the index and the expiry of checks.
    pub registry: Registry,
    /// The requests of the registry for the index to catch up.
    pub preparations: mpsc::Receiver<Preparation>,
    /// Tests whether the member reaches the host of a service.
    pub instances: InstanceClient,
    /// The host at which clients reach the member. It is the node of clients on the same host.
    pub host: String,
    /// The name of the own datacenter, in lower case.
    pub datacenter: String,
    /// Generates the incarnations of registrations.
    pub random: StdRng,
    /// When it is cancelled, clients that wait for changes get a response at once.
    pub stopping: CancellationToken,
}

/// The parts that all requests share.
#[derive(Debug)]
struct Shared {
    gateway: Gateway,
    readiness: watch::Receiver<bool>,
    index: Index,
    responses: ResponseCache,
    key_responses: keys::ResponseCache,
    key_queries: keys::Counters,
    last_query_change: queries::LastChange,
    instances: InstanceClient,
    host: String,
    datacenter: Arc<str>,
    random: Mutex<StdRng>,
    stopping: CancellationToken,
}

/// The routes of the Consul API, for a listener of their own.
pub fn router(parts: Parts) -> Router {
    let shared = Arc::new(Shared {
        gateway: parts.gateway,
        readiness: parts.registry.readiness(),
        index: Index::new(&parts.registry),
        responses: ResponseCache::new(CACHE_LEN_MAX),
        key_responses: keys::ResponseCache::new(keys::CACHE_LEN_MAX),
        key_queries: keys::Counters::default(),
        last_query_change: queries::LastChange::default(),
        instances: parts.instances,
        host: parts.host,
        datacenter: parts.datacenter.into(),
        random: Mutex::new(parts.random),
        stopping: parts.stopping,
    });
    let tasks = parts.registry.tasks();
    let registry = parts.registry.clone();
    let following = Arc::clone(&shared);
    let expiring = Arc::clone(&shared);
    tasks.spawn("consul-index", TaskPolicy::Essential, async move {
        following.index.follow().await;
    });
    let preparing = Arc::clone(&shared);
    let preparations = parts.preparations;
    tasks.spawn("consul-preparation", TaskPolicy::Essential, async move {
        preparing.index.prepare(preparations).await;
    });
    tasks.spawn("consul-expiry", TaskPolicy::Essential, async move {
        expiry::run(&expiring, &registry).await;
    });
    Router::new().fallback(move |request: Request| routes::respond(Arc::clone(&shared), request))
}
