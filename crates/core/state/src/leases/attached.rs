//! The instances that are attached to a lease.

use std::sync::Arc;

use imbl::OrdSet;
use quorate_model::{InstanceId, InstanceKey, ServiceKey};

/// Keys of the attached instances, in order. Nearly all leases have one instance, which is stored inline, and shares the
/// key of its service with the catalog. A third variant would need a tag, and a larger size class for the lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum AttachedInstances {
    One(Arc<ServiceKey>, InstanceId),
    /// None, or at least two.
    Other(Option<Box<OrdSet<InstanceKey>>>),
}

// === impl AttachedInstances ===

impl AttachedInstances {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::One(..) => 1,
            Self::Other(keys) => keys.as_deref().map_or(0, OrdSet::len),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = InstanceKey> {
        let (one, many) = match self {
            Self::One(service, id) => (Some(instance_key(service, id)), None),
            Self::Other(keys) => (None, keys.as_deref()),
        };
        one.into_iter().chain(many.into_iter().flatten().cloned())
    }

    /// Each service once: the instances are in order.
    pub(super) fn services(&self) -> impl Iterator<Item = ServiceKey> {
        let (one, many) = match self {
            Self::One(service, _) => (Some(ServiceKey::clone(service)), None),
            Self::Other(keys) => (None, keys.as_deref()),
        };
        let mut last = None;
        let many = many.into_iter().flatten().filter_map(move |key| {
            let service = (&key.namespace, &key.service);
            (last.replace(service) != Some(service)).then(|| key.service_key())
        });
        one.into_iter().chain(many)
    }

    pub(super) fn insert(&mut self, service: &Arc<ServiceKey>, id: &InstanceId) {
        match self {
            Self::Other(None) => *self = Self::One(Arc::clone(service), id.clone()),
            Self::One(first_service, first_id) => {
                let keys = [instance_key(first_service, first_id), instance_key(service, id)];
                if keys[0] != keys[1] {
                    *self = Self::Other(Some(Box::new(keys.into_iter().collect())));
                }
            }
            Self::Other(Some(keys)) => {
                keys.insert(instance_key(service, id));
            }
        }
    }

    /// Removes an instance. Returns whether it was attached.
    pub(super) fn remove(&mut self, key: &InstanceKey) -> bool {
        match self {
            Self::One(service, id) if *id == key.id && **service == key.service_key() => {
                *self = Self::default();
                true
            }
            Self::One(..) | Self::Other(None) => false,
            Self::Other(Some(keys)) => {
                let was_attached = keys.remove(key).is_some();
                if let (1, Some(last)) = (keys.len(), keys.get_min()) {
                    *self = Self::One(Arc::new(last.service_key()), last.id.clone());
                }
                was_attached
            }
        }
    }
}

impl Default for AttachedInstances {
    fn default() -> Self {
        Self::Other(None)
    }
}

fn instance_key(service: &ServiceKey, id: &InstanceId) -> InstanceKey {
    InstanceKey {
        namespace: service.namespace.clone(),
        service: service.service.clone(),
        id: id.clone(),
    }
}
