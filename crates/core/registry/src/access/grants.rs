//! The permissions of a caller.

use std::cell::LazyCell;

use quorate_model::{
    ClusterAction, MirrorPermission, Permission, ReadableServices, Role, Rule, RuleAction, ServiceAction,
    keys::{KeyAction, KeyPermission, KeyScope},
};
use quorate_state::{LeaseRecord, RaisedGuard};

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
    pub(crate) fn allows(&self, permission: &Permission) -> bool {
        match self {
            Self::Everything => true,
            // A token without a rule is valid, too.
            Self::Roles(_) if *permission == Permission::Token => true,
            Self::Roles(roles) => roles.iter().any(|role| role.allows(permission)),
        }
    }

    pub(crate) fn allows_keys(&self, permission: &KeyPermission) -> bool {
        match self {
            Self::Everything => true,
            Self::Roles(roles) => roles.iter().any(|role| role.allows_keys(permission)),
        }
    }

    pub(crate) fn allows_mirror(&self, permission: &MirrorPermission) -> bool {
        match self {
            Self::Everything => true,
            Self::Roles(roles) => roles.iter().any(|role| role.allows_mirror(permission)),
        }
    }

    /// Whether the caller may change anything.
    pub(crate) fn allows_writes(&self) -> bool {
        let writes = [
            Permission::AnyService(ServiceAction::SetAvailability),
            Permission::Cluster(ClusterAction::Manage),
            Permission::Cluster(ClusterAction::ManageAccess),
        ];
        writes.iter().any(|write| self.allows(write))
            || self.allows_keys(&KeyPermission::Any(KeyAction::Write))
            || self.allows_mirror(&MirrorPermission::Any)
    }

    /// The parts of a scope that the caller may read: in order, and without overlaps.
    pub(crate) fn visible_keys(&self, scope: &KeyScope) -> Vec<KeyScope> {
        let Self::Roles(roles) = self else {
            return vec![scope.clone()];
        };
        let all_rules = roles.iter().flat_map(Role::key_rules);
        let mut parts: Vec<KeyScope> = all_rules.filter_map(|rule| rule.pattern().restrict(scope)).collect();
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
        let Self::Roles(roles) = self else {
            return ReadableServices::All;
        };
        let all_rules = roles.iter().flat_map(Role::rules);
        ReadableServices::matching(all_rules.filter_map(|rule| match rule {
            Rule::Service(_, pattern) => Some(pattern.clone()),
            Rule::Cluster(_) => None,
        }))
    }

    /// The services that the caller may operate.
    pub(crate) fn operable(&self) -> ReadableServices {
        let Self::Roles(roles) = self else {
            return ReadableServices::All;
        };
        let all_rules = roles.iter().flat_map(Role::rules);
        ReadableServices::matching(all_rules.filter_map(|rule| match rule {
            Rule::Service(RuleAction::Operate, pattern) => Some(pattern.clone()),
            Rule::Service(..) | Rule::Cluster(_) => None,
        }))
    }

    /// The services whose guards the caller may see: all with the permission to read the cluster, whose metrics
    /// contain them.
    pub(crate) fn readable_for_guards(&self) -> ReadableServices {
        if self.allows(&Permission::Cluster(ClusterAction::Read)) {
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
                (guard.suspect, guard.leased) = (0, 0);
            }
            guard
        });
        visible.collect()
    }

    /// The rules, as text.
    pub(crate) fn rules(&self) -> Vec<String> {
        self.texts(Role::rules)
    }

    /// The rules for keys, as text.
    pub(crate) fn key_rules(&self) -> Vec<String> {
        self.texts(Role::key_rules)
    }

    /// The rules for mirrors, as text.
    pub(crate) fn mirror_rules(&self) -> Vec<String> {
        self.texts(Role::mirror_rules)
    }

    fn texts<R: Ord + ToString>(&self, rules_of: fn(&Role) -> &[R]) -> Vec<String> {
        let admin = [Role::admin()];
        let granted = match self {
            Self::Everything => admin.as_slice(),
            Self::Roles(roles) => roles,
        };
        let mut rules: Vec<&R> = granted.iter().flat_map(rules_of).collect();
        rules.sort();
        rules.dedup();
        rules.into_iter().map(ToString::to_string).collect()
    }
}
