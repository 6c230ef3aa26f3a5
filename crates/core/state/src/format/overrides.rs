//! Stored format of overrides. The target of a version has a type of its own, which came with feature level 3.

use quorate_model::{
    AnyOverrideTarget::{self, InstanceOrZone, Version},
    ExpiresAfter, InvalidValue, LogTime, NamespaceName, Override, OverrideSpec, OverrideTarget, Revision, ServiceName,
    VersionEffect, VersionTarget, Weight,
};
use serde::{Deserialize, Serialize};

use super::{
    ObjectV1,
    command::CommandV1,
    governance::{GovernanceCommandV1, GovernanceObjectV1},
    mirror::mirror,
    value::{KeyV1, ServiceKeyV1, Text, optional_text, parse_optional, text},
};
use crate::Command;

/// A stored target.
pub(crate) trait TargetV1 {
    fn parse(self) -> Result<AnyOverrideTarget, InvalidValue>;
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum OverrideTargetV1 {
    Disable {
        key: KeyV1,
    },
    Weight {
        key: KeyV1,
    },
    ZoneOut {
        namespace: Text,
        service: Option<Text>,
        zone: Text,
    },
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
struct OverrideSpecV1<T> {
    target: T,
    weight: Option<u16>,
    reason: Text,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SetOverrideV1<T> {
    spec: OverrideSpecV1<T>,
    expires_after_ms: Option<u64>,
    set_at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OverrideV1<T> {
    spec: OverrideSpecV1<T>,
    revision: u64,
    set_at_ms: u64,
    expires_at_ms: Option<u64>,
}

mirror!(VersionEffect, VersionEffectV1: Disable, Weight);

pub(super) fn set_override_v1(spec: &OverrideSpec, expiry: Option<ExpiresAfter>, at_ms: u64, force: bool) -> CommandV1 {
    match spec.target() {
        InstanceOrZone(target) if force => {
            let set = SetOverrideV1::new(target.into(), spec, expiry, at_ms);
            CommandV1::Governance(GovernanceCommandV1::ForceOverride(set))
        }
        InstanceOrZone(target) => CommandV1::SetOverride(SetOverrideV1::new(target.into(), spec, expiry, at_ms)),
        Version(target) => {
            let set = SetOverrideV1::new(target.into(), spec, expiry, at_ms);
            CommandV1::Governance(GovernanceCommandV1::SetVersionOverride { set, force })
        }
    }
}

pub(super) fn clear_override_v1(target: &AnyOverrideTarget, force: bool) -> CommandV1 {
    CommandV1::Governance(match (target, force) {
        (InstanceOrZone(target), false) => return CommandV1::ClearOverride { target: target.into() },
        (InstanceOrZone(target), true) => GovernanceCommandV1::ForceClearOverride(target.into()),
        (Version(target), false) => GovernanceCommandV1::ClearVersionOverride(target.into()),
        (Version(target), true) => GovernanceCommandV1::ForceClearVersionOverride(target.into()),
    })
}

pub(super) fn parse_clearing(target: impl TargetV1, force: bool) -> Result<Command, InvalidValue> {
    target.parse().map(|target| Command::ClearOverride { target, force })
}

// === impl OverrideTargetV1 ===

impl From<&OverrideTarget> for OverrideTargetV1 {
    fn from(target: &OverrideTarget) -> Self {
        match target {
            OverrideTarget::Disable { key } => Self::Disable { key: key.into() },
            OverrideTarget::Weight { key } => Self::Weight { key: key.into() },
            OverrideTarget::ZoneOut {
                namespace,
                service,
                zone,
            } => Self::ZoneOut {
                namespace: text(namespace),
                service: optional_text(service.as_ref()),
                zone: text(zone),
            },
        }
    }
}

impl TargetV1 for OverrideTargetV1 {
    fn parse(self) -> Result<AnyOverrideTarget, InvalidValue> {
        Ok(InstanceOrZone(match self {
            Self::Disable { key } => OverrideTarget::Disable { key: key.try_into()? },
            Self::Weight { key } => OverrideTarget::Weight { key: key.try_into()? },
            Self::ZoneOut {
                namespace,
                service,
                zone,
            } => OverrideTarget::ZoneOut {
                namespace: NamespaceName::try_from(namespace)?,
                service: parse_optional::<ServiceName>(service)?,
                zone: zone.try_into()?,
            },
        }))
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

impl TargetV1 for VersionTargetV1 {
    fn parse(self) -> Result<AnyOverrideTarget, InvalidValue> {
        Ok(VersionTarget::new(self.service.try_into()?, self.version.try_into()?, self.effect.into()).into())
    }
}

// === impl OverrideSpecV1 ===

impl<T: TargetV1> OverrideSpecV1<T> {
    fn new(target: T, spec: &OverrideSpec) -> Self {
        let weight = spec.weight().map(Weight::get);
        let reason = text(spec.reason());
        Self { target, weight, reason }
    }

    fn parse(self) -> Result<OverrideSpec, InvalidValue> {
        let weight = self.weight.map(Weight::new);
        OverrideSpec::new(self.target.parse()?, weight, self.reason.try_into()?)
    }
}

// === impl SetOverrideV1 ===

impl<T: TargetV1> SetOverrideV1<T> {
    fn new(target: T, spec: &OverrideSpec, expires_after: Option<ExpiresAfter>, set_at_ms: u64) -> Self {
        Self {
            spec: OverrideSpecV1::new(target, spec),
            expires_after_ms: expires_after.map(ExpiresAfter::as_ms),
            set_at_ms,
        }
    }

    pub(super) fn parse(self, force: bool) -> Result<Command, InvalidValue> {
        Ok(Command::SetOverride {
            spec: self.spec.parse()?,
            expires_after: self.expires_after_ms.map(ExpiresAfter::from_ms).transpose()?,
            set_at_ms: self.set_at_ms,
            force,
        })
    }
}

// === impl OverrideV1 ===

impl<T: TargetV1> OverrideV1<T> {
    fn new(target: T, current: &Override) -> Self {
        Self {
            spec: OverrideSpecV1::new(target, &current.spec),
            revision: current.revision.get(),
            set_at_ms: current.set_at_ms,
            expires_at_ms: current.expires_at.map(LogTime::as_ms),
        }
    }

    pub(super) fn parse(self) -> Result<Override, InvalidValue> {
        let revision = Revision::new(self.revision);
        let expires_at = self.expires_at_ms.map(LogTime::from_ms);
        Ok(Override::new(self.spec.parse()?, revision, self.set_at_ms, expires_at))
    }
}

impl From<&Override> for ObjectV1 {
    fn from(current: &Override) -> Self {
        match current.spec.target() {
            InstanceOrZone(target) => Self::Override(OverrideV1::new(target.into(), current)),
            Version(target) => {
                let stored = OverrideV1::new(target.into(), current);
                Self::Governance(GovernanceObjectV1::VersionOverride(stored))
            }
        }
    }
}
