//! Targets of watches, and reasons for resets.

use std::fmt;

use crate::{AnyOverrideTarget, Epoch, Filter, NamePrefix, NamespaceName, OverrideTarget, Revision, ServiceKey};

/// Which services are watched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WatchScope {
    /// One service, which need not exist.
    Service(ServiceKey),
    /// Services of a namespace with a common name prefix.
    Prefix(NamespaceName, NamePrefix),
    /// All services of a namespace.
    Namespace(NamespaceName),
}

/// What a subscription watches: instances of some services.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct WatchTarget {
    /// The services.
    pub scope: WatchScope,
    /// Selects the instances.
    pub filter: Filter,
}

/// The state that a client already has, from which its watch resumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResumePoint {
    /// Its epoch. If absent, the epoch of the cluster is assumed.
    pub epoch: Option<Epoch>,
    /// Its revision.
    pub revision: Revision,
}

/// Why a watcher gets the whole state again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ResetReason {
    /// The subscription is new. A resumed one also counts as new if the watcher may read only a part of its scope, and
    /// any role has lost a rule or any token was revoked since its revision.
    New,
    /// Changes since the watcher's revision are no longer available. A member retains a limited history, and nothing
    /// from before its start or the last snapshot that it installed.
    Compacted,
    /// The watcher's revision is of another epoch.
    Epoch,
    /// The cluster has not reached the watcher's revision.
    Ahead,
    /// The history dropped changes before the watcher read them: it reads too slowly, or large entries took more than
    /// three quarters of the history.
    Slow,
    /// The member has installed a snapshot.
    Installed,
    /// One revision has more changes than are sent individually: more than 16,384 instances, or more than fit into the
    /// queue of the hub. That resets the watches of the changed services. An override of a zone or a guard that covers
    /// so many instances resets all watches that it can affect.
    Large,
}

// === impl ResetReason ===

impl ResetReason {
    /// All reasons, in order.
    pub const ALL: [Self; 7] = [
        Self::New,
        Self::Compacted,
        Self::Epoch,
        Self::Ahead,
        Self::Slow,
        Self::Installed,
        Self::Large,
    ];

    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Compacted => "compacted",
            Self::Epoch => "epoch",
            Self::Ahead => "ahead",
            Self::Slow => "slow",
            Self::Installed => "installed",
            Self::Large => "large",
        }
    }
}

impl fmt::Display for ResetReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

// === impl WatchScope ===

impl WatchScope {
    /// The namespace of the services.
    pub fn namespace(&self) -> &NamespaceName {
        match self {
            Self::Service(key) => &key.namespace,
            Self::Prefix(namespace, _) | Self::Namespace(namespace) => namespace,
        }
    }

    /// Whether the scope includes a service.
    pub fn covers(&self, service: &ServiceKey) -> bool {
        match self {
            Self::Service(key) => key == service,
            Self::Prefix(namespace, prefix) => {
                *namespace == service.namespace && service.service.as_str().starts_with(prefix.as_str())
            }
            Self::Namespace(namespace) => *namespace == service.namespace,
        }
    }

    /// Whether any service could be in both scopes.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Service(key), scope) | (scope, Self::Service(key)) => scope.covers(key),
            (Self::Prefix(_, one), Self::Prefix(_, another)) => {
                self.namespace() == other.namespace()
                    && (one.as_str().starts_with(another.as_str()) || another.as_str().starts_with(one.as_str()))
            }
            (Self::Prefix(..) | Self::Namespace(_), Self::Prefix(..) | Self::Namespace(_)) => {
                self.namespace() == other.namespace()
            }
        }
    }
}

/// The services that an override affects.
impl From<&AnyOverrideTarget> for WatchScope {
    fn from(target: &AnyOverrideTarget) -> Self {
        let namespace = || Self::Namespace(target.namespace().clone());
        target.service_key().map_or_else(namespace, Self::Service)
    }
}

impl From<&OverrideTarget> for WatchScope {
    fn from(target: &OverrideTarget) -> Self {
        Self::from(&AnyOverrideTarget::from(target.clone()))
    }
}

impl fmt::Display for WatchScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(key) => key.fmt(f),
            Self::Prefix(namespace, prefix) => write!(f, "{namespace}/{prefix}*"),
            Self::Namespace(namespace) => write!(f, "{namespace}/*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(namespace: &str, name: &str) -> ServiceKey {
        ServiceKey {
            namespace: namespace.parse().unwrap(),
            service: name.parse().unwrap(),
        }
    }

    fn scopes() -> Vec<WatchScope> {
        let prefix =
            |namespace: &str, prefix: &str| WatchScope::Prefix(namespace.parse().unwrap(), prefix.parse().unwrap());
        vec![
            WatchScope::Service(service("shop", "pay")),
            WatchScope::Service(service("shop", "payments")),
            WatchScope::Service(service("lab", "pay")),
            prefix("shop", "pay"),
            prefix("shop", "paym"),
            prefix("shop", "x"),
            prefix("lab", "pay"),
            WatchScope::Namespace("shop".parse().unwrap()),
            WatchScope::Namespace("lab".parse().unwrap()),
        ]
    }

    #[test]
    fn override_affects_its_service_or_the_whole_namespace() {
        let out = |service| OverrideTarget::ZoneOut {
            namespace: "shop".parse().unwrap(),
            service,
            zone: "a".parse().unwrap(),
        };
        let key = service("shop", "pay");
        let of_one = out(Some(key.service.clone()));
        assert_eq!(WatchScope::from(&of_one), WatchScope::Service(key));
        assert_eq!(
            WatchScope::from(&out(None)),
            WatchScope::Namespace("shop".parse().unwrap())
        );
    }

    #[test]
    fn scopes_overlap_if_a_service_is_in_both() {
        let names = ["pay", "payments", "paym", "x", "xy", "else"];
        let services: Vec<ServiceKey> = ["shop", "lab"]
            .iter()
            .flat_map(|namespace| names.map(|name| service(namespace, name)))
            .collect();
        for one in scopes() {
            for another in scopes() {
                let common = services.iter().any(|key| one.covers(key) && another.covers(key));
                assert_eq!(one.overlaps(&another), common, "{one} and {another}");
            }
        }
    }
}
