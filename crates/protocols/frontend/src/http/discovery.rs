//! Targets for Prometheus, in the format of its [HTTP service discovery].
//!
//! The list is read in pages, so an instance that gets another name or id meanwhile can be missing from one response.
//!
//! [HTTP service discovery]: https://prometheus.io/docs/prometheus/latest/http_sd/

use std::collections::BTreeMap;

use axum::response::Response;
use http::Method;
use quorate_gateway::{Class, Effect, Operation, Protocol, Requirement};
use quorate_model::traffic::{CHECK_PROTOCOL, NO_PORT_PROTOCOL};
use quorate_proto::registry::{Availability, Health, Include, Instance, Liveness, ResolveRequest};
use serde::Serialize;

use super::{
    Endpoint, HttpRequest,
    api::json_response,
    catalog::{InstanceList, wait_for_consistency},
    error::Failure,
};

const PATH: &str = "/v1/sd/prometheus";

/// The beginning of all labels. Prometheus removes labels with `__meta_` after relabelling.
const PREFIX: &str = "__meta_quorate_";

/// Targets with the same labels.
#[derive(Debug, Serialize)]
struct TargetGroup {
    targets: [String; 1],
    labels: BTreeMap<String, String>,
}

pub(super) fn endpoint() -> Endpoint {
    let operation = Operation {
        protocol: Protocol::Http,
        name: "Discovery.Prometheus",
        class: Class::Unary,
        requirement: Requirement::Token,
        effect: Effect::Reads,
        is_for_operators: false,
    };
    Endpoint::new(&[Method::GET], PATH, operation, targets)
}

/// All instances in any state, unless the query selects some: an instance that does not work has to remain a target.
async fn targets(mut request: HttpRequest) -> Result<Response, Failure> {
    let fields = request.take_fields().await?;
    let mut query: ResolveRequest = request.parse("ResolveRequest", fields).await?;
    if query.include == i32::from(Include::Unspecified) {
        query.include = Include::All.into();
    }
    wait_for_consistency(&request.rpc, &mut query).await?;
    let port = query.port;
    let protocol = query.protocol.clone();
    let mut groups = InstanceList::new(&request.rpc).await?;
    groups.add(query, |instance| group(instance, port, &protocol)).await?;
    json_response(&request.rpc.call, groups.finish("", ""))
}

/// The first endpoint of an instance with this port and protocol, or else its main endpoint.
fn group(instance: &Instance, port: u32, protocol: &str) -> Option<TargetGroup> {
    let mut endpoints = instance.endpoints.iter();
    let endpoint = endpoints.find(|endpoint| {
        let is_requested = port != 0 || !protocol.is_empty();
        let is_internal = [CHECK_PROTOCOL, NO_PORT_PROTOCOL]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(&endpoint.protocol));
        (is_requested || !is_internal)
            && (port == 0 || endpoint.port == port)
            && (protocol.is_empty() || endpoint.protocol.eq_ignore_ascii_case(protocol))
    })?;
    let host = if endpoint.address.contains(':') {
        format!("[{}]", endpoint.address)
    } else {
        endpoint.address.clone()
    };
    let health = Health::try_from(instance.health).unwrap_or_default();
    let availability = Availability::try_from(instance.availability).unwrap_or_default();
    let liveness = Liveness::try_from(instance.liveness).unwrap_or_default();
    // With separators around each tag, so that a regular expression finds whole tags.
    let tags = match instance.tags.join(",") {
        none if none.is_empty() => none,
        tags => format!(",{tags},"),
    };
    let labels = [
        ("namespace", instance.namespace.clone()),
        ("service", instance.service.clone()),
        ("id", instance.id.clone()),
        ("version", instance.version.clone()),
        ("region", instance.region.clone()),
        ("zone", instance.zone.clone()),
        ("protocol", endpoint.protocol.clone()),
        ("tags", tags),
        ("health", word(health.as_str_name(), "HEALTH_")),
        ("availability", word(availability.as_str_name(), "AVAILABILITY_")),
        ("liveness", word(liveness.as_str_name(), "LIVENESS_")),
    ];
    let labels = labels
        .into_iter()
        .map(|(name, value)| (format!("{PREFIX}{name}"), value));
    // Sorted, because several keys can have the same label, and the last one must always be the same.
    let metadata: BTreeMap<_, _> = instance.metadata.iter().collect();
    let metadata = metadata
        .into_iter()
        .map(|(key, value)| (format!("{PREFIX}metadata_{}", label_name(key)), value.clone()));
    Some(TargetGroup {
        targets: [format!("{host}:{}", endpoint.port)],
        labels: labels.chain(metadata).collect(),
    })
}

fn word(value: &str, prefix: &str) -> String {
    value.trim_start_matches(prefix).to_ascii_lowercase()
}

/// Label names consist of letters, digits and underscores.
fn label_name(key: &str) -> String {
    key.chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })
        .collect()
}
