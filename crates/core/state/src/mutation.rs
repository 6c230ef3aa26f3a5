//! Mutations: writes that change one instance each.

use quorate_model::{
    Availability, CheckName, CheckOutput, DrainTime, FeatureLevel, Generation, InstanceKey, InstancePatch,
    InstanceSpec, LeaseId, Lifetime, Permission, ServiceAction, Takeover, Verdict, old_rules,
};

use crate::Exemption;

/// A change of one instance.
///
/// An owner gives the generation of its registration, so that it cannot change a later one. An operator gives none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mutation {
    /// Registers an instance.
    Register {
        /// The key of the instance.
        key: InstanceKey,
        /// Its endpoints, metadata and other properties.
        spec: InstanceSpec,
        /// Whether it may take the id from another owner.
        takeover: Takeover,
        /// Whether it depends on a lease.
        lifetime: Lifetime,
        /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
        registered_at_ms: u64,
    },
    /// Changes parts of the spec.
    Update {
        /// The instance.
        key: InstanceKey,
        /// The generation to change. Any, if absent.
        generation: Option<Generation>,
        /// The changes.
        patch: InstancePatch,
    },
    /// Removes an instance.
    Deregister {
        /// The instance.
        key: InstanceKey,
        /// The generation to remove. Any, if absent.
        generation: Option<Generation>,
    },
    /// Sets the intended availability. Without a generation, it must leave the minimum of available instances.
    SetAvailability {
        /// The instance.
        key: InstanceKey,
        /// The new availability.
        availability: Availability,
        /// Time of draining, after which the instance is disabled. Unlimited, if absent. Ignored unless it drains.
        drain: Option<DrainTime>,
        /// The generation to change. Any, if absent.
        generation: Option<Generation>,
    },
    /// Reports the result of a check that the client itself runs.
    ReportCheck {
        /// The instance.
        key: InstanceKey,
        /// The generation that was checked. Any, if absent.
        generation: Option<Generation>,
        /// The check.
        check: CheckName,
        /// The result.
        verdict: Verdict,
        /// Output of the check.
        output: CheckOutput,
    },
    /// Sets the intended availability of any generation, without regard to the minimum of the service.
    ForceAvailability {
        /// The instance.
        key: InstanceKey,
        /// The new availability.
        availability: Availability,
        /// Time of draining, after which the instance is disabled. Unlimited, if absent. Ignored unless it drains.
        drain: Option<DrainTime>,
        /// Why the minimum does not apply.
        exemption: Exemption,
    },
}

// === impl Mutation ===

impl Mutation {
    /// The key of the instance.
    pub fn key(&self) -> &InstanceKey {
        match self {
            Self::Register { key, .. }
            | Self::Update { key, .. }
            | Self::Deregister { key, .. }
            | Self::SetAvailability { key, .. }
            | Self::ForceAvailability { key, .. }
            | Self::ReportCheck { key, .. } => key,
        }
    }

    /// Whether an operator overrules the minimum of available instances.
    pub const fn is_forced(&self) -> bool {
        matches!(
            self,
            Self::ForceAvailability {
                exemption: Exemption::Force,
                ..
            }
        )
    }

    /// The permission that its sender needs.
    pub fn permission(&self) -> Permission {
        let action = match self {
            Self::Register { .. } | Self::Update { .. } | Self::Deregister { .. } | Self::ReportCheck { .. } => {
                ServiceAction::Register
            }
            Self::SetAvailability { .. } | Self::ForceAvailability { .. } => ServiceAction::SetAvailability,
        };
        Permission::Service(action, self.key().service_key())
    }

    /// The lease to which it attaches the instance. That is a use of the lease: with an instance of another caller, its
    /// holder could no longer revoke it.
    pub fn lease(&self) -> Option<LeaseId> {
        let Self::Register {
            lifetime: Lifetime::Lease(lease),
            ..
        } = self
        else {
            return None;
        };
        Some(*lease)
    }

    /// The lowest feature level that accepts the mutation.
    pub fn required_level(&self) -> FeatureLevel {
        let content = match self {
            Self::Register { spec, .. } => spec.required_level(),
            Self::Update { patch, .. } => patch.required_level(),
            Self::Deregister { .. } | Self::SetAvailability { .. } | Self::ReportCheck { .. } => FeatureLevel::ZERO,
            Self::ForceAvailability { .. } => old_rules::GOVERNANCE,
        };
        content.max(self.key().id.required_level())
    }

    /// Whether it can make the state grow. Such mutations are rejected while disks are short of space.
    pub const fn grows(&self) -> bool {
        match self {
            Self::Register { .. } | Self::Update { .. } => true,
            Self::Deregister { .. }
            | Self::SetAvailability { .. }
            | Self::ForceAvailability { .. }
            | Self::ReportCheck { .. } => false,
        }
    }
}
