//! The permissions of a caller.

use std::cell::LazyCell;

use quorate_model::{
    AnyPermission, AnyRule, ClusterAction, MirrorPermission, Permission, ReadableServices, Role, ServiceAction,
    keys::{KeyAction, KeyPattern, KeyPermission, KeyScope},
};
use quorate_state::{Access, LeaseRecord, RaisedGuard, Sender};

/// The permissions of a caller in one view.
#[derive(Debug, Clone)]
pub(crate) enum Grants {
    /// All permissions: access is not enforced, or the caller is an administrator.
    Everything,
    /// Those of its roles.
    Roles(Vec<Role>),
}

// === impl Grants ===

impl Grants {
    pub(super) fn of(sender: &Sender, access: &Access) -> Self {
        match sender {
            Sender::Administrator => Self::Everything,
            Sender::Token(_) | Sender::Jwt(_) => Self::Roles(access.roles_of(sender)),
        }
    }

    pub(crate) fn allows(&self, permission: &AnyPermission) -> bool {
        match self {
            Self::Everything => true,
            // A token without a rule is valid, too.
            Self::Roles(_) if *permission == Permission::Token.into() => true,
            Self::Roles(roles) => roles.iter().any(|role| role.allows(permission)),
        }
    }

    /// Whether the caller may change anything.
    pub(crate) fn allows_writes(&self) -> bool {
        let writes = [
            Permission::AnyService(ServiceAction::SetAvailability).into(),
            Permission::Cluster(ClusterAction::Manage).into(),
            Permission::Cluster(ClusterAction::ManageAccess).into(),
            KeyPermission::Any(KeyAction::Write).into(),
            MirrorPermission::Any.into(),
        ];
        writes.iter().any(|write| self.allows(write))
    }

    /// The keys that the caller may read, or none if it has all permissions.
    pub(crate) fn readable_key_patterns(&self) -> Option<Vec<KeyPattern>> {
        let Self::Roles(roles) = self else {
            return None;
        };
        let patterns = roles.iter().flat_map(|role| role.key_patterns(KeyAction::Read));
        Some(patterns.cloned().collect())
    }

    /// The parts of a scope that the caller may read: in order, and without overlaps.
    pub(crate) fn visible_keys(&self, scope: &KeyScope) -> Vec<KeyScope> {
        let Self::Roles(roles) = self else {
            return vec![scope.clone()];
        };
        let patterns = roles.iter().flat_map(|role| role.key_patterns(KeyAction::Read));
        let mut parts: Vec<KeyScope> = patterns.filter_map(|pattern| pattern.restrict(scope)).collect();
        // A prefix comes before all that it covers.
        parts.sort_by(|a, b| (a.range.as_str(), b.range.is_prefix()).cmp(&(b.range.as_str(), a.range.is_prefix())));
        parts.dedup_by(|next, previous| previous.range.covers(&next.range));
        parts
    }

    /// Whether the caller may use a lease, see [`LeaseRecord::may_be_used_by`].
    pub(crate) fn may_use(&self, lease: &LeaseRecord) -> bool {
        match self {
            Self::Everything => true,
            Self::Roles(roles) => lease.may_be_used_by(roles),
        }
    }

    /// The services that the caller may read. Every rule about services includes reading.
    pub(crate) fn readable(&self) -> ReadableServices {
        self.services(ServiceAction::Read)
    }

    /// The services in which the caller may register instances.
    pub(crate) fn registrable(&self) -> ReadableServices {
        self.services(ServiceAction::Register)
    }

    /// The services that the caller may operate.
    pub(crate) fn operable(&self) -> ReadableServices {
        self.services(ServiceAction::Operate)
    }

    fn services(&self, action: ServiceAction) -> ReadableServices {
        let Self::Roles(roles) = self else {
            return ReadableServices::All;
        };
        ReadableServices::matching(roles.iter().flat_map(|role| role.service_patterns(action)).cloned())
    }

    /// The services whose guards the caller may see: all with the permission to read the cluster, whose metrics
    /// contain them.
    pub(crate) fn readable_for_guards(&self) -> ReadableServices {
        if self.allows(&Permission::Cluster(ClusterAction::Read).into()) {
            return ReadableServices::All;
        }
        self.readable()
    }

    /// The guards that the caller may see. Their counts are 0 if they include instances that it may not read.
    pub(crate) fn visible_guards(&self, guards: impl IntoIterator<Item = RaisedGuard>) -> Vec<RaisedGuard> {
        // Usually there are no guards.
        let readable = LazyCell::new(|| self.readable_for_guards());
        let visible = guards.into_iter().filter(|guard| readable.shows_guard(&guard.scope));
        let visible = visible.map(|mut guard| {
            if !readable.shows_guard_counts(&guard.scope) {
                guard.suspect = 0;
                guard.leased = 0;
            }
            guard
        });
        visible.collect()
    }

    /// The rules of all roles, sorted and without duplicates.
    pub(crate) fn rules(&self) -> Vec<AnyRule> {
        let admin = [Role::admin()];
        let granted = match self {
            Self::Everything => admin.as_slice(),
            Self::Roles(roles) => roles,
        };
        let mut rules: Vec<AnyRule> = granted.iter().flat_map(Role::rules).cloned().collect();
        rules.sort();
        rules.dedup();
        rules
    }
}
