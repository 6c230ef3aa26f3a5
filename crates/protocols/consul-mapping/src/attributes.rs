//! The attributes of a Consul service that an instance has no fields for.
//!
//! They are stored in the instance's metadata, as JSON under one key. So they are replicated and restored with it, and
//! every version can store them.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

pub use quorate_model::traffic::{CHECK_PROTOCOL, NO_PORT, WEIGHT_UNIT};
use quorate_model::{
    Address, CheckName, Health, InstanceKey, MetadataKey, NamespaceName, ResolvedInstance, ServiceKey, limits,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use crate::{discovery, names, tags::OrderedTag};

/// The metadata key of the attributes. Consul allows no dots in keys, so that it never collides with one of a client.
pub const KEY: &str = quorate_model::traffic::CONSUL_KEY;

/// The namespace of the records of nodes. Those of services are in the default namespace.
const NODES_NAMESPACE: &str = "consul";

/// The service that contains the record of each node.
const NODES_SERVICE: &str = "nodes";

/// The beginning of the hash of an id. No encoded id begins so.
const HASHED: &str = "x--long-";

/// The longest id, in bytes. Those of Nomad contain an allocation, a task, a service and a port.
const ID_LEN_MAX: usize = 512;

static METADATA_KEY: LazyLock<MetadataKey> = LazyLock::new(|| KEY.parse().expect("the key is valid"));

/// The services of clients.
pub static SERVICES: LazyLock<NamespaceName> = LazyLock::new(NamespaceName::default);

/// The records of nodes.
pub static NODES: LazyLock<NamespaceName> = LazyLock::new(|| NODES_NAMESPACE.parse().expect("the name is valid"));

/// The attributes of a service, or of the record of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an attribute of its own in Consul")]
pub struct Attributes {
    /// Whether it was registered in the catalog, and not with an agent.
    #[serde(skip_serializing_if = "is_default")]
    pub is_external: bool,
    /// Whether clients reach it at the address of its node.
    #[serde(skip_serializing_if = "is_default")]
    pub uses_node_address: bool,
    /// Whether the client has registered no port.
    #[serde(skip_serializing_if = "is_default")]
    pub has_no_port: bool,
    /// The tags, if they differ from those of the instance, which are a sorted set of short texts.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Option<Vec<String>>,
    /// From feature level 4 on, the order of tags that are too long to be repeated in `tags`.
    #[serde(skip_serializing_if = "is_default")]
    pub tag_order: Vec<OrderedTag>,
    /// Further addresses, by their tags.
    #[serde(skip_serializing_if = "is_default")]
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    /// The named ports, of which the default is the port of the service.
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Vec<NamedPort>,
    /// `EnableTagOverride`, which is only returned.
    #[serde(skip_serializing_if = "is_default")]
    pub enable_tag_override: bool,
    /// The weights, if the client has set some.
    #[serde(skip_serializing_if = "is_default")]
    pub weights: Option<Weights>,
    /// The attributes of checks, by the name of the instance's check.
    #[serde(skip_serializing_if = "is_default")]
    pub checks: BTreeMap<String, CheckAttributes>,
    /// The reason for the maintenance, if there is one.
    #[serde(skip_serializing_if = "is_default")]
    pub maintenance: Option<String>,
    /// Whether the maintenance of its node has disabled it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_in_node_maintenance: bool,
    /// The id of an external node.
    #[serde(skip_serializing_if = "is_default")]
    pub node_id: String,
    /// The metadata of the node of a copy from Consul.
    #[serde(skip_serializing_if = "is_default")]
    pub node_meta: BTreeMap<String, String>,
    /// The address as the client has written it, if the endpoint shows it differently.
    #[serde(skip_serializing_if = "is_default")]
    pub address: Option<String>,
    /// The id, if the id of the instance contains only its hash.
    #[serde(skip_serializing_if = "is_default")]
    pub long_id: Option<String>,
    /// Whether another node has had a service with this id.
    #[serde(skip_serializing_if = "is_default")]
    pub has_shared_id: bool,
    /// Further addresses from which its program has registered it, the last one first.
    #[serde(skip_serializing_if = "is_default")]
    pub sources: Vec<String>,
}

/// A further address of a service or a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedAddress {
    /// An IP address or a host name.
    #[serde(rename = "Address")]
    pub address: String,
    /// The port; 0 for nodes.
    #[serde(rename = "Port")]
    pub port: u16,
}

/// One of several ports of a service. In other APIs, it is an endpoint with its name as the protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct NamedPort {
    /// The name, such as `grpc`.
    pub name: String,
    /// The number.
    pub port: u16,
    /// Whether clients use it unless they name another.
    pub default: bool,
}

/// The weights of a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// While all checks pass.
    #[serde(rename = "Passing")]
    pub passing: u16,
    /// While a check warns.
    #[serde(rename = "Warning")]
    pub warning: u16,
}

/// The attributes of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CheckAttributes {
    /// The name for people, if the client has set one.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The notes of the client.
    #[serde(skip_serializing_if = "is_default")]
    pub notes: String,
    /// The id, unless it follows from the name of the instance's check.
    #[serde(skip_serializing_if = "is_default")]
    pub id: Option<String>,
    /// The TTL, if it is a TTL check.
    #[serde(skip_serializing_if = "is_default")]
    pub ttl_ms: Option<u64>,
    /// The time after which the service is removed if the check stays critical.
    #[serde(skip_serializing_if = "is_default")]
    pub deregister_after_ms: Option<u64>,
    /// The fields of a check in the catalog that tell another program how to run it.
    #[serde(skip_serializing_if = "is_default")]
    pub external: BTreeMap<String, serde_json::Value>,
    /// Whether another node has had a check with this id.
    #[serde(skip_serializing_if = "is_default")]
    pub has_shared_id: bool,
}

/// The node of a service, and its id there. The id of the record of a node is empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceId {
    /// The name of the node.
    pub node: String,
    /// The id on this node.
    pub id: String,
}

/// A name does not fit into the key of an instance. Contains the subject of the message, and its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0} is longer than {1} bytes; special characters count three times")]
pub struct TooLong(&'static str, usize);

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The service that contains the records of nodes.
#[expect(clippy::missing_panics_doc, reason = "the name is a valid constant")]
pub fn records() -> ServiceKey {
    ServiceKey {
        namespace: NODES.clone(),
        service: NODES_SERVICE.parse().expect("the name is valid"),
    }
}

/// The key of the record of a node.
pub fn node_key(node: &str) -> Result<InstanceKey, TooLong> {
    let ServiceKey { namespace, service } = records();
    let id = names::encode(node, false)
        .parse()
        .map_err(|_| TooLong("The name of the node", limits::NAME_LEN_MAX))?;
    Ok(InstanceKey { namespace, service, id })
}

// === impl Attributes ===

impl Attributes {
    /// The attributes of an instance that was registered over the Consul API, or those that still apply to its copy.
    pub fn of(instance: &ResolvedInstance) -> Option<Self> {
        let text = instance.spec().metadata().get(&METADATA_KEY)?;
        let mut attributes: Self = serde_json::from_str(text.as_str()).ok()?;
        if instance.origin().is_some() {
            // The record of its node is not copied, and a local node with that name may be another host.
            attributes.uses_node_address = false;
        }
        Some(attributes)
    }

    /// The address of the instance as its client has written it, unless another API has changed it since.
    pub fn address_of(&self, instance: &ResolvedInstance) -> String {
        let address = discovery::address_and_port(&instance.instance).0;
        let written = self
            .address
            .clone()
            .filter(|text| Address::from_input(text).is_ok_and(|parsed| parsed == *address));
        written.unwrap_or_else(|| address.to_string())
    }

    /// Whether its own maintenance or that of its node has disabled it.
    pub fn is_in_maintenance(&self) -> bool {
        self.maintenance.is_some() || self.is_in_node_maintenance
    }

    /// Whether the check with this name is a TTL check.
    pub fn has_ttl(&self, check: &str) -> bool {
        self.checks.get(check).is_some_and(|check| check.ttl_ms.is_some())
    }

    /// The critical checks that remove the service if they stay so, each with that time.
    pub fn removal_times<'a>(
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

    /// The value in the metadata.
    #[expect(clippy::missing_panics_doc, reason = "all maps have text keys")]
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("the attributes have text keys")
    }
}

// === impl ServiceId ===

impl ServiceId {
    /// The service with this id on a node.
    pub fn new(node: &str, id: &str) -> Self {
        Self {
            node: node.to_owned(),
            id: id.to_owned(),
        }
    }

    /// Whether the id with the node is too long for the id of an instance, which then contains its hash.
    pub fn is_long(&self) -> bool {
        !self.id.is_empty()
            && names::encode(&self.node, false).len() + 1 + names::encode(&self.id, true).len() > limits::NAME_LEN_MAX
    }

    /// The key of the instance, if the service has this name.
    pub fn key(&self, name: &str) -> Result<InstanceKey, TooLong> {
        let mut id = names::encode(&self.id, true);
        if id.len() > ID_LEN_MAX {
            return Err(TooLong("The ID", ID_LEN_MAX));
        }
        if self.is_long() {
            id = format!("{HASHED}{:032x}", xxh3_128(self.id.as_bytes()));
        }
        let id = format!("{}:{id}", names::encode(&self.node, false));
        Ok(InstanceKey {
            namespace: SERVICES.clone(),
            service: names::encode(name, false)
                .parse()
                .map_err(|_| TooLong("The name of the service", limits::NAME_LEN_MAX))?,
            id: id
                .parse()
                .map_err(|_| TooLong("The ID with the name of the node", limits::NAME_LEN_MAX))?,
        })
    }

    /// The node and the id of an instance. One that was not registered over the Consul API is on the node with its
    /// address. A copy has those of its source.
    pub fn of(instance: &ResolvedInstance) -> Self {
        let source = (instance.origin()).and_then(|origin| origin.name.source_id(&instance.key().id));
        let id = source.as_ref().unwrap_or(&instance.key().id).as_str();
        if instance.key().namespace == *NODES {
            return Self::new(&names::decode(id), "");
        }
        if instance.spec().metadata().get(&METADATA_KEY).is_some()
            && let Some((node, id)) = id.split_once(':')
        {
            let long_id = id
                .starts_with(HASHED)
                .then(|| Attributes::of(instance)?.long_id)
                .flatten();
            return Self {
                node: names::decode(node),
                id: long_id.unwrap_or_else(|| names::decode(id)),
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
