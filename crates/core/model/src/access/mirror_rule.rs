//! Rules for mirrors, and the permissions that they grant.

use std::{fmt, str::FromStr};

use super::{ServicePattern, pattern::NamePattern};
use crate::{InvalidValue, NamespaceName, OriginName, ServiceKey};

/// Allows writing the copies of an origin in some services, such as `mirror east default/*`. The origin may end with
/// `*` too. The rule does not include reading other instances.
///
/// The replicated state contains the rules of a role in the order of this type, as text. So neither may change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MirrorRule {
    origin: NamePattern,
    services: ServicePattern,
}

/// A permission for copies that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MirrorPermission {
    /// For the copies of an origin in one service.
    Service(OriginName, ServiceKey),
    /// For the copies of an origin in any service of a namespace: it does not matter which.
    InNamespace(OriginName, NamespaceName),
    /// For any copies.
    Any,
}

// === impl MirrorRule ===

impl MirrorRule {
    /// `mirror * */*`.
    pub(super) fn everything() -> Self {
        Self {
            origin: NamePattern::all(),
            services: ServicePattern::all(),
        }
    }

    /// Whether the rule alone grants a permission.
    pub fn allows(&self, permission: &MirrorPermission) -> bool {
        let has = |origin: &OriginName| self.origin.matches(origin.as_str());
        match permission {
            MirrorPermission::Service(origin, service) => has(origin) && self.services.matches(service),
            MirrorPermission::InNamespace(origin, namespace) => has(origin) && self.services.reaches(namespace),
            MirrorPermission::Any => true,
        }
    }
}

impl FromStr for MirrorRule {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let words: Vec<&str> = text.split_ascii_whitespace().take(4).collect();
        let ["mirror", origin, services] = words[..] else {
            let advice = "write mirror with an origin and a pattern, such as \"mirror east default/*\"";
            return Err(InvalidValue::new("rule", format!("{text:?} is unknown; {advice}")));
        };
        Ok(Self {
            origin: NamePattern::parse(origin, |name| OriginName::try_from(name).map(drop))?,
            services: services.parse()?,
        })
    }
}

impl fmt::Display for MirrorRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "mirror {} {}", self.origin, self.services)
    }
}

// === impl MirrorPermission ===

/// A rule that grants the permission, with placeholders if any will do.
impl fmt::Display for MirrorPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(origin, key) => write!(f, "mirror {origin} {}/{}", key.namespace, key.service),
            Self::InNamespace(origin, namespace) => write!(f, "mirror {origin} {namespace}/*"),
            Self::Any => f.write_str("mirror ORIGIN NAMESPACE/SERVICE"),
        }
    }
}
