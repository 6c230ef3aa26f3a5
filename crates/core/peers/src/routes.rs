//! Adds the services to the peer port.

use std::sync::Arc;

use quorate_consensus::{Consensus, peer_network::MESSAGE_LEN_MAX};
use quorate_proto::peer::{
    callers_server::CallersServer, dns_server::DnsServer, probes_server::ProbesServer,
    propagation_server::PropagationServer, renewals_server::RenewalsServer, timeline_server::TimelineServer,
};
use tonic::service::{Routes, interceptor::InterceptedService};

use crate::{
    CallerHandler, DnsQueries, ProbeHandler, PropagationHandler, RenewalHandler, TimelineHandler,
    callers::CallersService,
    dns::{self, DnsService},
    probes::ProbesService,
    propagation::PropagationService,
    renewals::RenewalsService,
    timeline::TimelineService,
};

/// The parts of the application that execute the requests of other members.
pub struct Handlers {
    /// Renews leases, and stores renewals.
    pub renewals: Arc<dyn RenewalHandler>,
    /// Waits for the propagation of writes.
    pub propagation: Arc<dyn PropagationHandler>,
    /// Lists the recorded callers.
    pub callers: Arc<dyn CallerHandler>,
    /// Probes instances.
    pub probes: Arc<dyn ProbeHandler>,
    /// Exports events, unless the timeline is off.
    pub timeline: Option<Arc<dyn TimelineHandler>>,
}

/// Adds all services to the routes of a raft node. Also returns the queries for the DNS front end, which starts later.
pub fn add_services(routes: Routes, consensus: &Consensus, handlers: Handlers) -> (Routes, DnsQueries) {
    let check = consensus.identity_check();
    let renewals = RenewalsServer::new(RenewalsService(handlers.renewals))
        .max_decoding_message_size(MESSAGE_LEN_MAX)
        .max_encoding_message_size(MESSAGE_LEN_MAX);
    let propagation = PropagationServer::new(PropagationService(handlers.propagation))
        .max_decoding_message_size(MESSAGE_LEN_MAX)
        .max_encoding_message_size(MESSAGE_LEN_MAX);
    let callers = CallersServer::new(CallersService(handlers.callers));
    let probes = ProbesServer::new(ProbesService(handlers.probes));
    let (dns, dns_queries) = DnsService::new();
    let dns = DnsServer::new(dns).max_decoding_message_size(dns::REQUEST_LEN_MAX);
    let mut routes = routes
        .add_service(InterceptedService::new(renewals, check.clone()))
        .add_service(InterceptedService::new(propagation, check.clone()))
        .add_service(InterceptedService::new(callers, check.clone()))
        .add_service(InterceptedService::new(probes, check.clone()))
        .add_service(InterceptedService::new(dns, check.clone()));
    if let Some(handler) = handlers.timeline {
        let timeline = TimelineServer::new(TimelineService(handler));
        routes = routes.add_service(InterceptedService::new(timeline, check));
    }
    (routes, dns_queries)
}
