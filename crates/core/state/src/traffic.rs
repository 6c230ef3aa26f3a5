//! Derives the [`Traffic`] of an instance from its registration and its node, and the [`Scale`] of a service.
//!
//! Nothing here is stored or hashed. After each entry, all of it is a function of the stored objects.

mod stated;

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    FeatureLevel, Instance, InstanceId, InstanceKey, ServiceKey,
    traffic::{Impairment, NodeHealth, Scale, Traffic},
};

pub(crate) use self::stated::{NODES, node};
use crate::catalog::Catalog;

/// The nodes and services that affect the traffic of their instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TrafficIndex {
    /// The nodes that warn or fail, by the ids of their records.
    pub(crate) impaired: OrdMap<InstanceId, NodeHealth>,
    /// The number of instances of a service that need a coarse scale.
    pub(crate) oversized: OrdMap<(ServiceKey, Scale), usize>,
    pub(crate) scales: Scales,
    placements: Placements,
    /// The ids of the records of nodes, by their lower case.
    spellings: OrdMap<String, OrdSet<InstanceId>>,
    /// The impaired spellings of a name that no other spelling covers: a few, although a name can have thousands.
    deciding: OrdMap<String, Vec<(InstanceId, NodeHealth)>>,
}

/// The services that have a coarse scale.
pub(crate) type Scales = OrdMap<ServiceKey, Scale>;

/// The instances by their nodes. Built for the first record of a node, so that clusters without nodes do not pay for it.
#[derive(Debug, Clone, Default, Eq)]
struct Placements(Option<OrdSet<(InstanceId, Option<InstanceKey>)>>);

/// The scale that the current weight of an instance needs.
pub(crate) fn needed_scale(instance: &Instance) -> Scale {
    let weights = instance
        .traffic()
        .weights
        .filter(|_| instance.traffic().scale != Scale::Registered);
    weights.map_or(Scale::Fine, |weights| Scale::fitting(weights.at(instance.health())))
}

// === impl TrafficIndex ===

impl TrafficIndex {
    pub(crate) fn derive(&self, instance: &Instance, level: FeatureLevel) -> Traffic {
        let stated = stated::traffic(instance, level);
        if !self.impaired.is_empty()
            && let Some(node) = node(instance)
        {
            return self.complete_on(&node, instance, stated);
        }
        stated
    }

    /// Replaces the effect of the node that an instance is on.
    pub(crate) fn complete_on(&self, node: &InstanceId, instance: &Instance, mut traffic: Traffic) -> Traffic {
        if matches!(
            traffic.impairment,
            None | Some(Impairment::NodeWarns | Impairment::NodeFails)
        ) {
            let record = self.worst_spelling(node, instance);
            traffic.impairment = record.and_then(|id| self.impaired.get(id)?.effect_on(instance));
        }
        traffic
    }

    /// The ids of the records with a name in any letter case.
    pub(crate) fn spellings<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a InstanceId> + use<'a> {
        self.spellings.get(&node.to_ascii_lowercase()).into_iter().flatten()
    }

    /// The record that decides about an instance on a node. A host name has lost its letter case, so all spellings count.
    pub(crate) fn worst_spelling<'a>(&'a self, node: &'a InstanceId, instance: &Instance) -> Option<&'a InstanceId> {
        if stated::is_of_consul(instance) || node.as_str().bytes().any(|byte| byte.is_ascii_uppercase()) {
            return Some(node);
        }
        let deciding = self.deciding.get(node.as_str()).into_iter().flatten();
        let effects = deciding.filter_map(|(id, health)| Some((id, health.effect_on(instance)?)));
        let worst = effects.max_by_key(|(_, effect)| *effect == Impairment::NodeFails);
        (worst.map(|(id, _)| id)).or_else(|| self.spellings.get(node.as_str())?.get_max())
    }

    /// Follows changes of the health of the spellings of a name in lower case.
    pub(crate) fn settle_spellings(&mut self, host: &InstanceId) {
        let mut deciding: Vec<(InstanceId, NodeHealth)> = Vec::new();
        for id in self.spellings(host.as_str()) {
            let Some(&health) = self.impaired.get(id) else { continue };
            deciding.retain(|(_, earlier)| !health.covers(*earlier));
            if !deciding.iter().any(|(_, earlier)| earlier.covers(health)) {
                deciding.push((id.clone(), health));
            }
        }
        if deciding.is_empty() {
            self.deciding.remove(host.as_str());
        } else {
            self.deciding.insert(host.as_str().to_owned(), deciding);
        }
    }

    pub(crate) fn scale_of(&self, service: &ServiceKey) -> Scale {
        self.scales.get(service).copied().unwrap_or_default()
    }

    /// The coarsest scale that an instance of a service needs, with the number of these instances.
    pub(crate) fn coarsest(&self, key: &ServiceKey) -> Option<(Scale, usize)> {
        let following = self.oversized.range((key.clone(), Scale::Fine)..);
        let ((_, scale), count) = following.take_while(|((service, _), _)| service == key).last()?;
        Some((*scale, *count))
    }

    /// Follows the change of an instance.
    pub(crate) fn update(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        if let Some(key) = before.xor(after).map(Instance::key)
            && key.namespace == NODES.namespace
            && key.service == NODES.service
        {
            let name = key.id.as_str().to_ascii_lowercase();
            let ids = self.spellings.remove(&name).unwrap_or_default();
            let ids = if after.is_some() {
                ids.update(key.id.clone())
            } else {
                ids.without(&key.id)
            };
            if !ids.is_empty() {
                self.spellings.insert(name, ids);
            }
        }
        self.count_oversized(before, after);
        if let Some(placements) = &mut self.placements.0 {
            let [old, new] = [before, after].map(|instance| placement(instance?));
            if old != new {
                drop(old.and_then(|old| placements.remove(&old)));
                placements.extend(new);
            }
        }
    }

    /// The part of [`Self::update`] that depends on the health of the instance.
    pub(crate) fn count_oversized(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        if before.map(needed_scale) == after.map(needed_scale) {
            return;
        }
        let oversized = |instance: &Instance| {
            let scale = needed_scale(instance);
            (scale != Scale::Fine).then(|| (instance.key().service_key(), scale))
        };
        if let Some(entry) = after.and_then(oversized) {
            *self.oversized.entry(entry).or_default() += 1;
        }
        if let Some(entry) = before.and_then(oversized)
            && let Some(count @ 2..) = self.oversized.remove(&entry)
        {
            self.oversized.insert(entry, count - 1);
        }
    }

    /// The instances on a node. Empty until [`Self::build_index`] is called.
    pub(crate) fn instances_on<'a>(&'a self, node: &InstanceId) -> impl Iterator<Item = &'a InstanceKey> + use<'a> {
        let first = (node.clone(), None);
        let following = self
            .placements
            .0
            .as_ref()
            .map(|placements| placements.range(first.clone()..));
        (following.into_iter().flatten())
            .take_while(move |(id, _)| *id == first.0)
            .filter_map(|(_, key)| key.as_ref())
    }

    pub(crate) fn has_index(&self) -> bool {
        self.placements.0.is_some()
    }

    /// Indexes the instances by their nodes, unless that was done before.
    pub(crate) fn build_index(&mut self, catalog: &Catalog) {
        self.placements.0.get_or_insert_with(|| {
            let instances = catalog
                .services_in(&stated::ON_NODES, None)
                .flat_map(|it| it.instances());
            instances.filter_map(|instance| placement(instance)).collect()
        });
    }
}

/// The name of a node as a host name, which has no letter case.
pub(crate) fn host_of(node: &InstanceId) -> InstanceId {
    let host = node.as_str().to_ascii_lowercase().parse();
    host.unwrap_or_else(|_| node.clone())
}

/// An entry of [`Placements`]. Its key is optional, so that a range can begin below all keys.
fn placement(instance: &Instance) -> Option<(InstanceId, Option<InstanceKey>)> {
    Some((node(instance)?, Some(instance.key().clone())))
}

// === impl Placements ===

/// Equal states may differ in whether they have built the index.
impl PartialEq for Placements {
    fn eq(&self, other: &Self) -> bool {
        self.0
            .as_ref()
            .zip(other.0.as_ref())
            .is_none_or(|(one, other)| one == other)
    }
}
