//! The available instances of a service, for callers that cache responses.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use quorate_model::{Consistency, Filter, PageRequest, ResolvedInstance, ServiceKey, limits};
use quorate_state::{EffectiveStates, Service};

use super::reads::read_service;
use crate::CatalogReads;
use crate::{Error, InstancePage, WithHeader, catalog::selection::select_with};

/// The available instances of a service at the time of a read.
#[derive(Debug, Clone)]
pub enum AvailableInstances {
    /// Derived from this state by `CatalogReads::available_instances`. The response can be cached.
    Cacheable(ServiceState),
    /// The response depends on the time, and cannot be cached.
    Uncacheable(InstancePage),
}

/// Everything that determines the available instances of a service and their representation.
#[derive(Debug, Clone)]
pub struct ServiceState {
    service: Arc<Service>,
    effective_states: EffectiveStates,
    load_changes: u64,
}

/// Identifies a [`ServiceState`] without retaining its instances.
#[derive(Debug, Clone)]
pub struct ServiceVersion {
    /// While this reference exists, no other service has the same address in memory.
    service: Weak<Service>,
    effective_states: EffectiveStates,
    load_changes: u64,
}

// === impl CatalogReads ===

impl CatalogReads<'_> {
    /// Returns the available instances of a service, as `CatalogReads::resolve` does without a filter.
    pub async fn find_available(
        self,
        key: &ServiceKey,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<AvailableInstances>, Error> {
        self.registry
            .read(read_service(key), consistency, time_left, |state, grants| {
                self.registry.lookups().count_lookup(key, None);
                let service = state.service(key).filter(|_| !state.may_be_guarded(key));
                if let Some(service) = service {
                    return AvailableInstances::Cacheable(ServiceState {
                        service,
                        effective_states: state.effective_states(key),
                        load_changes: *self.registry.leases().load_changes().borrow(),
                    });
                }
                let all = PageRequest {
                    size: usize::MAX,
                    after: None,
                };
                let max = limits::INSTANCES_PER_SERVICE_MAX;
                AvailableInstances::Uncacheable(self.instances(state, grants, key, &Filter::default(), &all, max))
            })
            .await
    }

    /// The available instances in this state of a service, by id.
    pub fn available_instances(self, state: &ServiceState) -> Vec<ResolvedInstance> {
        let ServiceState {
            service,
            effective_states,
            ..
        } = state;
        let mut instances: Vec<ResolvedInstance> =
            select_with(effective_states.clone(), service.instances(), &Filter::default()).collect();
        self.registry.shared.fill_loads(&mut instances);
        instances
    }
}

// === impl ServiceState ===

impl ServiceState {
    /// The version of this state.
    pub fn version(&self) -> ServiceVersion {
        ServiceVersion {
            service: Arc::downgrade(&self.service),
            effective_states: self.effective_states.clone(),
            load_changes: self.load_changes,
        }
    }

    /// Whether this state has that version: the same available instances in the same representation.
    pub fn has_version(&self, version: &ServiceVersion) -> bool {
        std::ptr::eq(Arc::as_ptr(&self.service), version.service.as_ptr())
            && self.load_changes == version.load_changes
            && self.effective_states.is_equivalent(&version.effective_states)
    }
}
