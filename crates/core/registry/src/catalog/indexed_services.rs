//! Finds the services that have changed since an index was last rebuilt, so that a rebuild skips all other services.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use quorate_model::{Instance, InstanceId, NamespaceName, ResolvedInstance, ServiceKey, ServiceName};
use quorate_state::{EffectiveStates, Service};

use crate::ReadableCatalog;

/// The services of an index as they were at their last rebuild, or `None` if the index has changed them since.
#[derive(Debug, Default)]
pub struct IndexedServices(BTreeMap<ServiceKey, Option<Version>>);

/// Retains no instances.
#[derive(Debug)]
struct Version {
    service: Weak<Service>,
    states: EffectiveStates,
}

/// The services that differ between an index and a state.
#[derive(Debug, Default)]
pub struct ServiceDifferences {
    /// Also the new services.
    pub changed: Vec<ChangedService>,
    /// The services that no longer exist.
    pub removed: Vec<ServiceKey>,
}

/// A service that an index has to compare with its own entries.
#[derive(Debug)]
pub struct ChangedService {
    service: Arc<Service>,
    states: EffectiveStates,
}

// === impl IndexedServices ===

impl IndexedServices {
    /// Records that the index has applied changes of a service, and whether the index still has entries of the service.
    pub fn record_change(&mut self, key: &ServiceKey, has_entries: bool) {
        if has_entries {
            self.0.insert(key.clone(), None);
        } else {
            self.0.remove(key);
        }
    }

    /// Begins the rebuild of a namespace, regardless of permissions. One ordered pass finds the unchanged services.
    pub fn advance(&mut self, catalog: &ReadableCatalog, namespace: &NamespaceName) -> ServiceDifferences {
        let (state, mut differences) = (&catalog.state, ServiceDifferences::default());
        let first = ServiceKey {
            namespace: namespace.clone(),
            service: ServiceName::lowest(),
        };
        let known = self.0.range(first..).take_while(|(key, _)| key.namespace == *namespace);
        let mut known = known.peekable();
        for service in state.services(namespace) {
            let is_same = |it: &Option<Version>| {
                it.as_ref()
                    .is_some_and(|it| it.service.as_ptr() == Arc::as_ptr(service))
            };
            while let Some((key, _)) = known.next_if(|(key, it)| !is_same(it) && *key < service.key()) {
                differences.removed.push(key.clone());
            }
            let version = known.next_if(|(key, it)| is_same(it) || *key == service.key());
            let version = version.and_then(|(_, it)| it.as_ref().filter(|_| is_same(it)));
            let states = state.effective_states(service.key());
            if !version.is_some_and(|it| it.states.is_equivalent(&states)) {
                let service = Arc::clone(service);
                differences.changed.push(ChangedService { service, states });
            }
        }
        differences.removed.extend(known.map(|(key, _)| key.clone()));
        for key in &differences.removed {
            self.0.remove(key);
        }
        differences.changed.iter().for_each(|it| self.record_rebuild(it));
        differences
    }

    /// Begins the rebuild of one service. Returns `None` if the service does not exist.
    pub fn advance_service(&mut self, catalog: &ReadableCatalog, key: &ServiceKey) -> Option<ChangedService> {
        self.0.remove(key);
        let (service, states) = (catalog.state.service(key)?, catalog.state.effective_states(key));
        Some(ChangedService { service, states }).inspect(|it| self.record_rebuild(it))
    }

    fn record_rebuild(&mut self, rebuilt: &ChangedService) {
        let version = Version {
            service: Arc::downgrade(&rebuilt.service),
            states: rebuilt.states.clone(),
        };
        self.0.insert(rebuilt.key().clone(), Some(version));
    }
}

// === impl ChangedService ===

impl ChangedService {
    /// The namespace and name of the service.
    pub fn key(&self) -> &ServiceKey {
        self.service.key()
    }

    /// The stored instance with this id.
    pub fn get(&self, id: &InstanceId) -> Option<&Arc<Instance>> {
        self.service.get(id)
    }

    /// The stored instances, in the order of their ids.
    pub fn instances(&self) -> impl ExactSizeIterator<Item = &Arc<Instance>> {
        self.service.instances()
    }

    /// Adds the effective state to an instance of the service.
    pub fn resolve(&self, instance: &Arc<Instance>) -> ResolvedInstance {
        ResolvedInstance {
            standing: self.states.effective_state(instance),
            instance: Arc::clone(instance),
        }
    }
}
