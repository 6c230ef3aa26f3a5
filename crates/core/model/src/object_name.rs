//! The names of the objects that `quorate apply` manages.

use std::{fmt, str::FromStr};

use crate::{
    ClusterAction, InvalidValue, IssuerName, Permission, RoleName, ServiceAction, ServiceKey, keys::KeyPattern,
};

/// An object that a file can define. An object may refer to those of earlier variants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectName {
    /// A role.
    Role(RoleName),
    /// An issuer.
    Issuer(IssuerName),
    /// The quota of a pattern.
    Quota(KeyPattern),
    /// The settings of a service.
    Service(ServiceKey),
}

impl ObjectName {
    /// The permission to change the object.
    pub fn permission(&self) -> Permission {
        match self {
            Self::Role(_) | Self::Issuer(_) => Permission::Cluster(ClusterAction::ManageAccess),
            Self::Quota(_) => Permission::Cluster(ClusterAction::Manage),
            Self::Service(key) => Permission::Service(ServiceAction::Operate, key.clone()),
        }
    }
}

impl FromStr for ObjectName {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let invalid = |advice| InvalidValue::new("object", format!("{text:?} is unknown; {advice}"));
        match text.split_once(' ') {
            Some(("role", name)) => name.parse().map(Self::Role),
            Some(("issuer", name)) => name.parse().map(Self::Issuer),
            Some(("quota", pattern)) => pattern.parse().map(Self::Quota),
            Some(("service", key)) => {
                let (namespace, service) = key.split_once('/').ok_or_else(|| invalid("write NAMESPACE/SERVICE"))?;
                Ok(Self::Service(ServiceKey {
                    namespace: namespace.parse()?,
                    service: service.parse()?,
                }))
            }
            Some(_) | None => Err(invalid("write role, issuer, quota or service, and a name")),
        }
    }
}

/// Such as `role web` or `service default/web`. The replicated state contains this text.
impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(name) => write!(f, "role {name}"),
            Self::Issuer(name) => write!(f, "issuer {name}"),
            Self::Quota(pattern) => write!(f, "quota {pattern}"),
            Self::Service(key) => write!(f, "service {}/{}", key.namespace, key.service),
        }
    }
}
