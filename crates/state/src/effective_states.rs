//! Effective states of instances, which result from their leases, overrides and guards.

use quorate_model::{EffectiveState, Instance, Liveness, LogTime, Override, VersionOverride};

use crate::{Guard, guards::ServiceGuards, overrides::ServiceOverrides};

/// Computes the effective states of the instances of one service. Contains the overrides and guards that affect them.
/// Immutable and cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EffectiveStates {
    overrides: ServiceOverrides,
    guards: ServiceGuards,
    now: LogTime,
}

// === impl EffectiveStates ===

impl EffectiveStates {
    /// Creates it for the log time `now`.
    pub(crate) fn new(overrides: ServiceOverrides, guards: ServiceGuards, now: LogTime) -> Self {
        Self { overrides, guards, now }
    }

    /// Whether both give every instance the same effective state, apart from the remaining time of drains.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        self.overrides == other.overrides && self.guards == other.guards
    }

    /// Whether no override affects the service, and no guard is raised.
    pub(crate) fn is_unaffected(&self) -> bool {
        self.overrides.is_empty() && self.guards.is_empty()
    }

    /// Returns the effective state of an instance of the service.
    pub fn effective_state(&self, instance: &Instance) -> EffectiveState {
        let zone = instance.spec().locality().zone.as_ref();
        let mut state = self.overrides.effective_state(instance);
        state.drain_remaining_ms = instance.drains_until().map(|at| at.ms_since(self.now));
        match instance.lapse() {
            Some(lapse) if self.guards.covers(zone, lapse) => EffectiveState {
                liveness: Liveness::Suspect,
                ..state
            },
            Some(_) | None => state,
        }
    }

    /// The override that disables an instance of the service, if there is one.
    pub fn disabling_override(&self, instance: &Instance) -> Option<&Override> {
        self.overrides.disabling(instance).map(AsRef::as_ref)
    }

    /// The override that disables the version of an instance of the service, if there is one.
    pub fn disabling_version_override(&self, instance: &Instance) -> Option<&VersionOverride> {
        self.overrides.disabling_version(instance).map(AsRef::as_ref)
    }

    /// The guard that keeps an instance of the service suspect, if there is one.
    pub fn covering_guard(&self, instance: &Instance) -> Option<Guard> {
        let zone = instance.spec().locality().zone.as_ref();
        self.guards.covering(zone, instance.lapse()?)
    }
}
