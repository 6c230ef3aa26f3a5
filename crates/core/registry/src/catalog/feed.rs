//! The feed of changed services, from which front ends keep their indexes current.
//!
//! An index applies the listed changes of each entry. A service whose changes are not listed, as after a snapshot or a
//! very large entry, is outdated until the index has compared it with the state.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use quorate_model::{Instance, InstanceId, NamespaceName, ResolvedInstance, ServiceKey, ServiceName};
use quorate_model::{Resync, WatchScope};
use quorate_state::{EffectiveStates, Service};
use quorate_watch::CatalogChange;

use crate::ReadableCatalog;

/// The services of one index, and which of them it has to compare.
#[derive(Debug, Default)]
pub struct ServiceFeed {
    /// Each service as it was at its last comparison, or `None` if the index has changed it since.
    versions: BTreeMap<ServiceKey, Option<Version>>,
    outdated: BTreeSet<ServiceKey>,
}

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

// === impl ServiceFeed ===

impl ServiceFeed {
    /// Records that the index has applied changes of a service, and whether the index still has entries of the service.
    pub fn record_change(&mut self, key: &ServiceKey, has_entries: bool) {
        if has_entries {
            self.versions.insert(key.clone(), None);
        } else {
            self.versions.remove(key);
        }
    }

    /// Marks the services of `namespaces` whose changes `pulled` does not list as outdated. The state has to
    /// contain all of `pulled`.
    pub fn add_unlisted(
        &mut self,
        pulled: &CatalogChange,
        namespaces: &[&NamespaceName],
        state: impl FnOnce() -> ReadableCatalog,
    ) {
        let mut is_wide = matches!(pulled, CatalogChange::Replaced);
        for scope in pulled.batches().iter().flat_map(|batch| &batch.unlisted) {
            match scope {
                Resync::Scope(WatchScope::Service(key)) => self.add_outdated(key.clone()),
                Resync::Scope(_) | Resync::All => is_wide = true,
            }
        }
        if is_wide {
            let state = state();
            for namespace in namespaces {
                self.outdated.extend(self.differences(&state, namespace));
            }
        }
    }

    /// Marks a service whose listed changes the index has skipped.
    pub fn add_outdated(&mut self, key: ServiceKey) {
        self.outdated.insert(key);
    }

    /// The services that the index has to compare.
    pub fn outdated(&self) -> &BTreeSet<ServiceKey> {
        &self.outdated
    }

    /// The services of a namespace that may differ from a state, regardless of permissions. One ordered pass finds the
    /// unchanged services.
    fn differences(&self, catalog: &ReadableCatalog, namespace: &NamespaceName) -> Vec<ServiceKey> {
        let state = &catalog.state;
        let mut differences = Vec::new();
        let first = ServiceKey {
            namespace: namespace.clone(),
            service: ServiceName::lowest(),
        };
        let known = self
            .versions
            .range(first..)
            .take_while(|(key, _)| key.namespace == *namespace);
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
    pub fn compare(&mut self, catalog: &ReadableCatalog, key: &ServiceKey) -> Option<ChangedService> {
        self.outdated.remove(key);
        self.versions.remove(key);
        let service = catalog.state.service(key)?;
        let states = catalog.state.effective_states(key);
        let version = Version {
            service: Arc::downgrade(&service),
            states: states.clone(),
        };
        self.versions.insert(key.clone(), Some(version));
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
