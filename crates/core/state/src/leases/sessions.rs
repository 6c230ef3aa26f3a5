//! The index of the leases that are sessions of the Consul API.

use imbl::OrdSet;
use quorate_model::{InstanceKey, LeaseId};

use super::LeaseRecord;
use crate::token_shares::TokenShares;

/// The sessions, by their ids and by the instances that they depend on. It is derived from the leases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Sessions {
    ids: OrdSet<LeaseId>,
    by_dependency: OrdSet<(InstanceKey, LeaseId)>,
    pub(crate) all: TokenShares,
    pub(crate) endless: TokenShares,
    pub(crate) dependent: TokenShares,
    /// The keys of the sessions with dependencies, beyond the first one of each.
    pub(crate) dependent_locks: TokenShares,
}

impl Sessions {
    pub(crate) fn ids(&self) -> &OrdSet<LeaseId> {
        &self.ids
    }

    /// The number of sessions that never end.
    pub(crate) fn endless(&self) -> usize {
        self.endless.total()
    }

    /// The number of sessions with dependencies.
    pub(crate) fn dependent(&self) -> usize {
        self.dependent.total()
    }

    /// The sessions that depend on an instance, in order.
    pub(crate) fn depending_on<'a>(&'a self, instance: &'a InstanceKey) -> impl Iterator<Item = LeaseId> {
        let rest = self.by_dependency.range((instance.clone(), LeaseId::new(0))..);
        rest.take_while(move |(key, _)| key == instance).map(|(_, id)| *id)
    }

    pub(super) fn insert(&mut self, record: &LeaseRecord) {
        let Some(session) = record.session() else { return };
        let id = record.lease().id;
        let token = record.token();
        self.ids.insert(id);
        self.all.add(token, 1);
        self.endless.add(token, usize::from(session.never_ends()));
        self.dependent.add(token, usize::from(!session.dependencies.is_empty()));
        self.dependent_locks.add(token, dependent_locks(record));
        for dependency in &session.dependencies {
            self.by_dependency.insert((dependency.instance.clone(), id));
        }
    }

    pub(super) fn remove(&mut self, record: &LeaseRecord) {
        let Some(session) = record.session() else { return };
        let id = record.lease().id;
        let token = record.token();
        self.ids.remove(&id);
        self.all.remove(token, 1);
        self.endless.remove(token, usize::from(session.never_ends()));
        self.dependent
            .remove(token, usize::from(!session.dependencies.is_empty()));
        self.dependent_locks.remove(token, dependent_locks(record));
        for dependency in &session.dependencies {
            self.by_dependency.remove(&(dependency.instance.clone(), id));
        }
    }
}

/// What a lease adds to [`Sessions::dependent_locks`].
pub(super) fn dependent_locks(record: &LeaseRecord) -> usize {
    let is_dependent = record.session().is_some_and(|it| !it.dependencies.is_empty());
    if is_dependent {
        record.key_count().saturating_sub(1)
    } else {
        0
    }
}
