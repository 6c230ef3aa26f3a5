//! Stored format of minimums of available instances and of overrides of versions.

use quorate_model::{
    AnyOverrideTarget, ExpiresAfter, InvalidValue, LogTime, MinAvailable, Revision, ServiceKey, VersionEffect,
    VersionOverride, VersionOverrideSpec, VersionTarget, Weight,
};
use serde::{Deserialize, Serialize};

use super::{
    ObjectV1,
    mirror::mirror,
    overrides::{OverrideSpecV1, OverrideTargetV1},
    settings::SettingsPatchV1,
    value::{ServiceKeyV1, Text, text},
};
use crate::{Exemption, GovernanceCommand, Shortfall};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GovernanceCommandV1 {
    SetMinimum {
        service: ServiceKeyV1,
        min_available: u32,
        patch: SettingsPatchV1,
        reset: bool,
    },
    ForceOverride {
        spec: OverrideSpecV1,
        expires_after_ms: Option<u64>,
        set_at_ms: u64,
    },
    SetVersionOverride {
        spec: VersionSpecV1,
        expires_after_ms: Option<u64>,
        set_at_ms: u64,
        force: bool,
    },
    ClearVersionOverride(VersionTargetV1),
    ForceClearOverride(OverrideTargetV1),
    ForceClearVersionOverride(VersionTargetV1),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GovernanceObjectV1 {
    Minimum(ServiceKeyV1, u32),
    VersionOverride {
        spec: VersionSpecV1,
        revision: u64,
        set_at_ms: u64,
        expires_at_ms: Option<u64>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VersionSpecV1 {
    target: VersionTargetV1,
    weight: Option<u16>,
    reason: Text,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VersionTargetV1 {
    service: ServiceKeyV1,
    version: Text,
    effect: VersionEffectV1,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum VersionEffectV1 {
    Disable,
    Weight,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ExemptionV1 {
    Force,
    ForeignApi,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ShortfallV1 {
    service: ServiceKeyV1,
    remaining: u32,
    required: u32,
}

/// A validated object.
#[derive(Debug)]
pub(crate) enum GovernanceObject {
    Minimum(ServiceKey, MinAvailable),
    VersionOverride(VersionOverride),
}

mirror!(VersionEffect, VersionEffectV1: Disable, Weight);
mirror!(Exemption, ExemptionV1: Force, ForeignApi);

// === impl GovernanceCommandV1 ===

impl From<&GovernanceCommand> for GovernanceCommandV1 {
    fn from(command: &GovernanceCommand) -> Self {
        match command {
            GovernanceCommand::SetMinimum {
                service,
                min_available,
                patch,
                reset,
            } => Self::SetMinimum {
                service: service.into(),
                min_available: min_available.get().into(),
                patch: patch.into(),
                reset: *reset,
            },
            GovernanceCommand::ForceOverride {
                spec,
                expires_after,
                set_at_ms,
            } => Self::ForceOverride {
                spec: spec.into(),
                expires_after_ms: expires_after.map(ExpiresAfter::as_ms),
                set_at_ms: *set_at_ms,
            },
            GovernanceCommand::SetVersionOverride {
                spec,
                expires_after,
                set_at_ms,
                force,
            } => Self::SetVersionOverride {
                spec: spec.into(),
                expires_after_ms: expires_after.map(ExpiresAfter::as_ms),
                set_at_ms: *set_at_ms,
                force: *force,
            },
            GovernanceCommand::ClearVersionOverride(target) => Self::ClearVersionOverride(target.into()),
            GovernanceCommand::ForceClearOverride(target) => match target {
                AnyOverrideTarget::InstanceOrZone(target) => Self::ForceClearOverride(target.into()),
                AnyOverrideTarget::Version(target) => Self::ForceClearVersionOverride(target.into()),
            },
        }
    }
}

impl TryFrom<GovernanceCommandV1> for GovernanceCommand {
    type Error = InvalidValue;

    fn try_from(command: GovernanceCommandV1) -> Result<Self, InvalidValue> {
        Ok(match command {
            GovernanceCommandV1::SetMinimum {
                service,
                min_available,
                patch,
                reset,
            } => Self::SetMinimum {
                service: service.try_into()?,
                min_available: min_available.try_into()?,
                patch: patch.try_into()?,
                reset,
            },
            GovernanceCommandV1::ForceOverride {
                spec,
                expires_after_ms,
                set_at_ms,
            } => Self::ForceOverride {
                spec: spec.try_into()?,
                expires_after: expires_after_ms.map(ExpiresAfter::from_ms).transpose()?,
                set_at_ms,
            },
            GovernanceCommandV1::SetVersionOverride {
                spec,
                expires_after_ms,
                set_at_ms,
                force,
            } => Self::SetVersionOverride {
                spec: spec.parse()?,
                expires_after: expires_after_ms.map(ExpiresAfter::from_ms).transpose()?,
                set_at_ms,
                force,
            },
            GovernanceCommandV1::ClearVersionOverride(target) => Self::ClearVersionOverride(target.parse()?),
            GovernanceCommandV1::ForceClearOverride(target) => {
                Self::ForceClearOverride(AnyOverrideTarget::InstanceOrZone(target.try_into()?))
            }
            GovernanceCommandV1::ForceClearVersionOverride(target) => {
                Self::ForceClearOverride(AnyOverrideTarget::Version(target.parse()?))
            }
        })
    }
}

// === impl GovernanceObjectV1 ===

impl ObjectV1 {
    pub(crate) fn minimum(service: &ServiceKey, minimum: MinAvailable) -> Self {
        Self::Governance(GovernanceObjectV1::Minimum(service.into(), minimum.get().into()))
    }
}

impl From<&VersionOverride> for ObjectV1 {
    fn from(current: &VersionOverride) -> Self {
        Self::Governance(GovernanceObjectV1::VersionOverride {
            spec: (&current.spec).into(),
            revision: current.revision.get(),
            set_at_ms: current.set_at_ms,
            expires_at_ms: current.expires_at.map(LogTime::as_ms),
        })
    }
}

impl TryFrom<GovernanceObjectV1> for GovernanceObject {
    type Error = InvalidValue;

    fn try_from(object: GovernanceObjectV1) -> Result<Self, InvalidValue> {
        Ok(match object {
            GovernanceObjectV1::Minimum(service, minimum) => Self::Minimum(service.try_into()?, minimum.try_into()?),
            GovernanceObjectV1::VersionOverride {
                spec,
                revision,
                set_at_ms,
                expires_at_ms,
            } => {
                let (revision, expires_at) = (Revision::new(revision), expires_at_ms.map(LogTime::from_ms));
                Self::VersionOverride(VersionOverride::new(spec.parse()?, revision, set_at_ms, expires_at))
            }
        })
    }
}

// === impl VersionSpecV1 ===

impl From<&VersionOverrideSpec> for VersionSpecV1 {
    fn from(spec: &VersionOverrideSpec) -> Self {
        Self {
            target: spec.target().into(),
            weight: spec.weight().map(Weight::get),
            reason: text(spec.reason()),
        }
    }
}

impl VersionSpecV1 {
    fn parse(self) -> Result<VersionOverrideSpec, InvalidValue> {
        VersionOverrideSpec::new(
            self.target.parse()?,
            self.weight.map(Weight::new),
            self.reason.try_into()?,
        )
    }
}

// === impl VersionTargetV1 ===

impl From<&VersionTarget> for VersionTargetV1 {
    fn from(target: &VersionTarget) -> Self {
        Self {
            service: (&target.service).into(),
            version: text(&target.version),
            effect: target.effect.into(),
        }
    }
}

impl VersionTargetV1 {
    fn parse(self) -> Result<VersionTarget, InvalidValue> {
        Ok(VersionTarget::new(
            self.service.try_into()?,
            self.version.try_into()?,
            self.effect.into(),
        ))
    }
}

// === impl ShortfallV1 ===

impl From<&Shortfall> for ShortfallV1 {
    fn from(shortfall: &Shortfall) -> Self {
        Self {
            service: (&shortfall.service).into(),
            remaining: shortfall.remaining,
            required: shortfall.required,
        }
    }
}

impl ShortfallV1 {
    pub(super) fn parse(self) -> Result<Shortfall, InvalidValue> {
        Ok(Shortfall {
            service: self.service.try_into()?,
            remaining: self.remaining,
            required: self.required,
        })
    }
}
