//! The protocols that a node serves to clients.
//!
//! Each protocol has a port, and may have a token for clients that send none. All share the gateway of the node.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use quorate_dns::{Dns, Hosts};
use quorate_frontend::{
    grpc,
    http::{self, Dispatcher, Startup},
};
use quorate_gateway::Gateway;
use quorate_model::Address;
use quorate_net::Resolver;
use quorate_registry::{
    AccessPolicy, CallerRegistry, DnsQueries, InstanceClient, LimitReports, Preparation, ReadableCatalog, Registry,
    TaskPolicy, domain_name::Selection,
};
use quorate_xds::{HostResolver, ResolvedHosts};
use rand::{Rng, SeedableRng as _, rngs::StdRng};
use tokio::sync::mpsc;

use super::{
    NodeError, default_token,
    running_node::TaskGroups,
    servers::{self, Routers},
    serving_status::ServingStatus,
};
use crate::{
    Config, DnsSockets, Listener, listener,
    telemetry::TraceExport,
    tls::{ListenerTls, MemberTls},
};

/// The ports for clients. That of the gRPC API and the HTTP API responds from the start of the node.
pub(super) struct ClientPorts {
    pub(super) native: Startup,
    pub(super) limit_reports: Arc<LimitReports>,
    pub(super) tasks: TaskGroups,
    tls: Arc<ListenerTls>,
    connections_max: usize,
}

/// The parts that every protocol needs.
pub(super) struct Protocols<'a> {
    config: &'a Config,
    registry: &'a Registry,
    ports: &'a ClientPorts,
    tasks: &'a TaskGroups,
    gateway: Gateway,
    hosts: Hosts,
}

/// Gives xDS the addresses that DNS has for host names.
#[derive(Debug)]
struct XdsHosts {
    hosts: Hosts,
    datacenter: String,
}

// === impl XdsHosts ===

impl HostResolver for XdsHosts {
    fn resolve(
        &self,
        registry: &CallerRegistry,
        catalog: &ReadableCatalog,
        selection: &Selection,
        names: &BTreeSet<&Address>,
    ) -> ResolvedHosts {
        let found = (self.hosts).of_service((registry, catalog), &self.datacenter, selection, names);
        ResolvedHosts {
            addresses: found.addresses,
            pending_since: found.pending_since,
            uses_catalog: found.uses_catalog,
        }
    }
}

// === impl ClientPorts ===

impl ClientPorts {
    /// Starts to respond on the port of the gRPC API and the HTTP API.
    pub(super) fn open(config: &Config, listener: Box<dyn Listener>, tls: &MemberTls, tasks: TaskGroups) -> Self {
        let ports = Self {
            native: Startup::default(),
            limit_reports: Arc::default(),
            tasks,
            tls: Arc::clone(tls.client()),
            connections_max: config.limits().client_connections_max(),
        };
        let native = ports.native.clone();
        ports.serve(listener, Arc::new(move || native.router()));
        ports
    }

    /// Serves a protocol over HTTP, with the TLS settings and the limit of connections for clients.
    fn serve(&self, listener: Box<dyn Listener>, routers: Routers) {
        // The main tasks stop after pending requests had time to complete.
        let abort = self.tasks.main.stopping();
        let reports = Arc::clone(&self.limit_reports);
        let incoming = listener::client_connections(listener, &self.tls, self.connections_max, abort, reports);
        servers::serve_clients(routers, incoming, &self.tasks.clients);
    }
}

// === impl Protocols ===

impl<'a> Protocols<'a> {
    /// Starts the gateway and the lookups of host names. No protocol is served yet.
    pub(super) fn new(config: &'a Config, registry: &'a Registry, ports: &'a ClientPorts) -> Self {
        let threads = config.limits().client_threads().get();
        let (hosts, lookups) = Hosts::new();
        (ports.tasks.clients).spawn("dns-lookups", TaskPolicy::Expendable, async {
            // A resolver of its own, so that slow lookups delay neither health checks nor connections to members.
            let resolver = &Resolver::with_threads(quorate_dns::HostLookups::THREADS);
            lookups.run(|name| async move { resolver.resolve(&name).await }).await;
        });
        Self {
            hosts,
            gateway: Gateway::start(registry.clone(), config.gateway().clone(), threads),
            config,
            registry,
            ports,
            tasks: &ports.tasks,
        }
    }

    /// Serves the gRPC API, the HTTP API and xDS.
    pub(super) fn serve_native(&self, instances: InstanceClient, random: &mut (dyn Rng + Send)) -> ServingStatus {
        let (status, serving) = ServingStatus::start(self.registry.readiness(), &self.tasks.main);
        let services = grpc::services(self.registry, serving.clone(), &self.tasks.clients.stopping());
        self.registry.counters().include(TraceExport::counters());
        let instances = self.config.probes().allows_invoke().then_some(instances);
        let router = http::router(self.gateway.clone(), services.clone(), serving, instances);
        let xds = quorate_xds::router(quorate_xds::Parts {
            gateway: self.gateway.clone(),
            hosts: Box::new(XdsHosts {
                hosts: self.hosts.clone(),
                datacenter: self.config.datacenter().to_owned(),
            }),
            limit_reports: Arc::clone(&self.ports.limit_reports),
            counters: self.registry.counters().clone(),
            random: StdRng::from_rng(random),
            stopping: self.tasks.clients.stopping(),
        });
        let dispatcher = Dispatcher::new(router.merge(xds)).with_grpc(self.gateway.clone(), services);
        self.ports.native.finish(dispatcher);
        status
    }

    /// Serves the Consul API, if this is configured.
    pub(super) fn serve_consul(
        &self,
        listener: Option<Box<dyn Listener>>,
        preparations: mpsc::Receiver<Preparation>,
        instances: InstanceClient,
        random: &mut (dyn Rng + Send),
    ) -> Result<(), NodeError> {
        let (Some(settings), Some(listener)) = (self.config.consul(), listener) else {
            return Ok(());
        };
        let router = quorate_consul::router(quorate_consul::Parts {
            gateway: self.gateway_with_token("consul_token_file", settings.token_file())?,
            registry: self.registry.clone(),
            preparations,
            instances,
            host: self.config.listeners().client().advertise().host().to_string(),
            datacenter: self.config.datacenter().to_owned(),
            random: StdRng::from_rng(random),
            stopping: self.tasks.clients.stopping(),
        });
        self.ports.serve(listener, servers::always(router));
        tracing::info!(address = %settings.listen(), "serving the Consul API");
        Ok(())
    }

    /// Serves the Eureka API, if this is configured.
    pub(super) fn serve_eureka(
        &self,
        listener: Option<Box<dyn Listener>>,
        random: &mut (dyn Rng + Send),
    ) -> Result<(), NodeError> {
        let (Some(settings), Some(listener)) = (self.config.eureka(), listener) else {
            return Ok(());
        };
        let router = quorate_eureka::router(quorate_eureka::Parts {
            gateway: self.gateway_with_token("eureka_token_file", settings.token_file())?,
            registry: self.registry.clone(),
            random: StdRng::from_rng(random),
        });
        self.ports.serve(listener, servers::always(router));
        tracing::info!(address = %settings.listen(), "serving the Eureka API");
        Ok(())
    }

    /// Answers the DNS queries of other members, and those of clients if that is configured.
    pub(super) fn serve_dns(
        &self,
        sockets: Option<DnsSockets>,
        forwarded: DnsQueries,
        random: &mut (dyn Rng + Send),
    ) -> Result<(), NodeError> {
        let tasks = &self.tasks.clients;
        let gateway = self.gateway.clone();
        let hosts = self.hosts.clone();
        let serving = quorate_dns::serve_peers(forwarded, gateway, hosts, StdRng::from_rng(random));
        tasks.spawn("dns-peers", TaskPolicy::Expendable, serving);
        let (Some(settings), Some(sockets)) = (self.config.dns(), sockets) else {
            return Ok(());
        };
        if settings.token_file().is_none() && self.config.access().policy() != AccessPolicy::Open {
            tracing::warn!("DNS refuses all queries for services: this member is closed, and has no dns_token_file");
        }
        let parts = quorate_dns::Parts {
            gateway: self.gateway_with_token("dns_token_file", settings.token_file())?,
            settings: quorate_dns::Settings {
                ttl: settings.ttl(),
                datacenter: self.config.datacenter().to_owned(),
            },
            random: StdRng::from_rng(random),
        };
        let dns = Dns::new(parts, self.hosts.clone());
        let open_max = sockets.open_max();
        let (udp, connections) = sockets.split(tasks.stopping(), Arc::clone(self.registry.limit_reports()));
        // The node serves other clients without them.
        tasks.spawn(
            "dns-udp",
            TaskPolicy::Expendable,
            listener::serve_dns_over_udp(dns.clone(), udp),
        );
        tasks.spawn(
            "dns-tcp",
            TaskPolicy::Expendable,
            quorate_dns::serve_tcp(dns, connections, open_max),
        );
        tracing::info!(address = %settings.listen(), "answering DNS queries");
        Ok(())
    }

    /// The gateway for a port whose clients have the token in the file `path` unless they send their own.
    fn gateway_with_token(&self, setting: &'static str, path: Option<&Path>) -> Result<Gateway, NodeError> {
        default_token::gateway(&self.gateway, self.registry, (setting, path), &self.tasks.main)
    }
}
