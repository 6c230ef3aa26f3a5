//! Instances as reads return them.

use std::sync::Arc;

use crate::{
    Availability, EffectiveState, Generation, Health, Instance, InstanceKey, InstanceSpec, LeaseId, Liveness, Origin,
    OverrideKinds, Revision, Weight,
};

/// An instance as a read returns it: the registered instance with its effective state.
///
/// Use the methods of this type for everything that overrides or guards can change, not those of `instance`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedInstance {
    /// The registered instance.
    pub instance: Arc<Instance>,
    /// The effective state. The field keeps its name from the first release.
    pub standing: EffectiveState,
}

// === impl ResolvedInstance ===

impl ResolvedInstance {
    /// Creates it with the state of `instance` without overrides and guards.
    pub fn without_overrides(instance: impl Into<Arc<Instance>>) -> Self {
        let instance = instance.into();
        let standing = EffectiveState::of(&instance);
        Self { instance, standing }
    }

    /// Namespace, service and id.
    pub fn key(&self) -> &InstanceKey {
        self.instance.key()
    }

    /// The properties that the client registered.
    pub fn spec(&self) -> &InstanceSpec {
        self.instance.spec()
    }

    /// The origin, if the instance is a copy.
    pub fn origin(&self) -> Option<&Origin> {
        self.instance.origin()
    }

    /// See [`EffectiveState::is_idle`].
    pub fn is_idle(&self) -> bool {
        self.standing.is_idle()
    }

    /// The effective availability.
    pub fn availability(&self) -> Availability {
        self.standing.availability
    }

    /// The effective weight.
    pub fn weight(&self) -> Weight {
        self.standing.weight
    }

    /// The overrides that affect the instance.
    pub fn overrides(&self) -> OverrideKinds {
        self.standing.overrides
    }

    /// The effective liveness.
    pub fn liveness(&self) -> Liveness {
        self.standing.liveness
    }

    /// The lease that it is attached to. `None` for a persistent instance.
    pub fn lease(&self) -> Option<LeaseId> {
        self.instance.lease()
    }

    /// The health of its worst check.
    pub fn health(&self) -> Health {
        self.instance.health()
    }

    /// The revision since which an instance with this id has existed without interruption.
    pub fn create_revision(&self) -> Revision {
        self.instance.create_revision()
    }

    /// The revision of its last change.
    pub fn modify_revision(&self) -> Revision {
        self.instance.modify_revision()
    }

    /// The current generation.
    pub fn generation(&self) -> Generation {
        self.instance.generation()
    }

    /// Wall-clock milliseconds since the Unix epoch at which this generation began; for display only.
    pub fn registered_at_ms(&self) -> u64 {
        self.instance.registered_at_ms()
    }
}
