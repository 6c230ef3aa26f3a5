//! The types of resources, and those that depend only on their name: clusters and listeners.

use envoy_types::pb::{
    envoy::{
        config::{
            cluster::v3::{
                CircuitBreakers, Cluster, OutlierDetection,
                circuit_breakers::Thresholds,
                cluster::{
                    ClusterDiscoveryType, CommonLbConfig, DiscoveryType, EdsClusterConfig,
                    common_lb_config::{LocalityConfigSpecifier, LocalityWeightedLbConfig},
                },
            },
            core::v3::{
                AggregatedConfigSource, ApiVersion, ConfigSource, Http1ProtocolOptions, Http2ProtocolOptions,
                RoutingPriority, config_source::ConfigSourceSpecifier,
            },
            listener::v3::{ApiListener, Listener},
            route::v3::{
                Route, RouteAction, RouteConfiguration, RouteMatch, VirtualHost, route::Action,
                route_action::ClusterSpecifier, route_match::PathSpecifier,
            },
        },
        extensions::{
            filters::{
                http::router::v3::Router,
                network::http_connection_manager::v3::{
                    HttpConnectionManager, HttpFilter, http_connection_manager::RouteSpecifier, http_filter::ConfigType,
                },
            },
            upstreams::http::v3::{
                HttpProtocolOptions,
                http_protocol_options::{UpstreamProtocolOptions, UseDownstreamHttpConfig},
            },
        },
    },
    google::protobuf::{Any, Duration, UInt32Value},
};
use prost::{Message, Name};

use crate::{localities::Program, message};

/// The largest threshold of a circuit breaker that is also a signed integer of 32 bits, as in Java.
const UNLIMITED: u32 = u32::MAX >> 1;

/// A type of resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Clusters,
    Endpoints,
    Listeners,
}

// === impl Kind ===

impl Kind {
    /// In the order in which the protocol requires their responses.
    pub(crate) const ALL: [Self; 3] = [Self::Clusters, Self::Endpoints, Self::Listeners];

    pub(crate) const fn type_url(self) -> &'static str {
        match self {
            Self::Clusters => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Self::Endpoints => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
            Self::Listeners => "type.googleapis.com/envoy.config.listener.v3.Listener",
        }
    }
}

/// The cluster with this name. It never changes, because Envoy would close its connections.
pub(crate) fn cluster(name: &str, program: Program) -> Vec<u8> {
    let same_version = message!(UseDownstreamHttpConfig {
        http_protocol_options: Some(Http1ProtocolOptions::default()),
        http2_protocol_options: Some(Http2ProtocolOptions::default()),
        http3_protocol_options: None,
    });
    let options = message!(HttpProtocolOptions {
        upstream_protocol_options: Some(UpstreamProtocolOptions::UseDownstreamProtocolConfig(same_version)),
    });
    let same_stream = message!(ConfigSource {
        resource_api_version: ApiVersion::V3.into(),
        config_source_specifier: Some(ConfigSourceSpecifier::Ads(AggregatedConfigSource::default())),
    });
    let by_locality = LocalityConfigSpecifier::LocalityWeightedLbConfig(LocalityWeightedLbConfig::default());
    let cluster = message!(Cluster {
        name: name.to_owned(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        eds_cluster_config: Some(message!(EdsClusterConfig {
            eds_config: Some(same_stream),
            service_name: String::new(),
        })),
        connect_timeout: Some(message!(Duration { seconds: 2, nanos: 0 })),
        typed_extension_protocol_options: [(HttpProtocolOptions::full_name(), any(&options))].into(),
        common_lb_config: Some(message!(CommonLbConfig {
            // By default, Envoy applies new weights up to a second after it has acknowledged them.
            update_merge_window: Some(Duration::default()),
            locality_config_specifier: Some(by_locality),
        })),
        // Otherwise Envoy keeps calling a preferred zone whose instances refuse connections. gRPC needs no ejection for
        // that, and grpc-java would eject instances for the errors of the application.
        // With its defaults, Envoy ejects an endpoint for 30 s after five consecutive server or connection errors.
        outlier_detection: (program == Program::Proxy).then(|| message!(OutlierDetection {
            max_ejection_percent: Some(uint32(100)),
            // Ejection by success rate is on by default.
            enforcing_success_rate: Some(uint32(0)),
        })),
        circuit_breakers: Some(no_circuit_breakers()),
    });
    cluster.encode_to_vec()
}

/// By default, clients allow 1,024 requests and connections for a cluster, and 3 retries at a time.
fn no_circuit_breakers() -> CircuitBreakers {
    let thresholds = [RoutingPriority::Default, RoutingPriority::High].map(|priority| {
        message!(Thresholds {
            priority: priority.into(),
            max_connections: Some(uint32(UNLIMITED)),
            max_pending_requests: Some(uint32(UNLIMITED)),
            max_requests: Some(uint32(UNLIMITED)),
            max_retries: Some(uint32(UNLIMITED)),
        })
    });
    message!(CircuitBreakers {
        thresholds: thresholds.into(),
    })
}

/// The listener for a gRPC channel to this name. It routes all calls to the cluster of the same name.
pub(crate) fn listener(name: &str) -> Vec<u8> {
    let route = message!(Route {
        r#match: Some(message!(RouteMatch {
            path_specifier: Some(PathSpecifier::Prefix(String::new())),
        })),
        action: Some(Action::Route(message!(RouteAction {
            cluster_specifier: Some(ClusterSpecifier::Cluster(name.to_owned())),
        }))),
    });
    let manager = message!(HttpConnectionManager {
        route_specifier: Some(RouteSpecifier::RouteConfig(message!(RouteConfiguration {
            virtual_hosts: vec![message!(VirtualHost {
                name: "all".to_owned(),
                domains: vec!["*".to_owned()],
                routes: vec![route],
            })],
        }))),
        http_filters: vec![message!(HttpFilter {
            name: "router".to_owned(),
            config_type: Some(ConfigType::TypedConfig(any(&Router::default()))),
        })],
    });
    let listener = message!(Listener {
        name: name.to_owned(),
        api_listener: Some(message!(ApiListener {
            api_listener: Some(any(&manager)),
        })),
    });
    listener.encode_to_vec()
}

pub(crate) fn uint32(value: u32) -> UInt32Value {
    message!(UInt32Value { value })
}

fn any<M: Name>(message: &M) -> Any {
    message!(Any {
        type_url: format!("type.googleapis.com/{}", M::full_name()),
        value: message.encode_to_vec(),
    })
}
