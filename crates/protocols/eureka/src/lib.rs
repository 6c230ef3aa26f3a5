//! The Eureka front end: the routes with which the clients of Netflix Eureka register and find services.
//!
//! The gateway admits each request. A write becomes one atomic batch, and a heartbeat the renewal of a lease. Reads show
//! all services of the default namespace, whichever API has registered them.
//!
//! A request for a delta has no position, and its hash only counts the instances of each status. So a cache can stay
//! wrong, and one of 20 deltas, at random, repairs it: in JSON by a hash that cannot match. Doing that always would
//! send a whole catalog to each client every 30 s, and the Node.js client would never update.
//!
//! A member that is behind returns 503, because a client replaces its cache with the response. A VIP needs the rule
//! `register` for its name: Spring finds services by VIP, so any token could otherwise attract any traffic. Writes are
//! exempt from the minimum of a service, because a client cannot handle the refusal of its own status.
//!
//! # Invariants
//!
//! - Responses are generated from typed fields, and never repeat a registration: one unknown field or value makes a
//!   client reject the whole catalog.
//! - The changes and the hash of a delta come from one state, and contain only what the caller may read.
//! - A write or a heartbeat gets 404 only from a state that a quorum has confirmed.

mod attributes;
mod catalog;
mod document;
mod fields;
mod follower;
mod history;
mod listing;
mod metadata;
mod names;
mod reads;
mod refusal;
mod registration;
mod repairs;
mod request;
mod responses;
mod routes;
mod status;
#[cfg(test)]
mod tests;
mod writer;
mod writes;

use std::sync::Arc;

use axum::{Router, extract::Request};
use parking_lot::{Mutex, MutexGuard};
use quorate_gateway::Gateway;
use quorate_registry::Registry;
use rand::rngs::StdRng;

use follower::Follower;
use repairs::Repairs;
use responses::Responses;

pub use routes::routes;

/// The parts of the front end that come from the node.
#[derive(Debug)]
pub struct Parts {
    /// Admits the requests.
    pub gateway: Gateway,
    /// The registry, whose changes the deltas contain.
    pub registry: Registry,
    /// Selects the deltas that repair the caches of their clients.
    pub random: StdRng,
}

/// The parts that all requests share.
#[derive(Debug)]
struct Shared {
    gateway: Gateway,
    follower: Follower,
    responses: Arc<Responses>,
    random: Mutex<StdRng>,
    repairs: Mutex<Repairs>,
}

impl Shared {
    fn repairs(&self) -> MutexGuard<'_, Repairs> {
        self.repairs.lock()
    }
}

/// The routes of the Eureka API, for a listener of their own.
pub fn router(parts: Parts) -> Router {
    let shared = Arc::new(Shared {
        gateway: parts.gateway,
        follower: Follower::start(&parts.registry),
        responses: Arc::new(Responses::new()),
        random: Mutex::new(parts.random),
        repairs: Mutex::default(),
    });
    Router::new().fallback(move |request: Request| routes::respond(Arc::clone(&shared), request))
}
