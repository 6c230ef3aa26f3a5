//! The permissions that requests need.

use std::fmt;

use crate::{AnyOverrideTarget, GuardScope, NamespaceName, ServiceKey};

/// The action of a request on a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServiceAction {
    /// Reads instances, overrides or settings.
    Read,
    /// Registers, updates or deregisters instances, or reports their checks.
    Register,
    /// Sets the availability of an instance, which both its registrant and an operator may do.
    SetAvailability,
    /// Changes overrides, settings or guards.
    Operate,
}

/// The action of a request on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ClusterAction {
    /// Reads status details, leases, metrics and the progress of upgrades.
    Read,
    /// Changes members, leadership or the feature level.
    Manage,
    /// Manages roles, tokens and the enforcement of access control.
    ManageAccess,
}

/// A permission that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Permission {
    /// An action on one service.
    Service(ServiceAction, ServiceKey),
    /// An action on all services of a namespace.
    Namespace(ServiceAction, NamespaceName),
    /// An action on all services.
    AllServices(ServiceAction),
    /// An action on any service: it does not matter which.
    AnyService(ServiceAction),
    /// An action on the cluster.
    Cluster(ClusterAction),
    /// Only a valid token.
    Token,
}

// === impl ServiceAction ===

impl ServiceAction {
    /// The rule that grants the action, as it is written in a role.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Register => "register",
            Self::SetAvailability => "register or operate",
            Self::Operate => "operate",
        }
    }
}

// === impl ClusterAction ===

impl ClusterAction {
    /// The rule that grants the action, as it is written in a role.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "cluster-read",
            Self::Manage => "cluster-manage",
            Self::ManageAccess => "access-manage",
        }
    }
}

// === impl Permission ===

impl Permission {
    /// The permission to change an override.
    pub fn to_operate(target: &AnyOverrideTarget) -> Self {
        match target.service_key() {
            Some(service) => Self::Service(ServiceAction::Operate, service),
            None => Self::Namespace(ServiceAction::Operate, target.namespace().clone()),
        }
    }

    /// The permission to raise or drop a guard.
    pub fn to_guard(scope: &GuardScope) -> Self {
        match scope {
            GuardScope::Service(key) => Self::Service(ServiceAction::Operate, key.clone()),
            GuardScope::Namespace(namespace) => Self::Namespace(ServiceAction::Operate, namespace.clone()),
            GuardScope::Zone(_) | GuardScope::Cluster => Self::AllServices(ServiceAction::Operate),
        }
    }
}

/// The rule that grants the permission.
impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(action, key) => write!(f, "{} {}/{}", action.as_str(), key.namespace, key.service),
            Self::Namespace(action, namespace) => write!(f, "{} {namespace}/*", action.as_str()),
            Self::AllServices(action) => write!(f, "{} */*", action.as_str()),
            Self::AnyService(action) => write!(f, "{} on any service", action.as_str()),
            Self::Cluster(action) => f.write_str(action.as_str()),
            Self::Token => f.write_str("a valid token"),
        }
    }
}
