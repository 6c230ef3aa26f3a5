//! The instances as the tables contain them, and their differences from a state.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use quorate_consul_mapping::attributes::NODES;
use quorate_model::{InstanceChange, InstanceId, InstanceKey, Liveness, ResolvedInstance, ServiceKey};
use quorate_registry::ChangedService;

/// Of their effective states, only the liveness is current, except for the records of nodes.
#[derive(Debug, Default)]
pub(super) struct Instances(HashMap<ServiceKey, BTreeMap<InstanceId, ResolvedInstance>>);

impl Instances {
    /// Returns the previous value.
    pub(super) fn insert(&mut self, instance: ResolvedInstance) -> Option<ResolvedInstance> {
        let key = instance.key();
        (self.0.entry(key.service_key()).or_default()).insert(key.id.clone(), instance)
    }

    pub(super) fn remove(&mut self, key: &InstanceKey) -> Option<ResolvedInstance> {
        let service_key = key.service_key();
        let service = self.0.get_mut(&service_key)?;
        let removed = service.remove(&key.id);
        if service.is_empty() {
            self.0.remove(&service_key);
        }
        removed
    }

    pub(super) fn has_service(&self, key: &ServiceKey) -> bool {
        self.0.contains_key(key)
    }

    /// The changes that remove a service.
    pub(super) fn removals(&self, key: &ServiceKey) -> Vec<InstanceChange> {
        let known = self.0.get(key).into_iter().flat_map(BTreeMap::values);
        known.map(|it| change(Some(it), None)).collect()
    }

    /// The changes that lead to `service`. An unchanged live instance costs one comparison of pointers.
    pub(super) fn changes(&self, service: &ChangedService) -> Vec<InstanceChange> {
        let known = self.0.get(service.key()).into_iter().flat_map(BTreeMap::values);
        let mut known = known.peekable();
        let mut changes = Vec::new();
        let is_of_nodes = service.key().namespace == *NODES;
        for current in service.instances() {
            let is_same = |it: &&ResolvedInstance| Arc::ptr_eq(&it.instance, current);
            while let Some(removed) = known.next_if(|it| !is_same(it) && it.key().id < current.key().id) {
                changes.push(change(Some(removed), None));
            }
            let before = known.next_if(|it| is_same(it) || it.key().id == current.key().id);
            let is_current = |it: &ResolvedInstance| match it.liveness() {
                _ if is_of_nodes => it.standing == service.resolve(current).standing,
                Liveness::Persistent | Liveness::Live => true,
                lapsed @ (Liveness::Suspect | Liveness::Lapsed) => lapsed == service.resolve(current).liveness(),
            };
            if !before.filter(is_same).is_some_and(is_current) {
                changes.push(change(before, Some(service.resolve(current))));
            }
        }
        changes.extend(known.map(|removed| change(Some(removed), None)));
        changes
    }
}

fn change(before: Option<&ResolvedInstance>, after: Option<ResolvedInstance>) -> InstanceChange {
    let before = before.cloned();
    InstanceChange { before, after }
}
