//! Requests as model values, with conversions in both directions, so that client and server share the validation rules.

use std::num::NonZeroUsize;

use quorate_model::{
    Availability, Consistency, DrainTime, Filter, Generation, InstanceId, InstanceKey, InstancePatch, InstanceSearch,
    InstanceSpec, NamespaceName, PageRequest, Policy, ServiceKey, ServiceName, Takeover, limits,
};

mod access;
mod batch;
mod check;
mod condition;
mod governance;
mod guard;
mod host;
mod key;
mod keys;
mod lease;
mod lease_secret;
mod mirrors;
mod operator;
mod pick;
mod propagation;
mod read;
#[cfg(test)]
pub(crate) mod tests;
pub mod watch;
mod write;

pub use access::*;
pub use batch::*;
pub use check::*;
pub use condition::*;
pub use governance::*;
pub use guard::*;
pub use host::AwaitPropagation;
pub use key::*;
pub use keys::*;
pub use lease::*;
pub use lease_secret::*;
pub use mirrors::*;
pub use operator::*;
pub use propagation::*;
pub use quorate_model::Lifetime;

/// See `Registry.Register`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Register {
    /// The key of the instance.
    pub key: InstanceKey,
    /// The content of the registration.
    pub spec: InstanceSpec,
    /// Whether the registration may replace that of another owner.
    pub takeover: Takeover,
    /// How long the registration lasts.
    pub lifetime: Lifetime,
}

/// See `Registry.Update`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    /// The instance.
    pub key: InstanceKey,
    /// The expected generation; any if absent.
    pub generation: Option<Generation>,
    /// The changes.
    pub patch: InstancePatch,
}

/// See `Registry.Deregister`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deregister {
    /// The instance.
    pub key: InstanceKey,
    /// The expected generation; any if absent.
    pub generation: Option<Generation>,
}

/// See `Registry.SetAvailability`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetAvailability {
    /// The instance.
    pub key: InstanceKey,
    /// The expected generation; any if absent.
    pub generation: Option<Generation>,
    /// The new availability.
    pub availability: Availability,
    /// How long a draining instance drains before it is disabled; unlimited if absent.
    pub drain: Option<DrainTime>,
    /// Whether the service may fall below its minimum of available instances.
    pub force: bool,
}

/// See `Registry.GetInstance`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetInstance {
    /// The instance.
    pub key: InstanceKey,
    /// The required consistency of the read.
    pub consistency: Consistency,
}

/// See `Registry.Resolve`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolve {
    /// The service.
    pub service: ServiceKey,
    /// Selects the instances.
    pub filter: Filter,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: ResolvePage,
}

/// A page of the matching instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvePage {
    /// The maximum number of instances. If absent, all instances are requested, and the request fails if they do not
    /// fit one response.
    size: Option<NonZeroUsize>,
    /// The last instance of the previous page; absent for the first page.
    after: Option<InstanceId>,
}

/// See `Registry.Pick`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pick {
    /// The service.
    pub service: ServiceKey,
    /// Selects the instances to pick from.
    pub filter: Filter,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The policy to select by.
    pub policy: Policy,
}

/// See `Registry.ListServices`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListServices {
    /// The namespace.
    pub namespace: NamespaceName,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<ServiceName>,
}

/// See `Registry.ListInstances`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListInstances {
    /// The service.
    pub service: ServiceKey,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<InstanceId>,
}

/// See `Registry.ListNamespaces`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListNamespaces {
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<NamespaceName>,
}

/// See `Registry.FindInstances`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FindInstances {
    /// The instances to find.
    pub search: InstanceSearch,
    /// The required consistency of the read.
    pub consistency: Consistency,
    /// The requested page.
    pub page: PageRequest<InstanceKey>,
}

// === impl ResolvePage ===

impl ResolvePage {
    /// The page after `after`, with at most `size` instances, limited to the maximum of a service. 0 requests all
    /// instances in one response.
    #[must_use]
    pub fn new(size: usize, after: Option<InstanceId>) -> Self {
        let size = NonZeroUsize::new(size.min(limits::INSTANCES_PER_SERVICE_MAX));
        Self { size, after }
    }

    /// The maximum number of instances; all if absent.
    pub fn size(&self) -> Option<NonZeroUsize> {
        self.size
    }

    /// The last instance of the previous page; absent for the first page.
    pub fn after(&self) -> Option<&InstanceId> {
        self.after.as_ref()
    }
}
