//! The keys of the state, and their connection to leases and tokens.

use std::sync::Arc;

use quorate_model::{
    ClusterAction, LeaseId, Permission, ServiceAction, TokenId,
    keys::{ConsulSessionId, Key, KeyAction, KeyEntry, KeyPermission, KeyVersion, Stamp},
    old_rules,
};

use super::State;
use crate::{
    Event, KeyStore, LeaseRecord, Sender, SessionCounts, StrictLease,
    apply::{LeaseEnd, end_strict_lease},
    format::ObjectV1,
    keys::{KeyObject, Place},
};

impl State {
    /// The keys.
    pub fn keys(&self) -> &KeyStore {
        &self.keys
    }

    /// A strict lease, unless it has ended.
    pub fn strict_lease(&self, id: LeaseId) -> Option<&StrictLease> {
        self.leases.get(id)?.strict().filter(|strict| !strict.has_ended)
    }

    /// Whether a lease is strict. That is quicker than a lookup among all leases.
    pub fn is_strict(&self, id: LeaseId) -> bool {
        self.leases.strict_ids().contains(&id)
    }

    /// Whether a lease has lost its locks, and only waits for its lapse. It must not be renewed.
    pub fn has_ended(&self, id: LeaseId) -> bool {
        self.is_strict(id) && self.strict_lease(id).is_none()
    }

    /// The lease of a session of the Consul API, if it exists.
    pub fn consul_session(&self, id: ConsulSessionId) -> Option<&LeaseRecord> {
        self.lease(id.lease()).filter(|record| record.session_id() == Some(id))
    }

    /// The leases of all such sessions, the oldest first.
    pub fn consul_sessions(&self) -> impl Iterator<Item = &LeaseRecord> {
        self.leases.sessions().ids().iter().filter_map(|id| self.lease(*id))
    }

    /// The numbers of such sessions.
    pub fn session_counts(&self) -> SessionCounts {
        let sessions = self.leases.sessions();
        SessionCounts {
            all: sessions.ids().len(),
            endless: sessions.endless(),
        }
    }

    /// The milliseconds of log time until a free key can be acquired, if it is delayed. With 0, the delay ends when the
    /// lease of the last holder lapses.
    pub fn lock_delay(&self, key: &Key) -> Option<u64> {
        let delay = self.keys.delay(key)?;
        let is_delayed = delay.until > self.log_time || self.awaits_lapse(key);
        is_delayed.then(|| delay.until.ms_since(self.log_time))
    }

    /// Whether a key was taken from a lease that has not lapsed yet.
    pub fn awaits_lapse(&self, key: &Key) -> bool {
        let lease = self.keys.delay(key).and_then(|delay| delay.lease);
        lease.is_some_and(|id| self.is_strict(id))
    }

    pub(crate) fn keys_mut(&mut self) -> &mut KeyStore {
        &mut self.keys
    }

    /// Writes or deletes a key, and records which lease holds it.
    pub(crate) fn write_key(
        &mut self,
        key: &Key,
        entry: Option<Arc<KeyEntry>>,
        stamp: &Stamp,
        ceiling: Option<u64>,
    ) -> Event {
        let stored = self.keys.get(key).cloned();
        self.observe_key(key, stored.as_ref(), entry.as_deref(), stamp);
        if !self.quotas.is_empty() {
            let old = stored.as_ref().map(|packed| packed.unpack_as(key.clone()));
            self.quotas.count_key(old.as_deref(), entry.as_deref());
        }
        let old = stored.as_ref().and_then(|old| Some(old.holder()?.lease));
        let new = entry.as_ref().and_then(|new| Some(new.holder?.lease));
        if let Some(id) = old.filter(|_| old != new) {
            self.leases.set_held(id, key, false);
        }
        if let Some(id) = new.filter(|_| old != new) {
            self.leases.set_held(id, key, true);
        }
        Event::Key(self.keys.write(key, stored.as_ref(), entry, stamp, ceiling))
    }

    /// Marks a strict lease as ended, or removes a session.
    pub(crate) fn end_strict_lease(&mut self, id: LeaseId) {
        if self.leases.sessions().ids().contains(&id) {
            self.remove_lease(id);
            self.keys.note_session_change(self.revision());
        }
        self.change_lease(id, |leases| {
            if let Some(strict) = leases.strict_mut(id) {
                strict.has_ended = true;
            }
        });
    }

    /// The holders of the old cluster may still be working, also those of locks that are newer than the snapshot.
    /// So no lock is granted for the longest delay that the snapshot records, and at least 1.05 times the default TTL.
    /// That does not cover a longer TTL that was first used after the snapshot.
    pub(super) fn break_all_locks(&mut self) {
        if self.feature_level >= old_rules::KEYS {
            self.keys.delay_all(self.log_time);
        }
        for id in self.leases.strict_ids().clone() {
            end_strict_lease(self, id, LeaseEnd::Restore);
        }
    }

    /// Rejects a held key if its lease does not exist.
    pub(super) fn restore_key_object(&mut self, object: KeyObject) -> bool {
        if let KeyObject::Version(KeyVersion::Put(entry), Place::Latest { .. }) = &object {
            self.quotas.count_key(None, Some(entry.as_ref()));
        }
        if let KeyObject::Version(KeyVersion::Put(entry), Place::Latest { .. }) = &object
            && let Some(holder) = entry.holder
        {
            let session = self.lease(holder.lease).and_then(LeaseRecord::session_id);
            if self.strict_lease(holder.lease).is_none() || session != holder.session() {
                return false;
            }
            self.leases.set_held(holder.lease, &entry.key, true);
        }
        let now = self.revision();
        self.feature_level >= old_rules::KEYS && self.keys.restore(object, now)
    }

    /// Lets the tokens that may save snapshots now do so when those contain keys, so that no backup stops.
    pub(crate) fn record_backup_tokens(&mut self) {
        let needs_exception = |id: &TokenId| {
            let roles = self.access.roles_of(&Sender::Token(*id));
            let allows = |permission| roles.iter().any(|role| role.allows(&permission));
            allows(Permission::Cluster(ClusterAction::Read).into())
                && allows(Permission::AllServices(ServiceAction::Read).into())
                && !allows(KeyPermission::All(KeyAction::Read).into())
        };
        let tokens = self.access.tokens_after(None).map(|token| token.id);
        for id in tokens.filter(needs_exception).collect::<Vec<_>>() {
            self.add_backup_token(id);
        }
    }

    /// Returns false if the token does not exist, or is recorded already.
    pub(super) fn add_backup_token(&mut self, id: TokenId) -> bool {
        let is_new = self.access.add_backup_token(id);
        if is_new {
            self.add_to_hash(&ObjectV1::BackupToken { id: id.get() });
        }
        is_new
    }
}
