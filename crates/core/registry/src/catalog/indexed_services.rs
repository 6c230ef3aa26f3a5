//! Finds the services that have changed since an index was last rebuilt, so that a rebuild skips all other services.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use quorate_model::{Instance, InstanceId, NamespaceName, ResolvedInstance, ServiceKey};
use quorate_state::{EffectiveStates, Service};

use crate::ReadableCatalog;

/// The services at the last rebuild of an index, apart from those that the index has changed since. Retains no instances.
#[derive(Debug, Default)]
pub struct IndexedServices(HashMap<ServiceKey, (Weak<Service>, EffectiveStates)>);

/// A service that an index has to compare with its own entries.
#[derive(Debug)]
pub struct ChangedService {
    service: Arc<Service>,
    states: EffectiveStates,
}

// === impl IndexedServices ===

impl IndexedServices {
    /// Records that the index has applied changes of a service.
    pub fn forget(&mut self, key: &ServiceKey) {
        self.0.remove(key);
    }

    /// Begins a rebuild. Returns the new and the changed services of `namespaces`, regardless of permissions.
    pub fn advance(&mut self, catalog: &ReadableCatalog, namespaces: &[&NamespaceName]) -> Vec<ChangedService> {
        let (state, mut changed) = (&catalog.state, Vec::new());
        self.0.retain(|key, (known, known_states)| {
            state.service(key).is_some_and(|it| known.as_ptr() == Arc::as_ptr(&it))
                && known_states.is_equivalent(&state.effective_states(key))
        });
        for service in namespaces.iter().flat_map(|namespace| state.services(namespace)) {
            if !self.0.contains_key(service.key()) {
                changed.extend(self.advance_service(catalog, service.key()));
            }
        }
        changed
    }

    /// Begins the rebuild of one service. Returns `None` if the service does not exist.
    pub fn advance_service(&mut self, catalog: &ReadableCatalog, key: &ServiceKey) -> Option<ChangedService> {
        self.forget(key);
        let (service, states) = (catalog.state.service(key)?, catalog.state.effective_states(key));
        self.0.insert(key.clone(), (Arc::downgrade(&service), states.clone()));
        Some(ChangedService { service, states })
    }

    /// Right after [`Self::advance`], whether a service exists.
    pub fn contains(&self, key: &ServiceKey) -> bool {
        self.0.contains_key(key)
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
