//! The xDS front end: the aggregated discovery service (ADS) for Envoy and for gRPC clients without a proxy.
//!
//! `admission` identifies the client by its first request. Then `stream` reads requests from `transport`, records the
//! requested names in `subscriptions`, and sends each resource whenever it differs from the one that the client has.
//! `endpoints` builds the only resource that changes, with `hosts` and `localities`; `resources` has the constant ones.
//!
//! - Unavailable instances are omitted: Envoy still calls draining or unhealthy endpoints if they are the majority.
//! - Every name exists, because gRPC waits 15 s for a missing resource.
//! - Members resolve host names, because a cluster with DNS discovery has only one name in gRPC.
//! - A stream that ends while its client is silent delays barriers until the client must have noticed. Versions contain
//!   a random session id, which the client returns in its next stream, and which ends that delay at any member. The id
//!   of the node would not do: the processes on a host often share it.
//! - An acknowledgement does not prove that a client has moved its calls. While all remaining instances of the same
//!   weight hang in their handshake, grpcio keeps calling a drained instance, for up to 20 s.
//! - A member without a quorum ends its streams, so that Envoy tries another member. A gRPC client returns to the same
//!   member, and gets no changes.
//!
//! # Invariants
//!
//! - Every valid name exists. An unknown or forbidden service has no endpoints.
//! - No state of the catalog leads to a resource that a client rejects.
//! - A stream has at most one unacknowledged response of each type.
//! - A client never receives an older state than it has, from any member.

mod admission;
mod endpoints;
mod hosts;
mod localities;
mod message;
mod name;
mod node;
mod request;
mod resources;
mod response;
mod slots;
mod stream;
mod subscriptions;
mod transport;
mod wildcard;

use parking_lot::Mutex;
use quorate_model::{Counter, Counters};
use std::sync::Arc;

use axum::{Router, routing::post};
use quorate_gateway::{Class, Effect, Gateway, Operation, Protocol, Requirement};
use quorate_registry::{CallerLimit, LimitReports, Shares};
use rand::{Rng as _, rngs::StdRng};
use tokio_util::sync::CancellationToken;

use endpoints::EndpointLists;
use request::Variant;

pub use endpoints::omission;
pub use hosts::{HostResolver, ResolvedHosts};
pub use node::{PREFER_ZONE_KEY, SERVICES_KEY, TOKEN_KEY};

/// The memory of the names in all streams of a member: enough for a thousand proxies with 400 services each.
const NAMES_LEN_MAX: usize = 512 << 20;

/// The methods of the service.
const METHODS: [(&str, Variant, Operation); 2] = [
    (
        "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources",
        Variant::StateOfTheWorld,
        operation("Xds.Stream", Requirement::Token),
    ),
    (
        "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources",
        Variant::Delta,
        operation("Xds.Delta", Requirement::Token),
    ),
];

/// Reads the first request of a stream without the header `authorization`: it may contain the token.
const IDENTIFY: Operation = operation("Xds.Identify", Requirement::Nothing);

/// The parts of the front end that come from the node.
#[derive(Debug)]
pub struct Parts {
    /// Admits the streams.
    pub gateway: Gateway,
    /// Finds the addresses of instances with host names.
    pub hosts: Box<dyn HostResolver>,
    /// Counts the callers that reach their share of a limit.
    pub limit_reports: Arc<LimitReports>,
    /// The counters of the member.
    pub counters: Counters,
    /// The source of session ids, and of the numbers of localities.
    pub random: StdRng,
    /// Ends the streams.
    pub stopping: CancellationToken,
}

/// The parts that all streams share.
#[derive(Debug)]
struct Shared {
    gateway: Gateway,
    lists: EndpointLists,
    names: Arc<Shares>,
    responses: Counter,
    rejections: Counter,
    encodes: Counter,
    random: Mutex<StdRng>,
    stopping: CancellationToken,
}

impl Shared {
    fn random(&self) -> u64 {
        self.random.lock().next_u64()
    }
}

/// The routes of the service, for the client port.
pub fn router(parts: Parts) -> Router {
    let counters = parts.counters;
    let shared = Arc::new(Shared {
        gateway: parts.gateway,
        lists: EndpointLists::new(parts.hosts),
        names: Arc::new(Shares::new(CallerLimit::XdsNames, NAMES_LEN_MAX, parts.limit_reports)),
        responses: counters.declare("quorate_xds_responses_total", "Responses to xDS clients"),
        rejections: counters.declare(
            "quorate_xds_rejections_total",
            "Responses that xDS clients have rejected",
        ),
        encodes: counters.declare(
            "quorate_xds_encodes_total",
            "Times that a list of endpoints was encoded for xDS",
        ),
        random: Mutex::new(parts.random),
        stopping: parts.stopping,
    });
    (METHODS.into_iter()).fold(Router::new(), |router, (path, variant, operation)| {
        let shared = Arc::clone(&shared);
        router.route(
            path,
            post(move |request| admission::respond(shared, variant, operation, request)),
        )
    })
}

/// The table of all routes: path, and properties for the gateway.
pub fn routes() -> impl Iterator<Item = (&'static str, Operation)> {
    METHODS.into_iter().map(|(path, _, operation)| (path, operation))
}

const fn operation(name: &'static str, requirement: Requirement) -> Operation {
    Operation {
        protocol: Protocol::Xds,
        name,
        class: Class::Stream,
        requirement,
        effect: Effect::Reads,
        is_for_operators: false,
    }
}
