//! Strict leases, which hold locks.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{
    Role,
    keys::{Key, KeyAction, KeyPattern, KeyPermission, KeyScope, LockDelay},
    limits::PATTERNS_PER_LEASE_MAX,
};

use crate::ConsulSession;

/// What distinguishes a strict lease from others. It holds keys instead of instances, and its lapse is final.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrictLease {
    pub(crate) lock_delay: LockDelay,
    /// The `key-write` patterns that the caller had when it granted the lease, sorted. Empty if it had none.
    pub(crate) grantor: Vec<KeyPattern>,
    /// Whether the lease has lost its keys before it lapsed. It is no longer renewed, and remains only so that the
    /// lessor measures when its holder must have noticed that.
    pub(crate) has_ended: bool,
    pub(crate) keys: BTreeSet<Key>,
    pub(crate) session: Option<Arc<ConsulSession>>,
}

fn write_patterns(roles: &[Role]) -> impl Iterator<Item = &KeyPattern> {
    roles.iter().flat_map(|role| role.key_patterns(KeyAction::Write))
}

impl StrictLease {
    /// A lease without keys, granted by a caller with these roles.
    pub(crate) fn new(lock_delay: LockDelay, roles: &[Role]) -> Self {
        let sorted: BTreeSet<&KeyPattern> = write_patterns(roles).collect();
        Self {
            lock_delay,
            grantor: sorted.into_iter().take(PATTERNS_PER_LEASE_MAX).cloned().collect(),
            has_ended: false,
            keys: BTreeSet::new(),
            session: None,
        }
    }

    /// The keys that the lease holds, in order.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.keys.iter()
    }

    /// Whether the grantor may write a key: by its current roles if they are known, or else by the recorded patterns.
    /// A record that is empty or may be incomplete allows all keys.
    pub(crate) fn grantor_may_write(&self, key: &Key, roles: Option<&[Role]>) -> bool {
        let scope = KeyScope::from(key.clone());
        let allows = |pattern: &KeyPattern| pattern.restrict(&scope).is_some();
        match roles {
            Some(roles) => write_patterns(roles).any(allows),
            None => !(1..PATTERNS_PER_LEASE_MAX).contains(&self.grantor.len()) || self.grantor.iter().any(allows),
        }
    }

    /// Whether a caller with these roles may use the lease. It must be allowed to write all its keys. While there are
    /// none, its `key-write` patterns must cover those of the grantor: a key that it adds could end the whole lease.
    pub(super) fn may_be_used_by(&self, roles: &[Role]) -> bool {
        if self.keys.is_empty() {
            let is_covered = |granted: &KeyPattern| write_patterns(roles).any(|own| own.covers(granted));
            return write_patterns(roles).next().is_some() && self.grantor.iter().all(is_covered);
        }
        self.keys.iter().all(|key| {
            let permission = KeyPermission::Scope(KeyAction::Write, key.clone().into()).into();
            roles.iter().any(|role| role.allows(&permission))
        })
    }
}
