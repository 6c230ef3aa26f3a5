//! Commands about the minimum of available instances and the overrides of versions.

use std::fmt;

use quorate_model::{
    AnyOverrideTarget, ExpiresAfter, MinAvailable, OverrideSpec, Permission, ServiceAction, ServiceKey, SettingsPatch,
    VersionOverrideSpec, VersionTarget,
};

/// A command of an operator that needs [`FeatureLevel::GOVERNANCE`](quorate_model::FeatureLevel::GOVERNANCE).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GovernanceCommand {
    /// Like [`Command::SetServiceSettings`](crate::Command::SetServiceSettings), and also sets the minimum.
    SetMinimum {
        /// The service. It may have no instances.
        service: ServiceKey,
        /// The new minimum.
        min_available: MinAvailable,
        /// The other settings to change.
        patch: SettingsPatch,
        /// Whether to reset the remaining settings to the defaults.
        reset: bool,
    },
    /// Like [`Command::SetOverride`](crate::Command::SetOverride), but ignores minimums.
    ForceOverride {
        /// Target, weight and reason.
        spec: OverrideSpec,
        /// Time until it expires. Never, if absent.
        expires_after: Option<ExpiresAfter>,
        /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
        set_at_ms: u64,
    },
    /// Sets an override of a version. Replaces the override with the same target.
    SetVersionOverride {
        /// Target, weight and reason.
        spec: VersionOverrideSpec,
        /// Time until it expires. Never, if absent.
        expires_after: Option<ExpiresAfter>,
        /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
        set_at_ms: u64,
        /// Whether it may leave fewer available instances than the minimum, or none.
        force: bool,
    },
    /// Removes an override of a version.
    ClearVersionOverride(VersionTarget),
    /// Removes an override, and ignores minimums. Needs feature level 4.
    ForceClearOverride(AnyOverrideTarget),
}

/// Why the minimum does not apply to a change of an availability.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exemption {
    /// An operator overrules the minimum.
    Force,
    /// The request uses the API of another registry. Its clients have no generations, and do not expect a refusal.
    ForeignApi,
}

/// A service that a refused change would have left with too few available instances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// The service.
    pub service: ServiceKey,
    /// The available instances that would remain.
    pub remaining: u32,
    /// The available instances that must remain.
    pub required: u32,
}

// === impl GovernanceCommand ===

impl GovernanceCommand {
    /// The permission that its sender needs.
    pub(crate) fn permission(&self) -> Permission {
        let service = match self {
            Self::ForceOverride { spec, .. } => return Permission::to_override(spec.target()),
            Self::SetMinimum { service, .. } => service,
            Self::SetVersionOverride { spec, .. } => &spec.target().service,
            Self::ForceClearOverride(AnyOverrideTarget::InstanceOrZone(target)) => {
                return Permission::to_override(target);
            }
            Self::ClearVersionOverride(target) | Self::ForceClearOverride(AnyOverrideTarget::Version(target)) => {
                &target.service
            }
        };
        Permission::Service(ServiceAction::Operate, service.clone())
    }
}

// === impl Shortfall ===

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} would have {} and needs {}",
            self.service, self.remaining, self.required
        )
    }
}
