//! Changes of a log entry as watchers see them.

use crate::{EffectiveState, GuardCause, GuardScope, InstanceKey, ResolvedInstance, Revision, ServiceKey, WatchScope};

/// The old and the new value of an instance. At least one of them exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceChange {
    /// The old value. Absent for a new instance.
    pub before: Option<ResolvedInstance>,
    /// The new value. Absent for a removed instance.
    pub after: Option<ResolvedInstance>,
}

/// A guard that was raised or dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuardChange {
    /// The scope of the guard.
    pub scope: GuardScope,
    /// For a zone: the services with lapsed instances there, in order.
    pub services: Vec<ServiceKey>,
    /// The raised guard. Absent if it was dropped.
    pub raised: Option<GuardNotice>,
}

/// A raised guard as watchers see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuardNotice {
    /// The revision at which it was raised.
    pub revision: Revision,
    /// Why it was raised.
    pub cause: GuardCause,
    /// Number of suspect instances in the scope.
    pub suspect: usize,
    /// Number of instances in the scope that are attached to leases.
    pub leased: usize,
    /// Time until it drops at the latest, in milliseconds of log time.
    pub remaining_ms: u64,
}

/// All changes of one log entry that are relevant to watchers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The changed instances, in the order of their keys.
    pub instances: Vec<InstanceChange>,
    /// The changed guards.
    pub guards: Vec<GuardChange>,
    /// Scopes with too many changes to list: their watchers have to resync.
    ///
    /// The field keeps its name from the first release, because a field cannot have a deprecated alias.
    pub anew: Vec<Resync>,
}

/// A scope in which watchers have to resync: they need the whole state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resync {
    /// These services.
    Scope(WatchScope),
    /// All services.
    All,
}

// === impl InstanceChange ===

impl InstanceChange {
    /// The key of the instance.
    ///
    /// # Panics
    ///
    /// If both values are absent, which never happens.
    pub fn key(&self) -> &InstanceKey {
        let either = self.after.as_ref().or(self.before.as_ref());
        either.expect("at least one value exists").key()
    }

    /// Whether the old and the new value differ. Ignores the remaining time of a drain, which always decreases.
    pub fn has_changed(&self) -> bool {
        match (&self.before, &self.after) {
            (Some(before), Some(after)) => {
                let old_state = EffectiveState {
                    drain_remaining_ms: after.standing.drain_remaining_ms,
                    ..before.standing
                };
                before.instance != after.instance || old_state != after.standing
            }
            (None, None) => false,
            (Some(_), None) | (None, Some(_)) => true,
        }
    }
}

// === impl Changes ===

impl Changes {
    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty() && self.guards.is_empty() && self.anew.is_empty()
    }
}

// === impl GuardChange ===

impl GuardChange {
    /// Whether the guard affects the instances of a service.
    pub fn touches(&self, service: &ServiceKey) -> bool {
        match &self.scope {
            GuardScope::Service(key) => key == service,
            GuardScope::Zone(_) => self.services.binary_search(service).is_ok(),
            GuardScope::Namespace(namespace) => *namespace == service.namespace,
            GuardScope::Cluster => true,
        }
    }
}

// === impl Resync ===

impl Resync {
    /// Whether watchers of the scope `watched` have to resync.
    pub fn touches(&self, watched: &WatchScope) -> bool {
        match self {
            Self::Scope(scope) => scope.overlaps(watched),
            Self::All => true,
        }
    }
}
