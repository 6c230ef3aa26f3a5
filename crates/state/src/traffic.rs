//! Derives the [`Traffic`] of an instance: from its registration, its node, and the weights in its service.
//!
//! Nothing here is stored or hashed. After each entry, all of it is a function of the stored objects.

mod stated;

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    FeatureLevel, Instance, InstanceId, InstanceKey, ServiceKey,
    traffic::{Impairment, Scale, Traffic},
};

pub(crate) use self::stated::NODES;
use crate::catalog::Catalog;

/// The nodes and services that affect the traffic of their instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TrafficIndex {
    /// The nodes that warn or fail, by the ids of their records.
    pub(crate) impaired: OrdMap<InstanceId, Impairment>,
    /// The number of [oversized](is_oversized) instances of each service that has any.
    pub(crate) oversized: OrdMap<ServiceKey, usize>,
    /// The services in which an oversized weight is in effect.
    pub(crate) coarse: OrdSet<ServiceKey>,
    placements: Placements,
}

/// The instances by their nodes. Built for the first impaired node, so that clusters without nodes do not pay for it.
#[derive(Debug, Clone, Default, Eq)]
struct Placements(Option<OrdSet<(InstanceId, Option<InstanceKey>)>>);

/// Whether the current weight of an instance exceeds the limit of effective weights.
pub(crate) fn is_oversized(instance: &Instance) -> bool {
    let Traffic { weights, scale, .. } = instance.traffic();
    *scale != Scale::Registered && weights.is_some_and(|weights| weights.at(instance.health()) > u16::MAX.into())
}

// === impl TrafficIndex ===

impl TrafficIndex {
    pub(crate) fn derive(&self, instance: &Instance, level: FeatureLevel) -> Traffic {
        let mut traffic = stated::traffic(instance, level);
        if traffic.impairment.is_none() && !self.impaired.is_empty() {
            traffic.impairment = stated::node(instance).and_then(|node| self.impaired.get(&node).copied());
        }
        if !self.coarse.is_empty() && self.coarse.contains(&instance.key().service_key()) {
            traffic.scale = Scale::Coarse;
        }
        traffic
    }

    /// Follows the change of an instance.
    pub(crate) fn update(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        if let Some(after) = after.filter(|after| is_oversized(after)) {
            *self.oversized.entry(after.key().service_key()).or_default() += 1;
        }
        if let Some(service) = before.filter(|it| is_oversized(it)).map(|it| it.key().service_key())
            && let Some(count @ 2..) = self.oversized.remove(&service)
        {
            self.oversized.insert(service, count - 1);
        }
        if let Some(placements) = &mut self.placements.0 {
            let [old, new] = [before, after].map(|instance| placement(instance?));
            if old != new {
                drop(old.and_then(|old| placements.remove(&old)));
                placements.extend(new);
            }
        }
    }

    /// The instances on a node.
    pub(crate) fn instances_on(&mut self, node: &InstanceId, catalog: &Catalog) -> Vec<InstanceKey> {
        let placements = self.placements.0.get_or_insert_with(|| {
            let instances = catalog
                .services_in(&stated::ON_NODES, None)
                .flat_map(|it| it.instances());
            instances.filter_map(|instance| placement(instance)).collect()
        });
        let found = placements
            .range((node.clone(), None)..)
            .take_while(|(id, _)| id == node);
        found.filter_map(|(_, key)| key.clone()).collect()
    }
}

/// An entry of [`Placements`]. Its key is optional, so that a range can begin below all keys.
fn placement(instance: &Instance) -> Option<(InstanceId, Option<InstanceKey>)> {
    Some((stated::node(instance)?, Some(instance.key().clone())))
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
