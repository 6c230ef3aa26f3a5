//! Reads what a registration states about its traffic.
//!
//! The minimum depends on these results, so a change of this file needs a new feature level. That is why the file has
//! its own parser for the attributes of the Consul API.

use std::{collections::BTreeMap, sync::LazyLock};

use quorate_model::{
    Endpoint, FeatureLevel, Health, Instance, InstanceId, Metadata, MetadataKey, NamespaceName, ServiceKey, old_rules,
    traffic::{CONSUL_KEY, ExactWeights, HEALTH_KEY, Impairment, NO_PORT, Scale, Traffic, WEIGHTS_KEY},
};
use serde::{Deserialize, de::IgnoredAny};

/// The service that has the record of each node as an instance.
pub(crate) static NODES: LazyLock<ServiceKey> = LazyLock::new(|| ServiceKey {
    namespace: "consul".parse().expect("the name is valid"),
    service: "nodes".parse().expect("the name is valid"),
});

/// The namespace whose instances are on nodes.
pub(crate) static ON_NODES: LazyLock<NamespaceName> = LazyLock::new(NamespaceName::default);

static ATTRIBUTES: LazyLock<MetadataKey> = LazyLock::new(|| key(CONSUL_KEY));
static VERSION: LazyLock<MetadataKey> = LazyLock::new(|| key("version"));
static WEIGHTS: LazyLock<MetadataKey> = LazyLock::new(|| key(WEIGHTS_KEY));
static HEALTH: LazyLock<MetadataKey> = LazyLock::new(|| key(HEALTH_KEY));

/// The beginning of the name of a node that has escapes.
const ESCAPED: &str = "x--";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ConsulAttributes {
    has_no_port: bool,
    maintenance: Option<IgnoredAny>,
    weights: Option<ConsulWeights>,
}

#[derive(Debug, Deserialize)]
struct NodeAttributes {
    checks: BTreeMap<String, NodeCheck>,
}

#[derive(Debug, Deserialize)]
struct NodeCheck {
    ttl_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ConsulWeights {
    passing: u16,
    warning: u16,
}

fn consul_attributes(metadata: &Metadata) -> Option<ConsulAttributes> {
    serde_json::from_str(metadata.get(&ATTRIBUTES)?.as_str()).ok()
}

fn exact_weights(metadata: &Metadata, of_consul: Option<ConsulWeights>) -> Option<ExactWeights> {
    let of_consul = of_consul.map(|it| ExactWeights::of_consul(it.passing, it.warning));
    metadata
        .get(&WEIGHTS)
        .and_then(|it| it.as_str().parse().ok())
        .or(of_consul)
}

/// The properties that follow from the registration alone. Invalid texts state nothing.
pub(super) fn traffic(instance: &Instance, level: FeatureLevel) -> Traffic {
    let spec = instance.spec();
    let text = |key: &MetadataKey| Some(spec.metadata().get(key)?.as_str());
    let consul = consul_attributes(spec.metadata());
    let version = text(&VERSION).filter(|_| consul.is_some() && spec.version().is_none());
    let ConsulAttributes {
        has_no_port,
        maintenance,
        weights,
    } = consul.unwrap_or_default();
    let weights = exact_weights(spec.metadata(), weights);
    let registered = ExactWeights::constant(spec.weight().get().into());
    let mut traffic = Traffic {
        // Another API may have changed the weight or the port since.
        weights: weights.filter(|weights| weights.registered() == spec.weight() && *weights != registered),
        has_no_port: has_no_port && spec.endpoints().as_slice()[0].port.get() == NO_PORT,
        has_maintenance: maintenance.is_some(),
        ttl_checks: text(&ATTRIBUTES)
            .and_then(|text| ttl_checks(instance, text))
            .unwrap_or(0),
        ..Traffic::default()
    };
    if level < old_rules::TRAFFIC {
        if traffic.weights.is_some() || traffic.has_no_port {
            traffic.scale = Scale::Registered;
        }
        return traffic;
    }
    traffic.version = version.and_then(|version| version.parse().ok());
    if spec.endpoints().iter().all(Endpoint::is_for_checks) {
        traffic.impairment = Some(Impairment::NoEndpoint);
    } else if instance.origin().is_some() && text(&HEALTH) == Some(Health::Warning.as_str()) {
        traffic.impairment = Some(Impairment::SourceWarns);
        // The weight of a copy already includes the warning.
        traffic.weights = traffic.weights.map(|weights| ExactWeights::constant(weights.passing));
    }
    traffic
}

/// See [`Traffic::ttl_checks`].
fn ttl_checks(instance: &Instance, attributes: &str) -> Option<u8> {
    if instance.key().namespace != NODES.namespace {
        return None;
    }
    let NodeAttributes { checks } = serde_json::from_str(attributes).ok()?;
    let indexed = (0..u8::BITS).zip(instance.spec().checks().iter());
    let with_ttl = indexed.filter(|(_, check)| checks.get(check.name.as_str()).is_some_and(|it| it.ttl_ms.is_some()));
    Some(with_ttl.map(|(index, _)| 1_u8 << index).sum())
}

/// The id of the record of the node on which the Consul API shows an instance. The node of a copy is in another cluster.
pub(crate) fn node(instance: &Instance) -> Option<InstanceId> {
    if instance.key().namespace != *ON_NODES || instance.origin().is_some() {
        return None;
    }
    if is_of_consul(instance)
        && let Some((node, _)) = instance.key().id.as_str().split_once(':')
    {
        return node.parse().ok();
    }
    let mut address = instance.spec().endpoints().as_slice()[0].address.to_string();
    if address.contains(':') || address.starts_with(ESCAPED) {
        address = format!("{ESCAPED}{}", address.replace('_', "_5F").replace(':', "_3A"));
    }
    address.try_into().ok()
}

pub(super) fn is_of_consul(instance: &Instance) -> bool {
    instance.spec().metadata().get(&ATTRIBUTES).is_some()
}

fn key(text: &str) -> MetadataKey {
    text.parse().expect("the key is valid")
}
