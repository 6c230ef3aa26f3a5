//! The changes of one entry in the store. They are collected first, so that a rejection leaves nothing to undo.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    LeaseId,
    keys::{
        HistoryDepth, Key, KeyEntry, KeyHolder, KeyScope, KeyVersion, PackedEntry, Stamp, Value,
        limits::{CHANGES_MAX, EXTENDED_HISTORY_LEN_MAX, KEYS_MAX},
    },
};

use crate::{Event, KeyRejection, LeaseRecord, Limit, Rejection, State, StrictLease, TransactionOutcome, keys::Delay};

/// What small locks may add to a full store: enough for the elections of a large cluster.
const RESERVED_KEYS: usize = 10_000;
const RESERVED_LEN: u64 = 16 << 20;

/// Changes that have not been made yet.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) stamp: Stamp,
    /// The new entry of each key that differs from the stored one; none for a deletion.
    pub(super) writes: BTreeMap<Key, Option<Arc<KeyEntry>>>,
    pub(super) delays: BTreeMap<Key, Delay>,
    /// The keys among `writes` that a lease holds, or held earlier in this plan.
    held: BTreeMap<LeaseId, BTreeSet<Key>>,
    /// Strict leases that end before they have lapsed.
    pub(super) ended: BTreeSet<LeaseId>,
    /// Each with the most versions to erase.
    pub(super) purges: Vec<(KeyScope, usize)>,
    pub(super) depths: BTreeMap<KeyScope, Option<HistoryDepth>>,
    /// Whether this is a step of a rollback, and later steps need the history as it is.
    preserves_history: bool,
    pub(super) outcome: TransactionOutcome,
}

impl Plan {
    pub(super) fn new(stamp: Stamp) -> Self {
        Self {
            stamp,
            writes: BTreeMap::new(),
            delays: BTreeMap::new(),
            held: BTreeMap::new(),
            ended: BTreeSet::new(),
            purges: Vec::new(),
            depths: BTreeMap::new(),
            preserves_history: false,
            outcome: TransactionOutcome::default(),
        }
    }

    /// A key as the changes so far leave it.
    pub(super) fn get(&self, state: &State, key: &Key) -> Option<Arc<KeyEntry>> {
        match self.writes.get(key) {
            Some(planned) => planned.clone(),
            None => state.keys().entry(key),
        }
    }

    /// The holder of that entry, without unpacking it.
    pub(super) fn holder(&self, state: &State, key: &Key) -> Option<KeyHolder> {
        match self.writes.get(key) {
            Some(planned) => planned.as_ref()?.holder,
            None => state.keys().get(key)?.holder(),
        }
    }

    /// Plans a new entry for a key. If it has the content of the stored one, the key keeps its version.
    pub(super) fn set(&mut self, state: &State, key: Key, entry: Option<KeyEntry>) {
        self.replace(state.keys().get(&key), key, entry);
    }

    /// Plans new content for a key. `stored` is its entry in the state.
    pub(super) fn put(&mut self, stored: Option<&PackedEntry>, key: Key, value: &Value, flags: u64) {
        let current = match self.writes.get(&key) {
            Some(planned) => planned.clone(),
            None => stored.map(|packed| packed.unpack_as(key.clone())),
        };
        let new = || KeyEntry::new(key.clone(), Value::default(), self.stamp.clone());
        let mut entry = current.map_or_else(new, Arc::unwrap_or_clone);
        entry.value = value.clone();
        entry.flags = flags;
        self.replace(stored, key, Some(entry));
    }

    fn replace(&mut self, stored: Option<&PackedEntry>, key: Key, entry: Option<KeyEntry>) {
        let is_same = match (stored, &entry) {
            (Some(old), Some(new)) => {
                old.has_content_of(new) && (old.holder(), old.lock_index()) == (new.holder, new.lock_index)
            }
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        if is_same {
            self.writes.remove(&key);
            return;
        }
        if let Some(holder) = entry.as_ref().and_then(|entry| entry.holder) {
            self.held.entry(holder.lease).or_default().insert(key.clone());
        }
        let entry = entry.map(|mut entry| {
            entry.stamp = self.stamp.clone();
            Arc::new(entry)
        });
        self.writes.insert(key, entry);
    }

    /// The keys that a lease holds after the changes so far.
    pub(super) fn keys_of(&self, state: &State, lease: LeaseId) -> Vec<Key> {
        let stored = state.strict_lease(lease).into_iter().flat_map(StrictLease::keys);
        let unchanged = stored.filter(|key| !self.writes.contains_key(key));
        let changed = self.held.get(&lease).into_iter().flatten().filter(|key| {
            let entry = self.writes.get(key).and_then(Option::as_ref);
            entry.and_then(|entry| entry.holder).is_some_and(|it| it.lease == lease)
        });
        unchanged.chain(changed).cloned().collect()
    }

    /// The keys of a scope that earlier operations have changed.
    pub(super) fn planned_in(&self, scope: &KeyScope) -> BTreeSet<Key> {
        let rest = self.writes.range(scope.first()..).map(|(key, _)| key);
        rest.take_while(|key| scope.contains(key)).cloned().collect()
    }

    /// Rejects changes that leave the store above a limit, and larger than before. Changes that acquire locks have
    /// `reserve_above`: the reserve for small locks begins there, or at the limit if that is higher.
    pub(super) fn check_size(&self, state: &State, grows: bool, reserve_above: Option<u64>) -> Result<(), Rejection> {
        crate::apply::quota_rules::check_keys(state, &self.writes)?;
        let store = state.keys();
        let before = store.counts();
        let mut keys = before.keys;
        let mut bytes = before.bytes;
        // A store that is far above a lowered limit has no reserve left, but elections must go on.
        let is_exempt = |entry: &KeyEntry| !grows && entry.is_ephemeral() && before.locks < RESERVED_KEYS;
        for (key, new) in &self.writes {
            let old = store.get(key);
            keys = keys + usize::from(new.is_some()) - usize::from(old.is_some());
            let counted = new.as_ref().filter(|entry| !is_exempt(entry));
            // An ephemeral key may have been exempt, so its end makes no room for another key.
            let freed = old.filter(|entry| !entry.is_ephemeral());
            bytes = bytes + counted.map_or(0, |it| it.size() as u64) - freed.map_or(0, |it| it.size() as u64);
        }
        let (keys_max, bytes_max) = match (grows, reserve_above) {
            (true, _) => (KEYS_MAX, before.bytes_max),
            (false, Some(len)) => (
                KEYS_MAX + RESERVED_KEYS,
                before.bytes_max.max(len).saturating_add(RESERVED_LEN),
            ),
            // The comment of a release may be longer than that of the acquisition.
            (false, None) => (usize::MAX, u64::MAX),
        };
        if bytes > bytes_max.max(before.bytes) {
            return Err(KeyRejection::Full(before.bytes_max).into());
        }
        if keys > keys_max.max(before.keys) {
            return Err(Rejection::LimitExceeded { limit: Limit::Keys });
        }
        Ok(())
    }

    /// Reduces a rollback that fits the store as a whole to its next step. Changes that free space come first, so that
    /// no step exceeds a limit that holds before and after the rollback.
    pub(super) fn reduce_to_step(&mut self, state: &State) -> Result<(), Rejection> {
        if self.writes.len() <= CHANGES_MAX {
            return Ok(());
        }
        let store = state.keys();
        let mut history_len = store.counts().history_bytes;
        let mut shrinking = Vec::new();
        let mut growing = Vec::new();
        for (key, new) in std::mem::take(&mut self.writes) {
            let old_len = store.get(&key).map(PackedEntry::size);
            history_len += (KeyVersion::OVERHEAD + old_len.unwrap_or(key.name.as_str().len())) as u64;
            if new.as_ref().map(|entry| entry.size()) <= old_len {
                shrinking.push((key, new));
            } else {
                growing.push((key, new));
            }
        }
        if history_len > EXTENDED_HISTORY_LEN_MAX {
            return Err(Rejection::LimitExceeded {
                limit: Limit::ExtendedHistory,
            });
        }
        self.writes = shrinking.into_iter().chain(growing).take(CHANGES_MAX).collect();
        let deleted = self.writes.values().filter(|entry| entry.is_none()).count();
        self.outcome.deleted = u32::try_from(deleted).ok();
        self.outcome.has_more = true;
        self.preserves_history = true;
        Ok(())
    }

    /// Makes the changes, and adds an event for each changed key.
    pub(super) fn commit(self, state: &mut State, events: &mut Vec<Event>) -> TransactionOutcome {
        let mut outcome = self.outcome;
        if !self.writes.is_empty() {
            outcome.revision = self.stamp.revision;
        }
        let mut changed = self.writes.len();
        for (scope, depth) in self.depths {
            changed += usize::from(state.keys().depth_rule(&scope) != depth);
            state.keys_mut().set_depth(&scope, depth);
        }
        let ceiling = (!self.preserves_history).then(|| state.keys().history_ceiling());
        for (key, entry) in self.writes {
            events.push(state.write_key(&key, entry, &self.stamp, ceiling));
        }
        for id in self.held.into_keys() {
            if let Some(delay_ms) = state.lease(id).map(LeaseRecord::break_delay_ms) {
                state.keys_mut().record_break_delay(delay_ms);
            }
        }
        for id in self.ended {
            state.end_strict_lease(id);
        }
        let store = state.keys_mut();
        for (key, delay) in self.delays {
            store.set_delay(&key, Some(delay));
        }
        for (scope, max) in self.purges {
            let purged = store.history_of(&scope).take(max);
            let purged: Vec<_> = purged.map(|(key, revision)| (key.clone(), revision)).collect();
            changed += purged.len();
            for (key, revision) in purged {
                store.remove_version(&key, revision);
            }
        }
        if self.preserves_history {
            let now = state.log_time();
            state.keys_mut().extend_history(now);
        }
        state.enforce_history_limits();
        outcome.changed = u32::try_from(changed).unwrap_or(u32::MAX);
        outcome
    }
}
