//! The rules of locks and of their strict leases. See docs/adr/0035-locks.md.
//!
//! Breaking a lock ends its whole lease, because a holder learns of its loss only by a refused renewal. So it needs
//! `key-write` for all keys of the lease, and a lease acquires only keys that its creator may write.

use quorate_model::{
    Lease, LeaseId, LeaseKind, Revision, Sequence,
    keys::{
        Key, KeyEntry, KeyHolder, LockDelay, Stamp, Value,
        limits::{KEYS_PER_LEASE_MAX, LOCK_TTL_MS_MAX, LOCKS_PER_GROUP_MAX},
    },
    limits::EVENTS_PER_ENTRY_MAX,
    old_rules,
};

use super::plan::Plan;
use crate::{
    Counted, Effect, Event, KeyRejection, LeaseGrant, LeaseRecord, Limit, Outcome, Rejection, Sender, State,
    StrictLease, apply::Applied, keys::Delay, token_shares::has_room,
};

/// Why a strict lease ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseEnd {
    /// It was not renewed in time, so its holder has given up its locks already.
    Lapse,
    /// A caller has revoked it, which need not be its holder.
    Revocation,
    /// The cluster is restored from a snapshot.
    Restore,
    /// A client of the Consul API has destroyed the session.
    Destruction,
    /// A check of the session has become critical, or was removed.
    FailedCheck,
}

/// `GrantStrictLease`. Idempotent: the same incarnation of the same owner gets its existing lease.
pub(in crate::apply) fn grant(
    state: &mut State,
    (requested, lock_delay): (&LeaseGrant, LockDelay),
    sender: Option<&Sender>,
) -> Applied {
    let existing = state.lease_for_grant(
        requested.owner.as_ref(),
        requested.incarnation,
        state.sender_with_token(),
    );
    let (lease, effect) = if let Some(record) = existing {
        if state.strict_lease(record.lease().id).is_none() || record.session().is_some() {
            let reason =
                "the owner and the incarnation were used for another lease: choose another incarnation".to_owned();
            return Err(Rejection::Invalid { reason });
        }
        (record.lease().clone(), Effect::Unchanged)
    } else {
        let lease = Lease {
            id: state.revision().into(),
            owner: requested.owner.clone(),
            incarnation: requested.incarnation,
            ttl: requested.ttl,
            remove_after: requested.remove_after,
            kind: LeaseKind::Granted,
            granted_at_ms: requested.granted_at_ms,
        };
        let roles = sender.map(|sender| state.access().roles_of(sender));
        let strict = StrictLease::new(lock_delay, &roles.unwrap_or_default());
        state.insert_lease(LeaseRecord::new(lease.clone(), Sequence::FIRST, state.revision()).with_strict(strict))?;
        (lease, Effect::Changed)
    };
    let outcome = Outcome::LeaseGranted {
        id: lease.id,
        ttl: lease.ttl,
        remove_after: lease.remove_after,
        effect,
    };
    Ok((outcome, Vec::new()))
}

/// Ends a strict lease, and frees its keys.
pub(crate) fn end_lease(state: &mut State, id: LeaseId, end: LeaseEnd) -> Vec<Event> {
    let comment = match end {
        LeaseEnd::Lapse => "the lease has lapsed",
        LeaseEnd::Revocation => "the lease was revoked",
        LeaseEnd::Restore => "the cluster was restored",
        LeaseEnd::Destruction => "the session was destroyed",
        LeaseEnd::FailedCheck => "a check of the session has failed",
    };
    let comment = comment.parse().unwrap_or_default();
    let mut plan = Plan::new(Stamp::new(state.revision(), None, None, comment));
    let holds_keys = state.lease(id).is_some_and(|record| record.key_count() > 0);
    // Clients of the Consul API choose the lock delay for all ends that Consul knows.
    plan.free_all(state, id, !matches!(end, LeaseEnd::Revocation | LeaseEnd::Restore));
    let mut events = Vec::new();
    plan.commit(state, &mut events);
    if end == LeaseEnd::Lapse || !holds_keys && end == LeaseEnd::Revocation {
        state.remove_lease(id);
    }
    events
}

/// Removes some of the delays that are over. Only an acquisition can lead to a new one, so they do not accumulate.
pub(super) fn remove_past_delays(state: &mut State) {
    let over = state.keys().delays_over(state.log_time()).take(EVENTS_PER_ENTRY_MAX);
    let over: Vec<Key> = over.filter(|key| state.lock_delay(key).is_none()).cloned().collect();
    for key in over {
        state.keys_mut().set_delay(&key, None);
    }
}

impl Plan {
    /// Acquires a key. A lease that holds it already keeps its token.
    pub(super) fn acquire(
        &mut self,
        state: &State,
        key: Key,
        lease: LeaseId,
        (value, keep): (Option<&Value>, bool),
    ) -> Result<(), Rejection> {
        if state.strict_lease(lease).is_none() || self.ended.contains(&lease) {
            return Err(Rejection::LeaseNotFound);
        }
        if state.lease(lease).is_some_and(|it| it.session().is_some()) {
            let reason = "the lease is a session of the Consul API: grant a strict lease".to_owned();
            return Err(Rejection::Invalid { reason });
        }
        if state
            .lease(lease)
            .is_some_and(|it| it.lease().ttl.as_ms() > LOCK_TTL_MS_MAX)
        {
            let reason =
                format!("the TTL of a lease that holds locks is at most {LOCK_TTL_MS_MAX} ms: choose a shorter one");
            return Err(Rejection::Invalid { reason });
        }
        let current = self.get(state, &key);
        let holder = match current.as_ref().and_then(|entry| entry.holder) {
            Some(holder) if holder.lease == lease => holder,
            Some(holder) => return Err(held(&key, holder)),
            None => {
                self.check_acquirable(state, &key, lease)?;
                KeyHolder::new(lease, self.stamp.revision, current.is_none() && !keep)
            }
        };
        let new = || KeyEntry::new(key.clone(), Value::default(), self.stamp.clone());
        let mut entry = current.as_deref().cloned().unwrap_or_else(new);
        entry.holder = Some(holder);
        entry.value = value.cloned().unwrap_or(entry.value);
        self.outcome.token = holder.token;
        self.set(state, key, Some(entry));
        Ok(())
    }

    pub(super) fn check_acquirable(&self, state: &State, key: &Key, lease: LeaseId) -> Result<(), Rejection> {
        if let remaining_ms @ 1.. = state.keys().locks_from().ms_since(state.log_time()) {
            return Err(KeyRejection::Restored { remaining_ms }.into());
        }
        let planned = self.delays.get(key).map(|delay| delay.until.ms_since(state.log_time()));
        if let Some(remaining_ms) = planned.or_else(|| state.lock_delay(key)) {
            let key = KeyRejection::name(key.name.as_str());
            return Err(KeyRejection::Delayed { key, remaining_ms }.into());
        }
        check_grantor(state, key, lease)?;
        let token = state.lease(lease).and_then(LeaseRecord::token);
        let delays = state.keys().delay_shares();
        delays.check(Counted::LockDelays, token, 1)?;
        // Tokens may share a top-level prefix. All locks of this one count as if they were below it.
        let beside = state.keys().locks_beside(key);
        let own = beside.min(state.leases().held_by(token) + delays.of(token));
        let limit = if !has_room(LOCKS_PER_GROUP_MAX, own, beside) {
            Limit::LocksPerGroup
        } else if self.keys_of(state, lease).len() >= KEYS_PER_LEASE_MAX {
            Limit::KeysPerLease
        } else {
            return Ok(());
        };
        Err(Rejection::LimitExceeded { limit })
    }

    /// Rejects the plan if it ends a lease with a key that the sender may not write.
    pub(super) fn check_ended_leases(&self, state: &State, sender: Option<&Sender>) -> Result<(), Rejection> {
        let Some(sender) = sender.filter(|_| !self.ended.is_empty() && protects_leases(state)) else {
            return Ok(());
        };
        let roles = state.access().roles_of(sender);
        let is_foreign = |id: &LeaseId| state.lease(*id).is_some_and(|record| !record.may_be_used_by(&roles));
        let foreign = self.ended.iter().copied().find(is_foreign);
        foreign.map_or(Ok(()), |lease| Err(Rejection::ForeignKeys { lease }))
    }

    /// Frees a key that is held with this token. The holder is not notified, so the caller has to name its lease.
    pub(super) fn release(
        &mut self,
        state: &State,
        key: Key,
        lease: LeaseId,
        token: Revision,
    ) -> Result<(), Rejection> {
        let holder = self.get(state, &key).and_then(|entry| entry.holder);
        match holder.filter(|holder| holder.token == token) {
            Some(holder) if holder.lease == lease => self.free(state, key),
            Some(holder) => return Err(held(&key, holder)),
            None => {}
        }
        Ok(())
    }

    /// Removes the holder of a key. An ephemeral key is deleted.
    fn free(&mut self, state: &State, key: Key) {
        let lasting = self.get(state, &key).filter(|entry| !entry.is_ephemeral());
        let entry = lasting.map(|entry| {
            let mut entry = KeyEntry::clone(&entry);
            entry.holder = None;
            entry
        });
        self.set(state, key, entry);
    }

    /// Ends a strict lease, and frees and delays its keys.
    ///
    /// Unless the lease has lapsed, its holder relies on the locks for a TTL after its last acknowledged renewal. That
    /// renewal may be later than the log time of this entry, so the delay also lasts until the lessor lets the lease
    /// lapse. A session is removed at once, and has only the delay in log time.
    pub(super) fn free_all(&mut self, state: &State, id: LeaseId, has_lapsed: bool) {
        let Some((record, strict)) = state.lease(id).zip(state.strict_lease(id)) else {
            return;
        };
        let (lease, delay_ms) = if has_lapsed {
            (None, strict.lock_delay.as_ms())
        } else {
            (Some(id), record.break_delay_ms())
        };
        let token = record.token();
        let until = state.log_time().plus_ms(delay_ms);
        for key in self.keys_of(state, id) {
            if delay_ms > 0 {
                self.delays.insert(key.clone(), Delay { until, lease, token });
            }
            if record.session().is_some_and(|session| session.deletes_keys) {
                self.set(state, key, None);
            } else {
                self.free(state, key);
            }
        }
        self.ended.insert(id);
    }
}

fn protects_leases(state: &State) -> bool {
    state.access().is_enforced() && state.feature_level() >= old_rules::TOKEN_SHARES
}

/// Rejects a key that the creator of the lease may not write: it could then neither renew nor end its lease.
fn check_grantor(state: &State, key: &Key, lease: LeaseId) -> Result<(), Rejection> {
    let Some(strict) = state.strict_lease(lease).filter(|_| protects_leases(state)) else {
        return Ok(());
    };
    let token = state.lease(lease).and_then(LeaseRecord::token);
    let token = token.filter(|id| state.access().token(*id).is_some());
    let roles = token.map(|id| state.access().roles_of(&Sender::Token(id)));
    let is_allowed = strict.grantor_may_write(key, roles.as_deref());
    is_allowed.then_some(()).ok_or(Rejection::BeyondGrantor { lease })
}

/// The rejection of a write to a held key.
pub(super) fn held(key: &Key, holder: KeyHolder) -> Rejection {
    let key = KeyRejection::name(key.name.as_str());
    let lease = holder.lease;
    KeyRejection::Held { key, lease }.into()
}
