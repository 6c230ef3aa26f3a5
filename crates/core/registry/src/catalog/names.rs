//! Finds services for clients that do not know their exact names, such as DNS resolvers.

use std::{
    net::IpAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use quorate_model::{Consistency, Permission, Revision, ServiceKey};
use quorate_state::{EffectiveStates, Service};

use crate::CatalogReads;
use crate::{CallerRegistry, Error, ReadableCatalog, WithHeader};

/// Identifies the instances of a service and their effective states, without retaining them. Loads and the remaining
/// time of drains are no part of it.
#[derive(Debug, Clone)]
pub struct InstancesVersion {
    /// While this reference exists, no other service has the same address in memory.
    service: Weak<Service>,
    effective_states: EffectiveStates,
}

// === impl CatalogReads ===

impl CallerRegistry {
    /// The revision of this member's state.
    pub fn revision(&self) -> Revision {
        self.shared.reader.current_view().state.revision()
    }

    /// The current state of this member, if the caller has `permission` in it. For the use of a cached response: the
    /// audit has no record of a refusal, so that a front end continues with [`CallerRegistry::authorize`] after one.
    pub fn catalog_with(&self, permission: Permission) -> Result<ReadableCatalog, Error> {
        let grants = self.judge_current(permission)?;
        Ok(ReadableCatalog::new(self.shared.consensus.view(), grants))
    }

    /// The services that the caller may read, and that have an available instance at this address. They may be some
    /// seconds old.
    pub async fn services_at(
        &self,
        address: IpAddr,
        time_left: Duration,
    ) -> Result<WithHeader<Vec<ServiceKey>>, Error> {
        let read = self.read(Permission::Token, Consistency::Stale, time_left, |state, grants| {
            (state.clone(), grants.readable())
        });
        let WithHeader { header, value } = read.await?;
        let (state, readable) = value;
        let services = self
            .shared
            .addresses
            .services_at(address, state, &*self.shared.clock)
            .await;
        let value = services.into_iter().filter(|key| readable.contains(key)).collect();
        Ok(WithHeader { header, value })
    }
}

impl CatalogReads<'_> {}

// === impl ReadableCatalog ===

impl ReadableCatalog {
    /// The services of all namespaces.
    pub fn all_services(&self) -> impl Iterator<Item = &ServiceKey> {
        let keys = self.state.all_services().map(|service| service.key());
        keys.filter(|key| self.readable().contains(key))
    }

    /// The number of instances of a service, regardless of permissions: not for responses.
    pub fn instance_count(&self, key: &ServiceKey) -> usize {
        self.state.service(key).map_or(0, |service| service.len())
    }

    /// The version of a service, which need not exist.
    pub fn version(&self, key: &ServiceKey) -> InstancesVersion {
        InstancesVersion {
            service: self.state.service(key).as_ref().map_or_else(Weak::new, Arc::downgrade),
            effective_states: self.state.effective_states(key),
        }
    }
}

// === impl InstancesVersion ===

impl PartialEq for InstancesVersion {
    fn eq(&self, other: &Self) -> bool {
        self.service.ptr_eq(&other.service) && self.effective_states.is_equivalent(&other.effective_states)
    }
}
