//! Estimates the instances that change together with one instance, for the reports of probes.
//!
//! No result of an entry depends on these estimates, so they can change without a feature level.

use std::collections::BTreeSet;

use quorate_model::{Health, InstanceKey, traffic::Scale};

use super::State;
use crate::traffic::{NODES, host_of};

impl State {
    /// Whether an instance is the record of a node.
    pub fn is_node_record(key: &InstanceKey) -> bool {
        key.namespace == NODES.namespace && key.service == NODES.service
    }

    /// The instances that depend on an instance, which are none unless it is the record of a node.
    pub fn instances_on_node(&self, record: &InstanceKey) -> impl Iterator<Item = InstanceKey> {
        let nodes = Self::is_node_record(record).then(|| BTreeSet::from([record.id.clone(), host_of(&record.id)]));
        (nodes.into_iter().flatten()).flat_map(|id| self.traffic.instances_on(&id).cloned())
    }

    /// Positive numbers whose sum is the other instances that the recovery of an instance changes.
    pub fn changes_of_recovery(&self, key: &InstanceKey) -> impl Iterator<Item = usize> {
        let on_node = self.instances_on_node(key);
        let counts = on_node.map(|key| self.changed_in_service(&key).unwrap_or(1));
        self.changed_in_service(key).into_iter().chain(counts)
    }

    /// The size of the service, if the recovery of the instance can end its failover or change the scale of its weights.
    fn changed_in_service(&self, key: &InstanceKey) -> Option<usize> {
        let service = self.catalog.service(&key.service_key())?;
        let minimum = usize::from(service.has_demoted()) * usize::from(self.min_available(service.key()).get());
        let ends_failover = service.reserves() > 0 && service.serving() < minimum.max(1);
        let changes_scale = service.get(&key.id)?.traffic().weights.is_some_and(|weights| {
            let [passing, warning] = [Health::Passing, Health::Warning].map(|it| Scale::fitting(weights.at(it)));
            let current = self.traffic.scale_of(service.key());
            passing.max(warning) > current || warning > passing && warning == current
        });
        (ends_failover || changes_scale).then(|| service.len())
    }
}
