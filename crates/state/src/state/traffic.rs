//! Passes changes of nodes and of large weights on to the instances that depend on them, within the same entry.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{FeatureLevel, Instance, InstanceId, OverrideKind, ServiceKey, traffic::Impairment};

use super::State;
use crate::{
    Event,
    traffic::{NODES, is_oversized},
};

impl State {
    /// Ends an entry: adds an event for each instance whose traffic the `events` change.
    pub(super) fn settle_traffic(&mut self, events: &mut Vec<Event>) {
        if self.feature_level < FeatureLevel::TRAFFIC {
            return;
        }
        // Overrides and guards have no events for the instances that they affect.
        let is_wide = events
            .iter()
            .any(|event| event.instance_key().is_none() && !matches!(event, Event::Key(_)));
        self.settle_nodes(is_wide, events);
        self.settle_scales(is_wide, events);
    }

    /// Completes the traffic of the instances from a snapshot, which may precede their nodes.
    pub(crate) fn settle_restored_traffic(&mut self) {
        if self.feature_level >= FeatureLevel::TRAFFIC {
            self.settle_nodes(true, &mut Vec::new());
            self.settle_scales(true, &mut Vec::new());
        }
    }

    /// Applies the rules of [`FeatureLevel::TRAFFIC`] to the instances that were stored below that level.
    pub(crate) fn derive_all_traffic(&mut self) -> Vec<Event> {
        let catalog = self.catalog.clone();
        let instances = catalog.services().flat_map(|service| service.instances());
        let mut events = instances.filter_map(|instance| self.derive_again(instance)).collect();
        self.settle_nodes(true, &mut events);
        events
    }

    fn settle_nodes(&mut self, settles_all: bool, events: &mut Vec<Event>) {
        let keys = events.iter().filter_map(Event::instance_key);
        let keys = keys.filter(|key| key.namespace == NODES.namespace && key.service == NODES.service);
        let mut nodes: BTreeSet<InstanceId> = keys.map(|key| key.id.clone()).collect();
        if nodes.is_empty() && !settles_all {
            return;
        }
        let (records, states) = (self.service(&NODES), self.effective_states_without_failover(&NODES));
        if let Some(records) = records.as_ref().filter(|_| settles_all) {
            nodes.extend(records.instances().map(|record| record.key().id.clone()));
        }
        for node in nodes {
            let record = records.as_ref().and_then(|records| records.get(&node));
            let record = record.filter(|record| record.origin().is_none());
            let impairment = record.and_then(|record| Impairment::of_node(record, &states.effective_state(record)));
            if self.traffic.impaired.get(&node) == impairment.as_ref() {
                continue;
            }
            self.traffic.impaired.remove(&node);
            self.traffic
                .impaired
                .extend(impairment.map(|impairment| (node.clone(), impairment)));
            for key in self.traffic.instances_on(&node, &self.catalog) {
                events.extend(self.instance(&key).and_then(|instance| self.derive_again(&instance)));
            }
        }
    }

    fn settle_scales(&mut self, settles_all: bool, events: &mut Vec<Event>) {
        if self.traffic.oversized.is_empty() && self.traffic.coarse.is_empty() {
            return;
        }
        let changed = events
            .iter()
            .filter_map(|event| Some(event.instance_key()?.service_key()));
        let oversized = self.traffic.oversized.keys().take_while(|_| settles_all).cloned();
        for key in changed.chain(oversized).collect::<BTreeSet<ServiceKey>>() {
            let is_coarse = self.uses_oversized_weight(&key);
            if is_coarse == self.traffic.coarse.contains(&key) {
                continue;
            }
            self.traffic.coarse.remove(&key);
            self.traffic.coarse.extend(is_coarse.then(|| key.clone()));
            let service = self.service(&key);
            let instances = service.iter().flat_map(|service| service.instances());
            events.extend(instances.filter_map(|instance| self.derive_again(instance)));
        }
    }

    /// A weight that gets no traffic must not make the other weights coarse.
    fn uses_oversized_weight(&self, key: &ServiceKey) -> bool {
        let Some(service) = self.traffic.oversized.get(key).and_then(|_| self.catalog.service(key)) else {
            return false;
        };
        let states = self.effective_states(key);
        service
            .instances()
            .filter(|instance| is_oversized(instance))
            .any(|instance| {
                let state = states.effective_state(instance);
                state.is_available(instance) && !state.overrides.contains(OverrideKind::Weight)
            })
    }

    /// The stored instance stays the same, including its revision, so conditional writes of its owner still succeed.
    fn derive_again(&mut self, current: &Arc<Instance>) -> Option<Event> {
        let traffic = self.traffic.derive(current, self.feature_level);
        (traffic != *current.traffic()).then(|| {
            let (instance, previous) = self.catalog.put(Instance::clone(current).with_traffic(traffic));
            self.update_indexes(previous.as_deref(), Some(&instance));
            Event::Put { instance, previous }
        })
    }
}
