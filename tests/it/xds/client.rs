//! An xDS client for both variants of the protocol. It replies to a response only when it is told to.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use envoy_types::pb::{
    envoy::{
        config::{
            cluster::v3::Cluster,
            core::v3::{Node, address::Address, socket_address::PortSpecifier},
            endpoint::v3::{ClusterLoadAssignment, LbEndpoint, lb_endpoint::HostIdentifier},
        },
        service::discovery::v3::{
            DeltaDiscoveryRequest, DiscoveryRequest,
            aggregated_discovery_service_client::AggregatedDiscoveryServiceClient,
        },
    },
    google::{
        protobuf::{Any, Struct, Value, value::Kind},
        rpc,
    },
};
use futures::{
    StreamExt as _, TryFutureExt as _, TryStreamExt as _,
    stream::{BoxStream, Stream},
};
use prost::Message as _;
use quorate_xds::message;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status, transport::Channel};

pub(crate) const CLUSTERS: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
pub(crate) const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

/// Longer than any pause between two changes, also in a measurement.
const RESPONSE_WITHIN: Duration = Duration::from_secs(120);

/// A stream. It is opened when its first response is awaited.
pub(crate) struct Ads {
    requests: mpsc::UnboundedSender<(DiscoveryRequest, DeltaDiscoveryRequest)>,
    responses: BoxStream<'static, Result<Update, Status>>,
    node: Option<Node>,
    names: BTreeMap<String, BTreeSet<String>>,
}

/// A response.
#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) type_url: String,
    pub(crate) version: String,
    pub(crate) removed: Vec<String>,
    nonce: String,
    pub(crate) resources: Vec<Any>,
}

/// A node with these entries in its metadata.
pub(crate) fn node(id: &str, metadata: &[(&str, Kind)]) -> Node {
    let fields = (metadata.iter().cloned()).map(|(key, kind)| (key.to_owned(), message!(Value { kind: Some(kind) })));
    message!(Node {
        id: id.to_owned(),
        metadata: Some(message!(Struct {
            fields: fields.collect(),
        })),
    })
}

// === impl Ads ===

impl Ads {
    pub(crate) fn new(channel: Channel, is_delta: bool, node: Node, token: Option<&str>) -> Self {
        let (requests, both) = mpsc::unbounded_channel::<(DiscoveryRequest, DeltaDiscoveryRequest)>();
        let (both, token) = (UnboundedReceiverStream::new(both), token.map(str::to_owned));
        let mut client = AggregatedDiscoveryServiceClient::new(channel);
        let opening = async move {
            Ok::<_, Status>(if is_delta {
                let opened = client.delta_aggregated_resources(request(both.map(|both| both.1), token));
                let updates = opened.await?.into_inner().map_ok(|response| Update {
                    type_url: response.type_url,
                    version: response.system_version_info,
                    removed: response.removed_resources,
                    nonce: response.nonce,
                    resources: response.resources.into_iter().filter_map(|it| it.resource).collect(),
                });
                updates.boxed()
            } else {
                let opened = client.stream_aggregated_resources(request(both.map(|both| both.0), token));
                let updates = opened.await?.into_inner().map_ok(|response| Update {
                    type_url: response.type_url,
                    version: response.version_info,
                    removed: Vec::new(),
                    nonce: response.nonce,
                    resources: response.resources,
                });
                updates.boxed()
            })
        };
        Self {
            requests,
            responses: opening.try_flatten_stream().boxed(),
            node: Some(node),
            names: BTreeMap::new(),
        }
    }

    /// Adds names.
    pub(crate) fn subscribe(&mut self, type_url: &str, names: &[impl ToString]) {
        self.resume(type_url, names, &[], "");
    }

    /// The same for a client that has the `known` resources of this version.
    pub(crate) fn resume(&mut self, type_url: &str, names: &[impl ToString], known: &[&str], version: &str) {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        (self.names.entry(type_url.to_owned()).or_default()).extend(names.clone());
        let delta = message!(DeltaDiscoveryRequest {
            resource_names_subscribe: names,
            initial_resource_versions: known
                .iter()
                .map(|name| ((*name).to_owned(), version.to_owned()))
                .collect(),
        });
        self.send(type_url, version, delta);
    }

    pub(crate) fn unsubscribe(&mut self, type_url: &str, name: &str) {
        self.names.get_mut(type_url).unwrap().remove(name);
        let delta = message!(DeltaDiscoveryRequest {
            resource_names_unsubscribe: vec![name.to_owned()],
        });
        self.send(type_url, "", delta);
    }

    /// Acknowledges a response, or rejects it with a message.
    pub(crate) fn reply(&mut self, update: &Update, rejection: Option<&str>) {
        let delta = message!(DeltaDiscoveryRequest {
            response_nonce: update.nonce.clone(),
            error_detail: rejection.map(|message| message!(rpc::Status {
                message: message.to_owned(),
            })),
        });
        self.send(&update.type_url, &update.version, delta);
    }

    fn send(&mut self, type_url: &str, version: &str, mut delta: DeltaDiscoveryRequest) {
        (delta.node, delta.type_url) = (self.node.take(), type_url.to_owned());
        let whole = message!(DiscoveryRequest {
            version_info: version.to_owned(),
            node: delta.node.clone(),
            resource_names: self.names[type_url].iter().cloned().collect(),
            type_url: type_url.to_owned(),
            response_nonce: delta.response_nonce.clone(),
            error_detail: delta.error_detail.clone(),
        });
        // The end of the stream shows in its responses.
        drop(self.requests.send((whole, delta)));
    }

    /// The next response, or the error at the end of the stream.
    pub(crate) async fn try_next(&mut self) -> Result<Update, Status> {
        let next = timeout(RESPONSE_WITHIN, self.responses.next()).await;
        next.expect("a response arrives")
            .expect("the stream ends with an error")
    }

    /// The next response, which is acknowledged.
    pub(crate) async fn accept(&mut self) -> Update {
        let update = self.try_next().await.unwrap();
        self.reply(&update, None);
        update
    }
}

fn request<S: Stream>(messages: S, token: Option<String>) -> Request<S> {
    let mut request = Request::new(messages);
    if let Some(token) = token {
        (request.metadata_mut()).insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    request
}

// === impl Update ===

impl Update {
    pub(crate) fn clusters(&self) -> Vec<String> {
        assert_eq!(self.type_url, CLUSTERS);
        (self
            .resources
            .iter()
            .map(|any| Cluster::decode(&*any.value).unwrap().name))
        .collect()
    }

    pub(crate) fn assignments(&self) -> Vec<ClusterLoadAssignment> {
        assert_eq!(self.type_url, ENDPOINTS);
        (self
            .resources
            .iter()
            .map(|any| ClusterLoadAssignment::decode(&*any.value).unwrap()))
        .collect()
    }

    /// The port and the weight of each endpoint of the first name, in ascending order.
    pub(crate) fn weights(&self) -> Vec<(u32, u32)> {
        let localities = self.assignments().remove(0).endpoints;
        let endpoints = localities.iter().flat_map(|locality| &locality.lb_endpoints);
        let mut weights: Vec<_> = endpoints
            .map(|it| (port(it), it.load_balancing_weight.unwrap().value))
            .collect();
        weights.sort_unstable();
        weights
    }

    /// Each name with the ports of its endpoints, such as `web 80 81`.
    pub(crate) fn ports(&self) -> Vec<String> {
        let line = |assignment: ClusterLoadAssignment| {
            let endpoints = assignment.endpoints.iter().flat_map(|locality| &locality.lb_endpoints);
            let ports = endpoints.map(|endpoint| port(endpoint).to_string());
            ports.fold(assignment.cluster_name.clone(), |line, port| line + " " + &port)
        };
        self.assignments().into_iter().map(line).collect()
    }
}

pub(crate) fn port(endpoint: &LbEndpoint) -> u32 {
    if let Some(HostIdentifier::Endpoint(endpoint)) = &endpoint.host_identifier
        && let Some(Address::SocketAddress(socket)) = endpoint.address.as_ref().and_then(|it| it.address.as_ref())
        && let Some(PortSpecifier::PortValue(port)) = socket.port_specifier
    {
        return port;
    }
    panic!("{endpoint:?} has no port")
}
