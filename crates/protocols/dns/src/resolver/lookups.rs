//! Records the clients of a service, for its list of callers and for writes that wait for their caches.

use quorate_model::{Permission, ServiceKey};
use quorate_registry::{Cache, CallerRegistry, ReadableCatalog};

/// The service that a permission is about, in each letter case in which it exists.
pub(super) fn services_of(catalog: &ReadableCatalog, permission: &Permission) -> Vec<ServiceKey> {
    let Permission::Service(_, key) = permission else {
        return Vec::new();
    };
    let others = catalog.services_in_any_case(&key.namespace, &key.service);
    others.filter(|other| *other != key).chain([key]).cloned().collect()
}

pub(super) fn count_lookups(registry: &CallerRegistry, services: &[ServiceKey], ttl: u32) {
    for service in services {
        registry.lookups().count_lookup(service, None);
    }
    record_cached(registry, services, ttl);
}

pub(super) fn record_cached(registry: &CallerRegistry, services: &[ServiceKey], ttl: u32) {
    for service in services {
        registry.propagation().record_cached(service, Cache::dns(ttl));
    }
}
