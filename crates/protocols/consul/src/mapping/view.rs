//! Translates the catalog of the registry to that of Consul.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use quorate_consul_mapping::{
    attributes::{self, Attributes, KEY, SERVICES, ServiceId, TaggedAddress},
    copies::{self, ORIGIN_KEY},
    discovery, names,
};
use quorate_model::{
    Availability, Instance, InstanceKey, ResolvedInstance, ServiceKey, WatchScope,
    traffic::{HEALTH_KEY, Impairment, NodeHealth, WEIGHTS_KEY},
};
use quorate_registry::ReadableCatalog;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    checks::{self, AGENT_HEALTH},
    entities::{Check, Indexes, MAINTENANCE, Node, Service, Status},
    weights::WeightUnit,
};

/// The catalog at one revision, and the part of it that a request sees.
#[derive(Debug, Clone)]
pub(crate) struct View(pub(crate) ReadableCatalog, pub(crate) Scope);

/// A datacenter with its name.
#[derive(Debug, Clone)]
pub(crate) enum Scope {
    /// Local instances, and the copies that are [listed](is_listed).
    Own(Arc<str>),
    /// All copies of an origin.
    Origin(Arc<str>),
}

/// Whether the own datacenter shows an instance. Clients of the catalog ignore health, so a standby copy appears only
/// while it gets traffic: an override that disables an idle one must not reveal it.
pub(crate) fn is_listed(instance: &ResolvedInstance) -> bool {
    let is_fallback = instance.instance.is_standby() || instance.instance.traffic().is_demoted;
    !is_fallback || instance.availability() == Availability::Enabled
}

/// The key of the service with this name, if a service can have it.
pub(crate) fn service_key(name: &str) -> Option<ServiceKey> {
    let namespace = SERVICES.clone();
    let service = names::encode(name, false).parse().ok()?;
    Some(ServiceKey { namespace, service })
}

// === impl View ===

impl View {
    pub(crate) fn datacenter(&self) -> &Arc<str> {
        let (Scope::Own(name) | Scope::Origin(name)) = &self.1;
        name
    }

    /// An instance as the scope shows it, if it does.
    fn shown(&self, instance: ResolvedInstance) -> Option<ResolvedInstance> {
        match &self.1 {
            Scope::Own(_) => Some(instance).filter(is_listed),
            Scope::Origin(origin) => copies::of_origin(instance, origin),
        }
    }

    /// An instance, if the client may read it.
    pub(crate) fn instance(&self, key: &InstanceKey) -> Option<ResolvedInstance> {
        self.shown(self.0.instance(key)?)
    }

    /// The instances of a service.
    pub(crate) fn instances_of(&self, key: &ServiceKey) -> impl Iterator<Item = ResolvedInstance> {
        (self.0.instances(key).into_iter()).filter_map(|instance| self.shown(instance))
    }

    /// The instances with these keys that the client may read.
    pub(crate) fn instances<'a>(
        &self,
        keys: impl Iterator<Item = &'a InstanceKey>,
    ) -> impl Iterator<Item = ResolvedInstance> {
        keys.filter_map(|key| self.instance(key))
    }

    /// Those that the client may change.
    pub(crate) fn changeable(&self, keys: &[InstanceKey]) -> impl Iterator<Item = ResolvedInstance> {
        self.instances(keys.iter().filter(|key| self.may_change(key)))
    }

    pub(crate) fn may_change(&self, key: &InstanceKey) -> bool {
        self.0.may_register(&key.service_key())
    }

    /// Whether the client may read the service with this name, or one that has it in another letter case.
    pub(crate) fn may_read_service(&self, name: &str) -> bool {
        let Some(key) = service_key(name) else {
            return false;
        };
        self.0.readable().contains(&key) || self.0.services_in_any_case(&SERVICES, &key.service).next().is_some()
    }

    /// The instances of the services with this name in any letter case.
    pub(crate) fn service(&self, name: &str) -> Vec<ResolvedInstance> {
        let Ok(name) = names::encode(name, false).parse() else {
            return Vec::new();
        };
        self.0
            .services_in_any_case(&SERVICES, &name)
            .flat_map(|key| self.instances_of(key))
            .collect()
    }

    /// A node. Each address has an agent, unless clients have registered it as an external node.
    pub(crate) fn node(&self, name: &str) -> Node {
        node(name, self.record(name).as_ref(), self.datacenter())
    }

    /// A node as the client sees it because of these instances on it.
    ///
    /// The readers of a service see its nodes. But a client can put an instance that it may change on any node: for such
    /// an instance, it gets only the address and the states of the checks, unless it may read all services anyway.
    pub(crate) fn visible_node<'a>(&self, name: &str, instances: impl IntoIterator<Item = &'a InstanceKey>) -> Node {
        let mut node = self.node(name);
        let only_reads = |key| !self.may_change(key) && self.0.readable().contains(&InstanceKey::service_key(key));
        let reads_all = || self.0.readable().covers(&WatchScope::Namespace(SERVICES.clone()));
        if self.record(name).is_none()
            || reads_all()
            || self.has_readable_record(name)
            || instances.into_iter().any(only_reads)
        {
            return node;
        }
        for check in &mut node.checks {
            check.notes.clear();
            check.output.clear();
        }
        Node {
            tagged_addresses: None,
            meta: Some(BTreeMap::new()),
            ..node
        }
    }

    /// The record of a node, whether or not the client may read it.
    pub(crate) fn record(&self, node: &str) -> Option<ResolvedInstance> {
        let record = self.0.referenced_instance(&attributes::node_key(node).ok()?);
        record.filter(|record| self.shows_record(record))
    }

    /// Only local nodes have records, also if a mirror copies their namespace.
    fn shows_record(&self, record: &ResolvedInstance) -> bool {
        matches!(self.1, Scope::Own(_)) && record.origin().is_none()
    }

    /// Whether the client sees a node even without services.
    pub(crate) fn has_readable_record(&self, node: &str) -> bool {
        attributes::node_key(node).is_ok_and(|key| self.0.instance(&key).is_some_and(|it| self.shows_record(&it)))
    }

    /// The names of all such nodes.
    pub(crate) fn recorded_nodes(&self) -> impl Iterator<Item = String> {
        let records = self.0.instances(&attributes::records()).into_iter();
        let records = records.filter(|record| self.shows_record(record));
        records.map(|record| names::decode(record.key().id.as_str()))
    }
}

fn node(name: &str, record: Option<&ResolvedInstance>, datacenter: &Arc<str>) -> Node {
    let stored = record.and_then(Attributes::of);
    let mut checks = record.map_or_else(Vec::new, |record| checks::of(record, stored.as_ref(), "", ""));
    let attributes = stored.unwrap_or_default();
    let address = record
        .filter(|_| attributes.is_external)
        .map_or_else(|| name.to_owned(), |record| attributes.address_of(record));
    let indexes = record.map_or(Indexes { create: 1, modify: 1 }, |record| Indexes::of(&record.instance));
    if !attributes.is_external {
        checks.push(Check {
            id: AGENT_HEALTH.to_owned(),
            name: "Serf Health Status".to_owned(),
            status: Status::Passing,
            output: "Agent alive and reachable".to_owned(),
            indexes,
            ..Check::default()
        });
    }
    checks.sort_by(|one, other| one.id.cmp(&other.id));
    let non_empty = |map: BTreeMap<String, String>| Some(map).filter(|map| !map.is_empty());
    let meta = record.map_or_default(|record| meta(&record.instance));
    let tagged_addresses = attributes.tagged_addresses.into_iter();
    let tagged_addresses = tagged_addresses.map(|(tag, tagged)| (tag, tagged.address)).collect();
    let (tagged_addresses, meta) = if attributes.is_external {
        (non_empty(tagged_addresses), non_empty(meta))
    } else {
        let tags = ["lan", "wan"].into_iter().flat_map(|tag| {
            let with_family = family(&address).map(|family| format!("{tag}_{family}"));
            [Some(tag.to_owned()), with_family]
        });
        let addresses = tags.flatten().map(|tag| (tag, address.clone())).collect();
        let (key, value) = discovery::AGENT_META;
        (
            Some(addresses),
            Some(BTreeMap::from([(key.to_owned(), value.to_owned())])),
        )
    };
    Node {
        id: if attributes.is_external {
            attributes.node_id
        } else {
            node_id(&address)
        },
        name: name.to_owned(),
        datacenter: Arc::clone(datacenter),
        address,
        tagged_addresses,
        meta,
        checks,
        health: record.map_or_default(|it| NodeHealth::of(&it.instance, &it.standing)),
        indexes,
    }
}

/// The node of a copy, with its name and metadata. Unless the name is an address, it has the address of the copy.
pub(crate) fn node_of_copy(copy: &ResolvedInstance, datacenter: &Arc<str>) -> Node {
    let name = ServiceId::of(copy).node;
    let address = match family(&name) {
        Some(_) => name.clone(),
        None => copy.spec().endpoints().as_slice()[0].address.to_string(),
    };
    let mut node = node(&address, None, datacenter);
    let copied = Attributes::of(copy).unwrap_or_default().node_meta;
    node.meta.get_or_insert_default().extend(copied);
    node.id = node_id(&name);
    node.name = name;
    node
}

/// A UUID that identifies an address.
pub(crate) fn node_id(address: &str) -> String {
    let digits = format!("{:032x}", xxh3_128(address.as_bytes()));
    [
        &digits[..8],
        &digits[8..12],
        &digits[12..16],
        &digits[16..20],
        &digits[20..],
    ]
    .join("-")
}

/// An instance as a service on its node, with its registered weights. A copy does not depend on the local node with
/// that name, which may be another host.
pub(crate) fn registration(instance: &ResolvedInstance, node: &Arc<Node>) -> Service {
    let origin = instance.origin();
    let node = match origin {
        Some(_) => node_of_copy(instance, &node.datacenter).into(),
        None if node.health.is_outlived_by(&instance.instance) => Arc::new(Node {
            checks: node
                .checks
                .iter()
                .filter(|check| check.kind != "ttl")
                .cloned()
                .collect(),
            ..Node::clone(node)
        }),
        None => Arc::clone(node),
    };
    let stored = Attributes::of(instance);
    let ServiceId { id, .. } = ServiceId::of(instance);
    let name = names::decode(instance.key().service.as_str());
    // The lease of a copy appears as its check, because some clients ignore a service without one.
    let mut checks = checks::of(instance, stored.as_ref().filter(|_| origin.is_none()), &id, &name);
    checks.extend(hidden_cause(instance, &node).map(|cause| checks::of_cause(instance, cause, &id, &name)));
    let attributes = stored.unwrap_or_default();
    if node.is_in_maintenance() && attributes.is_in_node_maintenance && attributes.maintenance.is_none() {
        checks.retain(|check| check.kind != MAINTENANCE);
    }
    let address = if attributes.uses_node_address {
        String::new()
    } else {
        attributes.address_of(instance)
    };
    let (_, port) = discovery::address_and_port(&instance.instance);
    let mut tagged_addresses = attributes.tagged_addresses.clone();
    if let Some(family) = family(&address).filter(|_| !attributes.is_external) {
        for tag in ["lan", "wan"] {
            let tagged = || TaggedAddress {
                address: address.clone(),
                port,
            };
            tagged_addresses.entry(format!("{tag}_{family}")).or_insert_with(tagged);
        }
    }
    let mut weights = WeightUnit::default().convert(instance.instance.exact_weights());
    if instance.instance.traffic().weights.is_none() {
        weights.warning = attributes.weights.map_or(1, |registered| registered.warning);
    }
    let mut meta = meta(&instance.instance);
    meta.extend(origin.map(|origin| (ORIGIN_KEY.to_owned(), origin.name.to_string())));
    Service {
        node,
        tags: tags(instance),
        meta,
        address,
        port,
        ports: attributes.ports,
        locality: instance.spec().locality().clone(),
        tagged_addresses,
        weights,
        enable_tag_override: attributes.enable_tag_override,
        checks,
        indexes: Indexes::of(&instance.instance),
        id,
        name,
    }
}

/// The effect of a node whose record spells the host name of the instance in another letter case.
fn hidden_cause(instance: &ResolvedInstance, node: &Node) -> Option<Impairment> {
    instance.instance.traffic().impairment.filter(|cause| {
        matches!(cause, Impairment::NodeWarns | Impairment::NodeFails)
            && node.health.effect_on(&instance.instance) != Some(*cause)
    })
}

/// The family of an IP address, as in the tags of addresses.
fn family(address: &str) -> Option<&'static str> {
    let ip: IpAddr = address.parse().ok()?;
    Some(if ip.is_ipv4() { "ipv4" } else { "ipv6" })
}

fn meta(instance: &Instance) -> BTreeMap<String, String> {
    let entries = instance.spec().metadata().iter();
    let entries = entries.filter(|(key, _)| ![KEY, WEIGHTS_KEY, HEALTH_KEY].contains(&key.as_str()));
    entries
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}

/// The tags of a service, as its client has registered them.
pub(crate) fn tags(instance: &ResolvedInstance) -> Vec<String> {
    quorate_consul_mapping::tags::registered(instance.spec(), Attributes::of(instance).as_ref())
}
