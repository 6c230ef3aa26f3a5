//! The DNS front end: services as SRV, A, AAAA and PTR records.
//!
//! The gateway admits each query. The records of a service are encoded once, and used until it changes. There is no
//! recursion: other names are refused.

mod directory;
mod encoded_answers;
mod forwarder;
mod hosts;
mod instance_filter;
mod labels;
mod message;
mod name;
mod name_list;
mod name_pattern;
mod overload;
mod pauses;
mod peers;
mod provenance;
mod read_queues;
mod reader;
mod records;
mod remote_waits;
mod resolver;
mod server;
mod tcp;
mod templates;

use std::sync::Arc;

use quorate_gateway::Gateway;
use quorate_model::Clock;
use quorate_registry::{Registry, RequestSource, TaskPolicy, Tasks};
use rand::rngs::StdRng;

use forwarder::FilterRequests;
use resolver::Resolver;

pub use hosts::{HostLookups, Hosts, ServiceHosts};
pub use peers::serve_peers;
pub use resolver::{QUERY, REVERSE_QUERY};
pub use server::{Datagram, answer_datagrams};
pub use tcp::serve_tcp;

/// The longest query that is accepted. Queries consist of one name and options.
pub const QUERY_LEN_MAX: u16 = 4_096;

/// How long clients may cache responses, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimesToLive {
    /// Records.
    pub positive: u32,
    /// The information that a name or a record does not exist.
    pub negative: u32,
}

/// The parts of the front end that come from the node.
#[derive(Debug)]
pub struct Parts {
    /// Admits the queries. DNS clients have no tokens: all of them have its default token.
    pub gateway: Gateway,
    /// Runs the requests to other members.
    pub tasks: Tasks,
    /// How long clients may cache responses.
    pub ttl: TimesToLive,
    /// The datacenter in the names of Consul, in lower case.
    pub datacenter: String,
    /// Determines the order of answers.
    pub random: StdRng,
}

/// Answers DNS queries. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dns(Arc<Resolver>, Arc<dyn Clock>);

// === impl Dns ===

impl Dns {
    /// Creates the front end.
    pub fn new(parts: Parts, hosts: Hosts, registry: &Registry) -> Self {
        let (tasks, resolver) = (parts.tasks.clone(), Arc::new(Resolver::new(parts, hosts)));
        let anonymous = registry.on_behalf_of(registry.authenticate(None, RequestSource::default()));
        for pauses in [&resolver.forwarder.pauses, &resolver.forwarder.short_pauses] {
            let observing = pauses.clone().observe(Arc::clone(registry.clock()));
            tasks.spawn("dns-pauses", TaskPolicy::Expendable, observing);
        }
        let short_pauses = resolver.forwarder.short_pauses.clone();
        tasks.spawn(
            "dns-recovery",
            TaskPolicy::Expendable,
            short_pauses.recover_from_log(anonymous.clone()),
        );
        let filters = FilterRequests::new(
            Arc::clone(&resolver.forwarder),
            resolver.gateway.clone(),
            registry.clone(),
            anonymous,
        );
        tasks.spawn("dns-filters", TaskPolicy::Expendable, filters.run());
        Self(resolver, Arc::clone(registry.clock()))
    }
}
