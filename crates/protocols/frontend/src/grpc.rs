//! The gRPC services of the client listener.

mod access;
mod admission;
mod cluster;
mod error;
mod frequent;
mod governance;
mod health;
mod keys;
mod leases;
mod limits;
mod locks;
mod logins;
mod methods;
mod mirrors;
mod operator;
mod plain_text;
mod propagation;
mod queries;
mod quotas;
mod reflection;
mod registry;
mod response;
mod sources;
mod streaming;
mod watches;
mod xds;

use quorate_proto::{
    cluster::{
        access_server::AccessServer, cluster_server::ClusterServer, governance_server::GovernanceServer,
        logins_server::LoginsServer, mirrors_server::MirrorsServer, operator_server::OperatorServer,
        queries_server::QueriesServer, quotas_server::QuotasServer, sources_server::SourcesServer,
        xds_server::XdsServer,
    },
    registry::{
        keys_server::KeysServer, leases_server::LeasesServer, locks_server::LocksServer,
        registry_server::RegistryServer,
    },
};
use quorate_registry::Registry;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use access::AccessService;
use cluster::ClusterService;
use frequent::FrequentMethods;
use governance::GovernanceService;
use keys::KeysService;
use leases::LeasesService;
use limits::Limits;
use locks::LocksService;
use mirrors::MirrorsService;
use operator::OperatorService;
use queries::QueriesService;
use quotas::QuotasService;
use registry::{RegistryService, ResolveService};
use watches::WATCH_PATH;
use xds::XdsService;

pub(crate) use admission::MAX_RESPONSE_BYTES;
pub use admission::Services;
pub(crate) use methods::method;
pub use methods::{Method, methods};
pub(crate) use plain_text::is_grpc;
pub use plain_text::require_tls;
pub(crate) use streaming::{PREFIX_LEN, put_prefix};

/// The services of the client listener. The health service reports whether the member is `serving`: ready, and
/// accepting requests. When `stopping` is cancelled, streams end that clients would keep open.
pub fn services(registry: &Registry, serving: watch::Receiver<bool>, stopping: &CancellationToken) -> Services {
    let limits = Limits::default();
    let len_max = limits.request_len_max;
    let leases = LeasesService::new(registry, limits, stopping.clone());
    let locks = LocksService {
        stopping: stopping.clone(),
    };
    let governance = GovernanceService {
        stopping: stopping.clone(),
    };
    let generated = Routes::default()
        .add_service(RegistryServer::new(RegistryService::new(limits)).max_decoding_message_size(len_max))
        .add_service(LeasesServer::new(leases.clone()).max_decoding_message_size(limits.lease_request_len_max))
        .add_service(KeysServer::new(KeysService).max_decoding_message_size(len_max))
        .add_service(LocksServer::new(locks).max_decoding_message_size(len_max))
        .add_service(ClusterServer::new(ClusterService).max_decoding_message_size(len_max))
        .add_service(OperatorServer::new(OperatorService).max_decoding_message_size(len_max))
        .add_service(AccessServer::new(AccessService).max_decoding_message_size(len_max))
        .add_service(GovernanceServer::new(governance).max_decoding_message_size(len_max))
        .add_service(MirrorsServer::new(MirrorsService { limits }).max_decoding_message_size(len_max))
        .add_service(QueriesServer::new(QueriesService).max_decoding_message_size(len_max))
        .add_service(QuotasServer::new(QuotasService).max_decoding_message_size(len_max))
        .add_service(LoginsServer::new(logins::LoginsService).max_decoding_message_size(len_max))
        .add_service(SourcesServer::new(sources::SourcesService).max_decoding_message_size(len_max))
        .add_service(XdsServer::new(XdsService).max_decoding_message_size(len_max))
        .add_service(health::service(serving, stopping.clone()).max_decoding_message_size(limits.name_request_len_max));
    // A token for each stream: polling a token takes its lock, which thousands of streams would share.
    let for_services = stopping.clone();
    let for_keys = stopping.clone();
    let watch_services = move |request| watches::responses(request, limits, for_services.child_token());
    let watch_keys = move |request| keys::watch::responses(request, limits, for_keys.child_token());
    // Watches and `Resolve` encode their responses without the generated code.
    let router = reflection::add(generated.into_axum_router(), limits.name_request_len_max, stopping)
        .route_service(WATCH_PATH, streaming::service(len_max, watch_services))
        .route_service(keys::watch::PATH, streaming::service(len_max, watch_keys));
    Services {
        router: router.with_state(()),
        frequent: FrequentMethods {
            resolve: ResolveService::new(RegistryService::new(limits)),
            registry: RegistryService::new(limits),
            leases,
        },
    }
}
