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

/// The largest threshold of a circuit breaker that is also a signed integer of 32 bits, as in Java.
const UNLIMITED: Option<UInt32Value> = Some(UInt32Value { value: u32::MAX >> 1 });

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
pub(crate) fn cluster(name: &str) -> Vec<u8> {
    let same_version = UseDownstreamHttpConfig {
        http_protocol_options: Some(Http1ProtocolOptions::default()),
        http2_protocol_options: Some(Http2ProtocolOptions::default()),
        http3_protocol_options: None,
    };
    let options = HttpProtocolOptions {
        upstream_protocol_options: Some(UpstreamProtocolOptions::UseDownstreamProtocolConfig(same_version)),
        ..HttpProtocolOptions::default()
    };
    let same_stream = ConfigSource {
        resource_api_version: ApiVersion::V3.into(),
        config_source_specifier: Some(ConfigSourceSpecifier::Ads(AggregatedConfigSource {})),
        ..ConfigSource::default()
    };
    let by_locality = LocalityConfigSpecifier::LocalityWeightedLbConfig(LocalityWeightedLbConfig {});
    let cluster = Cluster {
        name: name.to_owned(),
        cluster_discovery_type: Some(ClusterDiscoveryType::Type(DiscoveryType::Eds.into())),
        eds_cluster_config: Some(EdsClusterConfig {
            eds_config: Some(same_stream),
            service_name: String::new(),
        }),
        connect_timeout: Some(Duration { seconds: 2, nanos: 0 }),
        typed_extension_protocol_options: [(HttpProtocolOptions::full_name(), any(&options))].into(),
        common_lb_config: Some(CommonLbConfig {
            // By default, Envoy applies new weights up to a second after it has acknowledged them.
            update_merge_window: Some(Duration::default()),
            locality_config_specifier: Some(by_locality),
            ..CommonLbConfig::default()
        }),
        // Otherwise Envoy keeps calling a preferred zone whose instances refuse connections.
        outlier_detection: Some(OutlierDetection {
            max_ejection_percent: Some(UInt32Value { value: 100 }),
            // Ejection by success rate is on by default, and crashes grpc-js unless all its parameters are set.
            enforcing_success_rate: Some(UInt32Value { value: 0 }),
            ..OutlierDetection::default()
        }),
        circuit_breakers: Some(no_circuit_breakers()),
        ..Cluster::default()
    };
    cluster.encode_to_vec()
}

/// By default, clients allow 1,024 requests and connections for a cluster, and 3 retries at a time.
fn no_circuit_breakers() -> CircuitBreakers {
    let thresholds = [RoutingPriority::Default, RoutingPriority::High].map(|priority| Thresholds {
        priority: priority.into(),
        max_connections: UNLIMITED,
        max_pending_requests: UNLIMITED,
        max_requests: UNLIMITED,
        max_retries: UNLIMITED,
        ..Thresholds::default()
    });
    CircuitBreakers {
        thresholds: thresholds.into(),
        ..CircuitBreakers::default()
    }
}

/// The listener for a gRPC channel to this name. It routes all calls to the cluster of the same name.
pub(crate) fn listener(name: &str) -> Vec<u8> {
    let route = Route {
        r#match: Some(RouteMatch {
            path_specifier: Some(PathSpecifier::Prefix(String::new())),
            ..RouteMatch::default()
        }),
        action: Some(Action::Route(RouteAction {
            cluster_specifier: Some(ClusterSpecifier::Cluster(name.to_owned())),
            ..RouteAction::default()
        })),
        ..Route::default()
    };
    let manager = HttpConnectionManager {
        route_specifier: Some(RouteSpecifier::RouteConfig(RouteConfiguration {
            virtual_hosts: vec![VirtualHost {
                name: "all".to_owned(),
                domains: vec!["*".to_owned()],
                routes: vec![route],
                ..VirtualHost::default()
            }],
            ..RouteConfiguration::default()
        })),
        http_filters: vec![HttpFilter {
            name: "router".to_owned(),
            config_type: Some(ConfigType::TypedConfig(any(&Router::default()))),
            ..HttpFilter::default()
        }],
        ..HttpConnectionManager::default()
    };
    let listener = Listener {
        name: name.to_owned(),
        api_listener: Some(ApiListener {
            api_listener: Some(any(&manager)),
        }),
        ..Listener::default()
    };
    listener.encode_to_vec()
}

fn any<M: Name>(message: &M) -> Any {
    Any {
        type_url: format!("type.googleapis.com/{}", M::full_name()),
        value: message.encode_to_vec(),
    }
}
