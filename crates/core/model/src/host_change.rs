//! A change of the availability of a whole host.

use crate::{Address, Availability, DrainTime, NamespaceName, ServiceName};

/// Sets the availability of all instances that have an endpoint with an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostChange {
    /// The address, as the instances have registered it.
    pub address: Address,
    /// The namespace of the instances.
    pub namespace: NamespaceName,
    /// Whether the instances of the other namespaces change too.
    pub all_namespaces: bool,
    /// Only the instances of services with this name.
    pub service: Option<ServiceName>,
    /// The new availability. A drain leaves a disabled instance disabled.
    pub availability: Availability,
    /// The time limit of a drain.
    pub drain: Option<DrainTime>,
    /// Whether services may fall below their minimums of available instances.
    pub force: bool,
}
