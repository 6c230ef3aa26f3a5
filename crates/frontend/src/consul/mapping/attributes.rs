//! The attributes of a Consul service that an instance has no fields for.
//!
//! They are stored in the instance's metadata, as JSON under one key. So they are replicated and restored with it, and
//! every version can store them.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use quorate_model::{CheckName, Health, InstanceKey, MetadataKey, NamespaceName, ResolvedInstance, ServiceKey, limits};
use serde::{Deserialize, Serialize};

use super::names;
use crate::consul::refusal::Refusal;

/// The metadata key of the attributes. Consul allows no dots in keys, so that it never collides with one of a client.
pub(crate) const KEY: &str = "consul.attributes";

/// The namespace of the records of nodes. Those of services are in the default namespace.
const NODES_NAMESPACE: &str = "consul";

/// The service that contains the record of each node.
const NODES_SERVICE: &str = "nodes";

/// The port of services without one, because each endpoint needs a port. Nothing listens on the discard port.
pub(crate) const NO_PORT: u16 = 9;

/// The protocol of endpoints that only serve health checks. Clients do not connect to them.
pub(crate) const CHECK_PROTOCOL: &str = "health-check";

static METADATA_KEY: LazyLock<MetadataKey> = LazyLock::new(|| KEY.parse().expect("the key is valid"));

/// The services of clients.
pub(crate) static SERVICES: LazyLock<NamespaceName> = LazyLock::new(NamespaceName::default);

/// The records of nodes.
pub(crate) static NODES: LazyLock<NamespaceName> =
    LazyLock::new(|| NODES_NAMESPACE.parse().expect("the name is valid"));

/// The attributes of a service, or of the record of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an attribute of its own in Consul")]
pub(crate) struct Attributes {
    /// Whether it was registered in the catalog, and not with an agent.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_external: bool,
    /// Whether clients reach it at the address of its node.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) uses_node_address: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_no_port: bool,
    /// The tags, if they differ from those of the instance, which are a sorted set of short texts.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tags: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) tagged_addresses: BTreeMap<String, TaggedAddress>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) enable_tag_override: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) weights: Option<Weights>,
    /// The attributes of checks, by the name of the instance's check.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) checks: BTreeMap<String, CheckAttributes>,
    /// The reason for the maintenance, if there is one.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) maintenance: Option<String>,
    /// Whether the maintenance of its node has disabled it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_in_node_maintenance: bool,
    /// The id of an external node.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) node_id: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaggedAddress {
    #[serde(rename = "Address")]
    pub(crate) address: String,
    #[serde(rename = "Port")]
    pub(crate) port: u16,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Weights {
    #[serde(rename = "Passing")]
    pub(crate) passing: u16,
    #[serde(rename = "Warning")]
    pub(crate) warning: u16,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CheckAttributes {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) name: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) notes: String,
    /// The id, unless it follows from the name of the instance's check.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) id: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) ttl_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) deregister_after_ms: Option<u64>,
}

/// The node of a service, and its id there. The id of the record of a node is empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceId {
    pub(crate) node: String,
    pub(crate) id: String,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The service that contains the records of nodes.
pub(crate) fn records() -> ServiceKey {
    ServiceKey {
        namespace: NODES.clone(),
        service: NODES_SERVICE.parse().expect("the name is valid"),
    }
}

/// The key of the record of a node.
pub(crate) fn node_key(node: &str) -> Result<InstanceKey, Refusal> {
    let ServiceKey { namespace, service } = records();
    let id = names::encode(node, false)
        .parse()
        .map_err(|_| too_long("The name of the node"))?;
    Ok(InstanceKey { namespace, service, id })
}

fn too_long(subject: &str) -> Refusal {
    let max = limits::NAME_LEN_MAX;
    Refusal::bad_request(format!(
        "{subject} is longer than {max} bytes; special characters count three times"
    ))
}

// === impl Attributes ===

impl Attributes {
    /// The attributes of an instance that was registered over the Consul API.
    pub(crate) fn of(instance: &ResolvedInstance) -> Option<Self> {
        let text = instance.spec().metadata().get(&METADATA_KEY)?;
        serde_json::from_str(text.as_str()).ok()
    }

    pub(crate) fn is_in_maintenance(&self) -> bool {
        self.maintenance.is_some() || self.is_in_node_maintenance
    }

    /// Whether the check with this name is a TTL check.
    pub(crate) fn has_ttl(&self, check: &str) -> bool {
        self.checks.get(check).is_some_and(|check| check.ttl_ms.is_some())
    }

    /// The critical checks that remove the service if they stay so, each with that time.
    pub(crate) fn removal_times<'a>(
        &'a self,
        instance: &'a ResolvedInstance,
    ) -> impl Iterator<Item = (&'a CheckName, Duration)> {
        instance.instance.checks().filter_map(|(check, state)| {
            let after_ms = self.checks.get(check.name.as_str())?.deregister_after_ms?;
            let is_critical = match state.health {
                Health::Passing | Health::Warning => false,
                Health::Critical => true,
                // A probe that has not run yet is no failure of the service.
                Health::Unknown => !check.probe.is_active(),
            };
            is_critical.then_some((&check.name, Duration::from_millis(after_ms)))
        })
    }

    pub(crate) fn to_text(&self) -> String {
        serde_json::to_string(self).expect("the attributes have text keys")
    }
}

// === impl ServiceId ===

impl ServiceId {
    pub(crate) fn new(node: &str, id: &str) -> Self {
        Self {
            node: node.to_owned(),
            id: id.to_owned(),
        }
    }

    /// The key of the instance, if the service has this name.
    pub(crate) fn key(&self, name: &str) -> Result<InstanceKey, Refusal> {
        let id = format!("{}:{}", names::encode(&self.node, false), names::encode(&self.id, true));
        Ok(InstanceKey {
            namespace: SERVICES.clone(),
            service: names::encode(name, false)
                .parse()
                .map_err(|_| too_long("The name of the service"))?,
            id: id.parse().map_err(|_| too_long("The ID with the name of the node"))?,
        })
    }

    /// The node and the id of an instance. One that was not registered over the Consul API is on the node with its
    /// address.
    pub(crate) fn of(instance: &ResolvedInstance) -> Self {
        let id = instance.key().id.as_str();
        if instance.key().namespace == *NODES {
            return Self::new(&names::decode(id), "");
        }
        if instance.spec().metadata().get(&METADATA_KEY).is_some()
            && let Some((node, id)) = id.split_once(':')
        {
            return Self {
                node: names::decode(node),
                id: names::decode(id),
            };
        }
        Self {
            node: instance.spec().endpoints().as_slice()[0].address.to_string(),
            id: id.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_have_an_instance_id_on_each_node() {
        let id = |node: &str, id: &str| ServiceId::new(node, id).key("web").unwrap().id.to_string();
        assert_eq!(id("10.0.0.5", "web-1"), "10.0.0.5:web-1");
        assert_eq!(id("10.0.0.5", "host:web:80"), "10.0.0.5:host:web:80");
        assert_eq!(id("fd00::1", "web"), "x--fd00_3A_3A1:web");
    }

    #[test]
    fn default_attributes_take_no_space() {
        assert_eq!(Attributes::default().to_text(), "{}");
    }
}
