//! Searches for instances across services.

use crate::{Address, NamespaceName, ServiceName};

/// Selects instances in any state, across services. The default selects all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InstanceSearch {
    /// Only instances in this namespace.
    pub namespace: Option<NamespaceName>,
    /// Only instances of services with this name.
    pub service: Option<ServiceName>,
    /// Only instances that have an endpoint with this address.
    pub address: Option<Address>,
}
