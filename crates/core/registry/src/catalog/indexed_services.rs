//! Finds the services that have changed since an index last compared them, so that it can skip all other services.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use quorate_model::{Instance, InstanceId, NamespaceName, ResolvedInstance, ServiceKey, ServiceName};
use quorate_state::{EffectiveStates, Service};

use crate::ReadableCatalog;

/// The services of an index as they were at their last comparison, or `None` if the index has changed them since.
#[derive(Debug, Default)]
pub struct IndexedServices(BTreeMap<ServiceKey, Option<Version>>);

/// Retains no instances.
#[derive(Debug)]
struct Version {
    service: Weak<Service>,
    states: EffectiveStates,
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

    /// The services of a namespace that may differ from a state, regardless of permissions. One ordered pass finds the
    /// unchanged services.
    pub fn differences(&self, catalog: &ReadableCatalog, namespace: &NamespaceName) -> Vec<ServiceKey> {
        let (state, mut differences) = (&catalog.state, Vec::new());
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
                differences.push(key.clone());
            }
            let version = known.next_if(|(key, it)| is_same(it) || *key == service.key());
            let version = version.and_then(|(_, it)| it.as_ref().filter(|_| is_same(it)));
            if !version.is_some_and(|it| it.states.is_equivalent(&state.effective_states(service.key()))) {
                differences.push(service.key().clone());
            }
        }
        differences.extend(known.map(|(key, _)| key.clone()));
        differences
    }

    /// Begins the comparison of one service. Returns `None` if the service does not exist.
    pub fn advance_service(&mut self, catalog: &ReadableCatalog, key: &ServiceKey) -> Option<ChangedService> {
        self.0.remove(key);
        let (service, states) = (catalog.state.service(key)?, catalog.state.effective_states(key));
        let version = Version {
            service: Arc::downgrade(&service),
            states: states.clone(),
        };
        self.0.insert(key.clone(), Some(version));
        Some(ChangedService { service, states })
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
