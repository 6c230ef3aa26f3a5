//! The target of an override of any kind, and versions as targets.

use std::fmt;

use crate::{InstanceKey, NamespaceName, OverrideKind, OverrideTarget, ServiceKey, ServiceName, Version};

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

// === impl AnyOverrideTarget ===

impl AnyOverrideTarget {
    /// The effect on the instances.
    pub const fn kind(&self) -> OverrideKind {
        match self {
            Self::InstanceOrZone(target) => target.kind(),
            Self::Version(target) => match target.effect {
                VersionEffect::Disable => OverrideKind::Disable,
                VersionEffect::Weight => OverrideKind::Weight,
            },
        }
    }

    /// Whether the target is a version.
    pub const fn is_version(&self) -> bool {
        matches!(self, Self::Version(_))
    }

    /// The instance, if the target is an instance.
    pub const fn instance(&self) -> Option<&InstanceKey> {
        match self {
            Self::InstanceOrZone(target) => target.instance(),
            Self::Version(_) => None,
        }
    }

    /// The namespace.
    pub const fn namespace(&self) -> &NamespaceName {
        match self {
            Self::InstanceOrZone(target) => target.namespace(),
            Self::Version(target) => &target.service.namespace,
        }
    }

    /// The service. `None` for a whole namespace.
    pub const fn service(&self) -> Option<&ServiceName> {
        match self {
            Self::InstanceOrZone(target) => target.service(),
            Self::Version(target) => Some(&target.service.service),
        }
    }

    /// The service with its namespace. `None` for a whole namespace.
    pub fn service_key(&self) -> Option<ServiceKey> {
        let namespace = self.namespace().clone();
        let service = self.service()?.clone();
        Some(ServiceKey { namespace, service })
    }

    /// The id of the instance, the name of the zone, or the version.
    pub fn subject(&self) -> &str {
        match self {
            Self::InstanceOrZone(target) => target.subject(),
            Self::Version(target) => target.version.as_str(),
        }
    }
}

impl From<OverrideTarget> for AnyOverrideTarget {
    fn from(target: OverrideTarget) -> Self {
        Self::InstanceOrZone(target)
    }
}

impl From<VersionTarget> for AnyOverrideTarget {
    fn from(target: VersionTarget) -> Self {
        Self::Version(target)
    }
}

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
