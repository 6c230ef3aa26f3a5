//! Passes changes of nodes and of large weights on to the instances that depend on them, within the same entry.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{
    GuardScope, Instance, InstanceId, OverrideKind, ServiceKey, old_rules,
    traffic::{NodeHealth, Scale, Traffic},
};

use super::State;
use crate::{
    EffectiveStates, Event,
    catalog::Catalog,
    event::changed_services,
    traffic::{self, NODES, Scales, host_of, needed_scale},
};

impl State {
    /// The record of the node of an instance, if the Consul API has stored a record.
    pub fn node_record(&self, instance: &Instance) -> Option<&Arc<Instance>> {
        let node = traffic::node(instance)?;
        self.catalog
            .service(&NODES)?
            .get(self.traffic.worst_spelling(&node, instance)?)
    }

    /// The records with this id in any letter case.
    pub(crate) fn node_records(&self, node: &str) -> impl Iterator<Item = &Arc<Instance>> {
        (self.traffic.spellings(node)).filter_map(|id| self.catalog.service(&NODES)?.get(id))
    }

    /// Whether a record with this id would affect an instance.
    pub(crate) fn has_instances_on(&mut self, node: &InstanceId) -> bool {
        self.traffic.build_index(&self.catalog);
        [node, &host_of(node)]
            .into_iter()
            .any(|id| self.traffic.instances_on(id).next().is_some())
    }

    pub(crate) fn scales(&self) -> &Scales {
        &self.traffic.scales
    }

    /// A view with the instances from before the `events` that have led to `catalog`. Its indexes and its hash are not
    /// valid.
    pub(crate) fn instances_before(&self, catalog: Catalog, events: &[Event], scales: Scales) -> Self {
        let mut before = self.clone();
        before.catalog = catalog;
        before.traffic.scales = scales;
        for event in events.iter().rev() {
            if let Some(previous) = event.instance_before() {
                before.catalog.put(Instance::clone(previous));
            } else if let Some(key) = event.instance_key() {
                before.catalog.remove(key);
            }
        }
        before
    }

    /// Ends an entry: adds an event for each instance whose node the `events` change, and updates the scales.
    pub(crate) fn settle_traffic(&mut self, events: &mut Vec<Event>) {
        if self.feature_level < old_rules::TRAFFIC {
            return;
        }
        let affects_nodes = events.iter().any(|event| match event {
            Event::GuardRaised { scope, .. } | Event::GuardDropped { scope } => {
                !matches!(scope, GuardScope::Service(key) if *key != *NODES)
            }
            Event::Put { .. }
            | Event::Delete { .. }
            | Event::OverrideSet { .. }
            | Event::OverrideCleared { .. }
            | Event::Key(_) => false,
        });
        self.settle_nodes(affects_nodes, events);
        if !self.traffic.oversized.is_empty() || !self.traffic.scales.is_empty() {
            self.settle_scales(self.services_of(events));
        }
    }

    /// Completes the traffic of the instances from a snapshot, which may precede their nodes.
    pub(crate) fn settle_restored_traffic(&mut self) {
        if self.feature_level >= old_rules::TRAFFIC {
            self.settle_nodes(true, &mut Vec::new());
            let oversized = self.traffic.oversized.keys().map(|(key, _)| key.clone());
            self.settle_scales(oversized.collect());
        }
    }

    /// Applies the rules of feature level 4 to the instances that were stored below that level.
    pub(crate) fn derive_all_traffic(&mut self) -> Vec<Event> {
        let catalog = self.catalog.clone();
        let instances = catalog.services().flat_map(|service| service.instances());
        let mut events = instances
            .filter_map(|it| self.replace_traffic(it, self.traffic.derive(it, self.feature_level)))
            .collect();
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
        let records = self.service(&NODES);
        let states = self.effective_states_without_failover(&NODES);
        if let Some(records) = records.as_ref().filter(|_| settles_all) {
            nodes.extend(records.instances().map(|record| record.key().id.clone()));
        }
        if !nodes.is_empty() {
            // Before a node fails, so that the estimate for its failure knows its instances.
            self.traffic.build_index(&self.catalog);
        }
        let mut changed = BTreeSet::new();
        let mut hosts = BTreeSet::new();
        for node in nodes {
            let record = records.as_ref().and_then(|records| records.get(&node));
            let record = record.filter(|record| record.origin().is_none());
            let health = record.map(|record| NodeHealth::of(record, &states.effective_state(record)));
            let health = health.filter(|health| health.effect().is_some());
            if self.traffic.impaired.get(&node) == health.as_ref() {
                continue;
            }
            self.traffic.impaired.remove(&node);
            self.traffic
                .impaired
                .extend(health.map(|health| (node.clone(), health)));
            hosts.insert(host_of(&node));
            changed.insert(node);
        }
        // Only now, so that an entry visits an instance once, however many spellings of its host have changed.
        for host in &hosts {
            self.traffic.settle_spellings(host);
        }
        for node in changed.union(&hosts) {
            self.settle_instances_on(node, events);
        }
    }

    /// A node can have any number of instances, so this parses no metadata, and looks each service up once. Of all
    /// indexes, only the numbers of large weights depend on the health of an instance.
    fn settle_instances_on(&mut self, node: &InstanceId, events: &mut Vec<Event>) {
        let index = self.traffic.clone();
        let keys: Vec<_> = index.instances_on(node).collect();
        events.reserve(keys.len());
        for keys in keys.chunk_by(|one, next| one.service == next.service) {
            self.catalog.replace_traffic(
                keys,
                |instance| index.complete_on(node, instance, instance.traffic().clone()),
                |previous, instance| {
                    self.traffic.count_oversized(Some(&previous), Some(&instance));
                    let previous = Some(previous);
                    events.push(Event::Put { instance, previous });
                },
            );
        }
    }

    /// The services whose scale the events may change. Overrides and guards have no events for their instances.
    fn services_of(&self, events: &[Event]) -> BTreeSet<ServiceKey> {
        let mut services: BTreeSet<_> = changed_services(events).collect();
        let mut namespaces = BTreeSet::new();
        let mut affects_all = false;
        for event in events {
            if let Some(target) = event.override_target() {
                match target.service_key() {
                    Some(service) => services.insert(service),
                    None => namespaces.insert(target.namespace().clone()),
                };
            } else if let Event::GuardRaised { scope, .. } | Event::GuardDropped { scope } = event {
                match scope {
                    GuardScope::Service(key) => services.extend([key.clone()]),
                    GuardScope::Namespace(namespace) => namespaces.extend([namespace.clone()]),
                    GuardScope::Zone(_) | GuardScope::Cluster => affects_all = true,
                }
            }
        }
        if affects_all || !namespaces.is_empty() {
            let oversized = self.traffic.oversized.keys().map(|(key, _)| key);
            services.extend(
                oversized
                    .filter(|key| affects_all || namespaces.contains(&key.namespace))
                    .cloned(),
            );
        }
        services
    }

    fn settle_scales(&mut self, services: BTreeSet<ServiceKey>) {
        for key in services {
            let scale = self.coarse_scale(&key);
            if scale.unwrap_or_default() == self.traffic.scale_of(&key) {
                continue;
            }
            self.traffic.scales.remove(&key);
            self.traffic.scales.extend(scale.map(|scale| (key.clone(), scale)));
        }
    }

    /// The scale that the largest weight in effect needs, unless that is the fine scale.
    fn coarse_scale(&self, key: &ServiceKey) -> Option<Scale> {
        let (coarsest, _) = self.traffic.coarsest(key)?;
        let states = self.effective_states(key);
        let mut scale = Scale::Fine;
        for instance in self.catalog.service(key)?.instances() {
            if scale == coarsest {
                break;
            }
            if needed_scale(instance) > scale && has_own_weight_in_effect(&states, instance) {
                scale = needed_scale(instance);
            }
        }
        (scale != Scale::Fine).then_some(scale)
    }

    /// The stored instance stays the same, including its revision, so conditional writes of its owner still succeed.
    pub(super) fn replace_traffic(&mut self, current: &Instance, traffic: Traffic) -> Option<Event> {
        (traffic != *current.traffic()).then(|| {
            let (instance, previous) = self.catalog.put(Instance::clone(current).with_traffic(traffic));
            self.update_indexes(previous.as_deref(), Some(&instance));
            Event::Put { instance, previous }
        })
    }
}

/// Whether the weight of an instance counts for the scale of its service.
pub(super) fn has_own_weight_in_effect(states: &EffectiveStates, instance: &Instance) -> bool {
    let state = states.effective_state(instance);
    state.is_available(instance) && !state.overrides.contains(OverrideKind::Weight)
}
