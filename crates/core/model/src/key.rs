//! Keys of services and instances.

use std::fmt;

use crate::{InstanceId, NamespaceName, ServiceName};

/// Identifies a service in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceKey {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The name in that namespace.
    pub service: ServiceName,
}

/// Identifies an instance in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceKey {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The service.
    pub service: ServiceName,
    /// The id within the service.
    pub id: InstanceId,
}

// === impl ServiceKey ===

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.service)
    }
}

// === impl InstanceKey ===

impl InstanceKey {
    /// The key of the service.
    #[must_use]
    #[inline]
    pub fn service_key(&self) -> ServiceKey {
        ServiceKey {
            namespace: self.namespace.clone(),
            service: self.service.clone(),
        }
    }
}

impl fmt::Display for InstanceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.service, self.id)
    }
}
