//! Overrides of all instances of a service that have one version.

use std::fmt;

use crate::{InvalidValue, LogTime, OverrideReason, OverrideTarget, Revision, ServiceKey, Version, Weight};

/// The effect of an override of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VersionEffect {
    /// Disables the instances.
    Disable,
    /// Replaces the weight of each instance that has no override of its own weight.
    Weight,
}

/// Target of an override of a version. It identifies the override: there is at most one for each target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct VersionTarget {
    /// The service, which need not have instances.
    pub service: ServiceKey,
    /// The exact version.
    pub version: Version,
    /// The effect on the instances.
    pub effect: VersionEffect,
}

/// The target of an override of any kind. Versions sort last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AnyOverrideTarget {
    /// An instance or a zone.
    InstanceOrZone(OverrideTarget),
    /// A version.
    Version(VersionTarget),
}

/// An override of a version as the operator requests it: target, reason, and the new weight if the effect is a weight.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VersionOverrideSpec {
    target: VersionTarget,
    weight: Option<Weight>,
    reason: OverrideReason,
}

/// A stored override of a version.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct VersionOverride {
    /// Target, weight and reason.
    pub spec: VersionOverrideSpec,
    /// The revision at which it was last set.
    pub revision: Revision,
    /// Wall-clock milliseconds since the Unix epoch when it was last set; for display only.
    pub set_at_ms: u64,
    /// When it expires. Never, if absent.
    pub expires_at: Option<LogTime>,
}

// === impl AnyOverrideTarget ===

impl fmt::Display for AnyOverrideTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InstanceOrZone(target) => target.fmt(f),
            Self::Version(target) => target.fmt(f),
        }
    }
}

// === impl VersionEffect ===

impl VersionEffect {
    /// The name of the kind of override, in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disable => "version-disable",
            Self::Weight => "version-weight",
        }
    }
}

impl fmt::Display for VersionEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

// === impl VersionTarget ===

impl VersionTarget {
    /// Creates the target.
    pub const fn new(service: ServiceKey, version: Version, effect: VersionEffect) -> Self {
        Self {
            service,
            version,
            effect,
        }
    }
}

impl fmt::Display for VersionTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ServiceKey { namespace, service } = &self.service;
        write!(f, "{} {namespace}/{service}/{}", self.effect, self.version)
    }
}

// === impl VersionOverrideSpec ===

impl VersionOverrideSpec {
    /// Validates the parts together: a weight is required for [`VersionEffect::Weight`], and not allowed otherwise.
    pub fn new(target: VersionTarget, weight: Option<Weight>, reason: OverrideReason) -> Result<Self, InvalidValue> {
        let problem = match (target.effect, weight) {
            (VersionEffect::Weight, Some(_)) | (VersionEffect::Disable, None) => {
                return Ok(Self { target, weight, reason });
            }
            (VersionEffect::Weight, None) => "an override of a weight requires the new weight",
            (VersionEffect::Disable, Some(_)) => "only an override of a weight can have a weight",
        };
        Err(InvalidValue::new("override", problem))
    }

    /// The target.
    pub fn target(&self) -> &VersionTarget {
        &self.target
    }

    /// The new weight, if the effect is a weight.
    pub fn weight(&self) -> Option<Weight> {
        self.weight
    }

    /// Why it was set.
    pub fn reason(&self) -> &OverrideReason {
        &self.reason
    }
}

// === impl VersionOverride ===

impl VersionOverride {
    /// Creates it from its fields.
    pub const fn new(
        spec: VersionOverrideSpec,
        revision: Revision,
        set_at_ms: u64,
        expires_at: Option<LogTime>,
    ) -> Self {
        Self {
            spec,
            revision,
            set_at_ms,
            expires_at,
        }
    }
}
