//! Nodes, services and checks as Consul shows them.

use std::{collections::BTreeMap, sync::Arc};

use quorate_consul_mapping::attributes::{NamedPort, TaggedAddress, Weights};
use quorate_model::{Instance, Locality, traffic::NodeHealth};
use serde_json::{Value as Json, json};

/// The type of checks that show that a service or a node gets no traffic.
pub(crate) const MAINTENANCE: &str = "maintenance";

/// The health of a check or a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    #[default]
    Passing,
    Warning,
    Critical,
    Maintenance,
}

/// Revisions of an object.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Indexes {
    pub(crate) create: u64,
    pub(crate) modify: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) datacenter: Arc<str>,
    /// May be empty for external nodes.
    pub(crate) id: String,
    pub(crate) tagged_addresses: Option<BTreeMap<String, String>>,
    pub(crate) meta: Option<BTreeMap<String, String>>,
    pub(crate) checks: Vec<Check>,
    pub(crate) health: NodeHealth,
    pub(crate) indexes: Indexes,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Service {
    pub(crate) node: Arc<Node>,
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) tags: Vec<String>,
    pub(crate) meta: BTreeMap<String, String>,
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) ports: Vec<NamedPort>,
    pub(crate) locality: Locality,
    pub(crate) tagged_addresses: BTreeMap<String, TaggedAddress>,
    pub(crate) weights: Weights,
    pub(crate) enable_tag_override: bool,
    pub(crate) checks: Vec<Check>,
    pub(crate) indexes: Indexes,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Check {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) status: Status,
    /// The `Status` of the registration, while an earlier failure withholds it.
    pub(crate) withheld: Option<Status>,
    pub(crate) notes: String,
    pub(crate) output: String,
    pub(crate) kind: &'static str,
    /// Further fields of a check in the catalog.
    pub(crate) external: BTreeMap<String, Json>,
    pub(crate) indexes: Indexes,
}

/// Removes fields whose value is `null`, because Consul leaves them out.
fn without_null(mut value: Json) -> Json {
    if let Json::Object(fields) = &mut value {
        fields.retain(|_, value| !value.is_null());
    }
    value
}

/// The value of a map, which is `null` if it is empty.
fn null_if_empty<V: serde::Serialize>(map: &BTreeMap<String, V>) -> Json {
    if map.is_empty() { Json::Null } else { json!(map) }
}

// === impl Status ===

impl Status {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Maintenance => "maintenance",
        }
    }
}

// === impl Indexes ===

impl Indexes {
    pub(crate) fn of(instance: &Instance) -> Self {
        Self {
            create: instance.create_revision().get(),
            modify: instance.modify_revision().get(),
        }
    }
}

// === impl Node ===

impl Node {
    pub(crate) fn is_in_maintenance(&self) -> bool {
        self.checks.iter().any(|check| check.kind == MAINTENANCE)
    }

    pub(crate) fn to_json(&self) -> Json {
        json!({
            "ID": self.id,
            "Node": self.name,
            "Address": self.address,
            "Datacenter": *self.datacenter,
            "TaggedAddresses": self.tagged_addresses,
            "Meta": self.meta,
            "CreateIndex": self.indexes.create,
            "ModifyIndex": self.indexes.modify,
        })
    }

    pub(crate) fn checks_json(&self) -> impl Iterator<Item = Json> {
        self.checks.iter().map(|check| check.to_json(&self.name, None))
    }
}

// === impl Service ===

impl Service {
    /// All checks that determine the health: those of the node, then its own.
    pub(crate) fn all_checks(&self) -> impl Iterator<Item = &Check> {
        self.node.checks.iter().chain(&self.checks)
    }

    pub(crate) fn is_passing(&self) -> bool {
        self.all_checks().all(|check| check.status == Status::Passing)
    }

    /// The status of the worst check.
    pub(crate) fn status(&self) -> Status {
        let statuses = self.all_checks().map(|check| {
            if check.kind == MAINTENANCE {
                Status::Maintenance
            } else {
                check.status
            }
        });
        statuses.max().unwrap_or(Status::Passing)
    }

    /// The shape in lists of healthy services.
    pub(crate) fn health_json(&self) -> Json {
        let own = self.checks_json();
        json!({
            "Node": self.node.to_json(),
            "Service": self.node_json(),
            "Checks": self.node.checks_json().chain(own).collect::<Vec<_>>(),
        })
    }

    pub(crate) fn checks_json(&self) -> impl Iterator<Item = Json> {
        self.checks
            .iter()
            .map(|check| check.to_json(&self.node.name, Some(self)))
    }

    fn ports_json(&self) -> Json {
        json!(Some(&self.ports).filter(|ports| !ports.is_empty()))
    }

    fn locality_json(&self) -> Json {
        let Locality { region, zone } = &self.locality;
        let region = region.as_ref().map_or("", |region| region.as_str());
        match zone.as_ref().map_or("", |zone| zone.as_str()) {
            "" if region.is_empty() => Json::Null,
            zone => json!({ "Region": region, "Zone": zone }),
        }
    }

    /// The shape within a node.
    pub(crate) fn node_json(&self) -> Json {
        let mut value = without_null(json!({
            "ID": self.id,
            "Service": self.name,
            "Tags": self.tags,
            "Address": self.address,
            "TaggedAddresses": null_if_empty(&self.tagged_addresses),
            "Port": self.port,
            "Ports": self.ports_json(),
            "Locality": self.locality_json(),
            "Weights": self.weights,
            "EnableTagOverride": self.enable_tag_override,
            "Proxy": proxy(),
            "Connect": {},
            "CreateIndex": self.indexes.create,
            "ModifyIndex": self.indexes.modify,
        }));
        value["Meta"] = null_if_empty(&self.meta);
        value
    }

    /// The shape in lists of the catalog.
    pub(crate) fn catalog_json(&self) -> Json {
        let Node {
            id,
            name,
            address,
            tagged_addresses,
            meta,
            ..
        } = &*self.node;
        let mut value = without_null(json!({
            "ID": id,
            "Node": name,
            "Address": address,
            "Datacenter": *self.node.datacenter,
            "ServiceKind": "",
            "ServiceID": self.id,
            "ServiceName": self.name,
            "ServiceTags": self.tags,
            "ServiceAddress": self.address,
            "ServiceTaggedAddresses": null_if_empty(&self.tagged_addresses),
            "ServiceWeights": self.weights,
            "ServiceMeta": self.meta,
            "ServicePort": self.port,
            "ServiceLocality": self.locality_json(),
            "ServiceEnableTagOverride": self.enable_tag_override,
            "ServiceProxy": proxy(),
            "ServiceConnect": {},
            "CreateIndex": self.indexes.create,
            "ModifyIndex": self.indexes.modify,
        }));
        (value["TaggedAddresses"], value["NodeMeta"]) = (json!(tagged_addresses), json!(meta));
        value
    }

    /// The shape in lists of an agent.
    pub(crate) fn agent_json(&self) -> Json {
        without_null(json!({
            "ID": self.id,
            "Service": self.name,
            "Tags": self.tags,
            "Meta": self.meta,
            "Port": self.port,
            "Ports": self.ports_json(),
            "Locality": self.locality_json(),
            "Address": self.address,
            "TaggedAddresses": null_if_empty(&self.tagged_addresses),
            "Weights": self.weights,
            "EnableTagOverride": self.enable_tag_override,
        }))
    }
}

fn proxy() -> Json {
    json!({ "MeshGateway": {}, "Expose": {} })
}

// === impl Check ===

impl Check {
    pub(crate) fn to_json(&self, node: &str, service: Option<&Service>) -> Json {
        let (service_id, service_name, tags) = match service {
            Some(service) => (&*service.id, &*service.name, &*service.tags),
            None => ("", "", [].as_slice()),
        };
        let mut json = json!({
            "Node": node,
            "CheckID": self.id,
            "Name": self.name,
            "Status": self.status.as_str(),
            "Notes": self.notes,
            "Output": self.output,
            "ServiceID": service_id,
            "ServiceName": service_name,
            "ServiceTags": tags,
            "Type": self.kind,
            "Definition": {},
            "CreateIndex": self.indexes.create,
            "ModifyIndex": self.indexes.modify,
        });
        for (name, value) in &self.external {
            json[name] = value.clone();
        }
        json
    }
}
