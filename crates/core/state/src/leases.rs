//! Leases, and the retained outcomes of their holders' writes.
//!
//! A lease is *live* while it is renewed within its TTL, else it has *lapsed*. A lapsed lease is *revived* by a
//! renewal, or *expires* after some time.
//!
//! The outcomes of all leases are in one map, so that the many leases with few outcomes need little memory.

mod attached;
mod grantor;
mod record;
mod sessions;
mod strict;
mod team;

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use quorate_model::{
    Incarnation, InstanceId, InstanceKey, Lapse, Lease, LeaseId, LeaseKind, LogTime, Owner, RequestKey, Revision,
    Sequence, ServiceKey, TokenId, keys::Key, limits,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    Counted, ItemOutcome, Limit, Rejection,
    guards::AgingCursor,
    is_timer,
    largest_holder::RankedShares,
    schedule::Schedule,
    token_shares::{TokenShares, has_room},
};

pub use grantor::Grantor;
pub(crate) use grantor::may_register;
pub use record::{LapseState, LeaseRecord};
use sessions::{Sessions, dependent_locks};
pub use strict::StrictLease;
pub(crate) use team::{Team, TeamToken};

/// The leases of a token that one write examines for an eviction. Only leases at the highest sequence are skipped.
const EVICTION_CANDIDATES_MAX: usize = 64;

/// The leases that one secret covers: eight times those of the largest agent. Limits the cost of a request without a
/// token.
const LEASES_PER_SECRET_MAX: usize = 128;

/// Key of a retained outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OutcomeKey {
    pub(crate) lease: LeaseId,
    pub(crate) sequence: Sequence,
    pub(crate) part: u32,
}

/// Outcome of a write, which is returned again if the write is retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RetainedOutcome {
    /// Hash of the mutation, to recognize a retry.
    pub(crate) digest: u64,
    pub(crate) outcome: ItemOutcome,
}

/// All leases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Leases {
    records: OrdMap<LeaseId, Arc<LeaseRecord>>,
    /// Granted leases by the hash of their holder, see [`holder_index_key`].
    by_holder: OrdSet<(u64, LeaseId)>,
    /// Leases by their owner and the hash of their secret. Other callers cannot read that hash, so they cannot add
    /// leases to its range.
    by_secret: OrdSet<(u64, LeaseId)>,
    outcomes: OrdMap<OutcomeKey, RetainedOutcome>,
    /// The leases with retained outcomes by token, the least recently used first.
    by_use: OrdSet<(Option<TokenId>, Revision, LeaseId)>,
    outcome_shares: RankedShares,
    /// The leases with a recent lapse, in the order of aging.
    recent: OrdSet<(AgingCursor, LeaseId)>,
    /// The lapsed leases.
    lapsed: OrdSet<LeaseId>,
    /// The lapsed leases by expiry.
    expiries: OrdSet<(LogTime, LeaseId)>,
    expiries_by_token: Schedule<Option<TokenId>, LeaseId>,
    /// The strict leases, including those that have ended.
    strict: OrdSet<LeaseId>,
    sessions: Sessions,
    shares: TokenShares,
    /// The keys that the leases hold.
    held: TokenShares,
    /// The leases that have a token, without timers.
    by_token: OrdSet<(TokenId, LeaseId)>,
    limits: LeaseLimits,
}

/// Maximum numbers of leases and retained outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseLimits {
    pub(crate) leases: usize,
    pub(crate) outcomes: usize,
    pub(crate) outcomes_per_lease: usize,
}

// === impl OutcomeKey ===

impl OutcomeKey {
    /// The key for the item `part` of the write with the request key `key`.
    pub(crate) fn new(key: &RequestKey, part: u32) -> Self {
        Self {
            lease: key.lease(),
            sequence: key.sequence(),
            part,
        }
    }
}

// === impl Leases ===

impl Leases {
    pub(crate) fn with_limits(limits: LeaseLimits) -> Self {
        Self {
            limits,
            ..Self::default()
        }
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<&LeaseRecord> {
        self.get_shared(id).map(Arc::as_ref)
    }

    /// The same for leases that can have registrations: not the timers of checks, strict leases, or those of copies.
    pub(crate) fn of_client(&self, id: LeaseId) -> Option<&LeaseRecord> {
        self.get(id)
            .filter(|record| !is_timer(id) && record.strict().is_none() && !record.holds_copies())
    }

    pub(crate) fn strict_ids(&self) -> &OrdSet<LeaseId> {
        &self.strict
    }

    pub(crate) fn strict_mut(&mut self, id: LeaseId) -> Option<&mut StrictLease> {
        self.get_mut(id)?.strict_mut()
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Records whether a strict lease holds a key.
    pub(crate) fn set_held(&mut self, id: LeaseId, key: &Key, is_held: bool) {
        let counts = |record: &LeaseRecord| (record.token(), record.key_count(), dependent_locks(record));
        let (token, held, dependent) = self.get(id).map_or_default(counts);
        self.held.remove(token, held);
        self.sessions.dependent_locks.remove(token, dependent);
        match self.strict_mut(id) {
            Some(strict) if is_held => drop(strict.keys.insert(key.clone())),
            Some(strict) => drop(strict.keys.remove(key)),
            None => {}
        }
        let (token, held, dependent) = self.get(id).map_or_default(counts);
        self.held.add(token, held);
        self.sessions.dependent_locks.add(token, dependent);
    }

    pub(crate) fn shares(&self) -> &TokenShares {
        &self.shares
    }

    /// The number of keys that the leases of a token hold.
    pub(crate) fn held_by(&self, token: Option<TokenId>) -> usize {
        self.held.of(token)
    }

    /// Rejects `count` further leases of a token, unless they fit into its share.
    pub(crate) fn check_capacity(&self, token: Option<TokenId>, count: usize) -> Result<(), Rejection> {
        self.shares
            .check_against(self.limits.leases, Counted::Leases, token, count)
    }

    /// The leases of a token with ids after `after`, in order and without timers.
    pub(crate) fn of_token(&self, token: TokenId, after: Option<LeaseId>) -> impl Iterator<Item = &LeaseRecord> {
        let start = Bound::Excluded((token, after.unwrap_or(LeaseId::new(0))));
        let rest = self.by_token.range((start, Bound::Unbounded));
        rest.take_while(move |(other, _)| *other == token)
            .filter_map(|(_, id)| self.get(*id))
    }

    pub(crate) fn get_shared(&self, id: LeaseId) -> Option<&Arc<LeaseRecord>> {
        self.records.get(&id)
    }

    fn get_mut(&mut self, id: LeaseId) -> Option<&mut LeaseRecord> {
        self.records.get_mut(&id).map(Arc::make_mut)
    }

    /// The oldest lease of this incarnation of the owner.
    pub(crate) fn find_by_holder(&self, owner: Option<&Owner>, incarnation: Incarnation) -> Option<&LeaseRecord> {
        self.of_holder(owner, incarnation).next()
    }

    /// All of them: at most one for each token.
    pub(crate) fn of_holder(
        &self,
        owner: Option<&Owner>,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = &LeaseRecord> {
        let digest = holder_digest(owner, incarnation);
        let first = (digest, LeaseId::new(0));
        let candidates = self
            .by_holder
            .range(first..)
            .take_while(move |(other, _)| *other == digest);
        let records = candidates.filter_map(|(_, id)| self.get(*id));
        records
            .filter(move |record| record.lease().owner.as_ref() == owner && record.lease().incarnation == incarnation)
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn outcome_count(&self) -> usize {
        self.outcomes.len()
    }

    /// Inserts a new lease. Rejected if the id is taken, or if the holder already has a lease of the same token.
    pub(crate) fn insert(&mut self, mut record: LeaseRecord) -> Result<(), Rejection> {
        // The newest lease of the token is the most likely to have the same rules.
        let last = record.token().map(|token| (token, LeaseId::new(u64::MAX)));
        let newest = last.and_then(|last| self.by_token.get_prev(&last));
        if let Some(other) = newest.and_then(|(_, id)| self.get(*id)) {
            record = record.sharing_with(other);
        }
        let lease = record.lease();
        let id = lease.id;
        let key = holder_index_key(lease);
        // Lease ids are revisions. One can exist already only if revisions have reached their maximum, or if one entry
        // creates two leases.
        let taken = self.records.contains_key(&id)
            || key.is_some()
                && self
                    .of_holder(lease.owner.as_ref(), lease.incarnation)
                    .any(|other| other.token() == record.token());
        if taken {
            let limit = Limit::Leases;
            return Err(Rejection::LimitExceeded { limit });
        }
        if let Some(key) = key {
            self.by_holder.insert(key);
        }
        if let Some(lapsed) = record.lapsed() {
            self.lapsed.insert(id);
            self.set_expiry(record.token(), (lapsed.expires_at, id), true);
        }
        self.by_secret
            .extend(secret_index_key(record.lease(), record.secret_hash()));
        self.strict.extend(record.strict().map(|_| id));
        self.sessions.insert(&record);
        self.shares.add(record.token(), 1);
        if let Some(token) = record.token().filter(|_| !is_timer(id)) {
            self.by_token.insert((token, id));
        }
        self.records.insert(id, Arc::new(record));
        Ok(())
    }

    /// Removes a lease that has no retained outcomes.
    pub(crate) fn remove(&mut self, id: LeaseId) -> Option<Arc<LeaseRecord>> {
        let record = self.records.remove(&id)?;
        if let Some(key) = holder_index_key(record.lease()) {
            self.by_holder.remove(&key);
        }
        if let Some(key) = secret_index_key(record.lease(), record.secret_hash()) {
            self.by_secret.remove(&key);
        }
        self.strict.remove(&id);
        self.sessions.remove(&record);
        self.shares.remove(record.token(), 1);
        if let Some(token) = record.token() {
            self.by_token.remove(&(token, id));
        }
        self.remove_lapse(id, record.token(), record.lapsed());
        Some(record)
    }

    /// Marks a lease as lapsed or live from the revision `at` on, given the aging cursor.
    pub(crate) fn set_lapse(&mut self, id: LeaseId, at: Revision, lapsed: Option<LapseState>, cursor: AgingCursor) {
        let Some(record) = self.get_mut(id) else {
            return;
        };
        let before = record.set_lapse(at, lapsed);
        let token = record.token();
        self.remove_lapse(id, token, before.as_ref());
        if let Some(lapsed) = lapsed {
            self.add_recent(&lapsed.lapse, id, cursor);
            self.lapsed.insert(id);
            self.set_expiry(token, (lapsed.expires_at, id), true);
        }
    }

    /// The newest leases with the digest of this owner and hash. The clones of a host share the hash.
    pub(crate) fn of_secret(&self, owner: Option<&Owner>, hash: Incarnation) -> impl Iterator<Item = &LeaseRecord> {
        let digest = holder_digest(owner, hash);
        let first = (digest, LeaseId::new(0));
        let last = (digest, LeaseId::new(u64::MAX));
        let newest = self.by_secret.range(first..=last).rev().take(LEASES_PER_SECRET_MAX);
        newest.filter_map(|(_, id)| self.get(*id))
    }

    pub(crate) fn set_secret_hash(&mut self, id: LeaseId, hash: Incarnation) {
        let Some(record) = self.get_mut(id) else {
            return;
        };
        let [before, after] =
            [record.replace_secret_hash(hash), Some(hash)].map(|it| secret_index_key(record.lease(), it));
        if let Some(before) = before {
            self.by_secret.remove(&before);
        }
        self.by_secret.extend(after);
    }

    pub(crate) fn set_abandoned(&mut self, id: LeaseId, is_abandoned: bool) {
        if let Some(record) = self.get_mut(id) {
            record.set_abandoned(is_abandoned);
        }
    }

    /// Faster than a look-up of the record, because few leases are lapsed.
    pub(crate) fn is_lapsed(&self, id: LeaseId) -> bool {
        self.lapsed.contains(&id)
    }

    /// Sets a later expiry for a lapsed lease.
    pub(crate) fn postpone_expiry(&mut self, id: LeaseId, expires_at: LogTime) {
        let Some(lapsed) = self.get_mut(id).and_then(LeaseRecord::lapsed_mut) else {
            return;
        };
        let before = std::mem::replace(&mut lapsed.expires_at, expires_at);
        let token = self.get(id).and_then(LeaseRecord::token);
        self.set_expiry(token, (before, id), false);
        self.set_expiry(token, (expires_at, id), true);
    }

    fn set_expiry(&mut self, token: Option<TokenId>, expiry: (LogTime, LeaseId), is_scheduled: bool) {
        self.expiries_by_token.set(&token, expiry, is_scheduled);
        if is_scheduled {
            self.expiries.insert(expiry);
        } else {
            self.expiries.remove(&expiry);
        }
    }

    fn remove_lapse(&mut self, id: LeaseId, token: Option<TokenId>, lapsed: Option<&LapseState>) {
        if let Some(lapsed) = lapsed {
            self.recent.remove(&(AgingCursor::at(&lapsed.lapse), id));
            self.lapsed.remove(&id);
            self.set_expiry(token, (lapsed.expires_at, id), false);
        }
    }

    /// Schedules the aging of a lapse if it is recent. At the maximum log time, no lapse is recent.
    pub(crate) fn add_recent(&mut self, lapse: &Lapse, id: LeaseId, cursor: AgingCursor) {
        if cursor.is_recent(lapse) {
            self.recent.insert((AgingCursor::at(lapse), id));
        }
    }

    /// The next lapse to be aged.
    pub(crate) fn next_recent(&self) -> Option<(AgingCursor, LeaseId)> {
        self.recent.get_min().copied()
    }

    /// Removes a lapse that has been aged from the schedule.
    pub(crate) fn remove_recent(&mut self, next: (AgingCursor, LeaseId)) {
        self.recent.remove(&next);
    }

    /// When the next lapsed lease expires, unless a guard postpones that.
    pub(crate) fn next_expiry(&self) -> Option<LogTime> {
        self.expiries.get_min().map(|(at, _)| *at)
    }

    /// The lapsed leases that expire at `now`, the oldest first.
    pub(crate) fn due(&self, now: LogTime) -> impl Iterator<Item = LeaseId> {
        let due = self.expiries.iter().take_while(move |(at, _)| *at <= now);
        due.map(|(_, id)| *id)
    }

    /// The same, the newest first.
    pub(crate) fn last_due(&self, now: LogTime) -> impl Iterator<Item = LeaseId> {
        self.expiries
            .range(..=(now, LeaseId::new(u64::MAX)))
            .rev()
            .map(|(_, id)| *id)
    }

    /// The same, of each token in turn.
    pub(crate) fn due_in_turn(&self, now: LogTime, revision: Revision) -> Vec<LeaseId> {
        self.expiries_by_token.due(now, revision)
    }

    /// Number of lapsed leases.
    pub(crate) fn lapsed_len(&self) -> usize {
        self.lapsed.len()
    }

    /// Attaches an instance to a lease.
    pub(crate) fn attach(&mut self, id: LeaseId, service: &Arc<ServiceKey>, instance: &InstanceId) {
        if let Some(record) = self.get_mut(id) {
            record.instances.insert(service, instance);
        }
    }

    /// Detaches an instance from a lease. Returns whether the lease was created for that instance alone, and so has to
    /// be removed.
    pub(crate) fn detach(&mut self, id: LeaseId, key: &InstanceKey) -> bool {
        let Some(record) = self.get_mut(id) else {
            return false;
        };
        record.instances.remove(key) && record.instance_count() == 0 && record.lease().kind == LeaseKind::Own
    }

    /// The instances of a lease, in order.
    pub(crate) fn instances_of(&self, id: LeaseId) -> impl Iterator<Item = InstanceKey> {
        self.get(id).into_iter().flat_map(|record| record.instances.iter())
    }

    /// The leases with ids after `after`, in order.
    pub(crate) fn iter_after(&self, after: Option<LeaseId>) -> impl Iterator<Item = &LeaseRecord> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.records
            .range((start, Bound::Unbounded))
            .map(|(_, record)| &**record)
    }

    /// The lapsed leases with ids after `after`, in order.
    pub(crate) fn iter_lapsed_after(&self, after: Option<LeaseId>) -> impl Iterator<Item = &LeaseRecord> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let lapsed = self.lapsed.range((start, Bound::Unbounded));
        lapsed.filter_map(|id| self.get(*id))
    }

    /// The leases that differ from `before`, each with its old and new value. The cost depends on the number of changes
    /// only.
    pub(crate) fn changes_since<'a>(
        &'a self,
        before: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a LeaseRecord>, Option<&'a LeaseRecord>)> {
        before.records.diff(&self.records).map(|change| match change {
            DiffItem::Add(_, new) => (None, Some(&**new)),
            DiffItem::Update { old, new } => (Some(&**old.1), Some(&**new.1)),
            DiffItem::Remove(_, old) => (Some(&**old), None),
        })
    }

    /// Returns the lease of a write. Rejects the write if the lease does not exist, or if the outcome of the write may
    /// already have been removed.
    pub(crate) fn check_request_key(&self, key: &RequestKey) -> Result<&LeaseRecord, Rejection> {
        let is_usable = |record: &&LeaseRecord| {
            !is_timer(key.lease()) && !record.holds_copies() && record.strict().is_none_or(|it| !it.has_ended)
        };
        let record = self.get(key.lease()).filter(is_usable);
        let record = record.ok_or(Rejection::LeaseNotFound)?;
        let window_start = record.window_start();
        if key.sequence() < window_start {
            return Err(Rejection::SequenceTooOld { window_start });
        }
        Ok(record)
    }

    /// Moves the start of a lease's outcome window forward, never back.
    pub(crate) fn move_window(&mut self, id: LeaseId, start: Sequence) {
        if let Some(record) = self.get_mut(id) {
            let window = record.window_mut();
            window.start = window.start.max(start);
        }
    }

    /// Records that an outcome was retained for a lease at this revision.
    pub(crate) fn record_use(&mut self, id: LeaseId, at: Revision) {
        let Some(record) = self.get_mut(id) else {
            return;
        };
        let before = std::mem::replace(&mut record.window_mut().last_used, at);
        let token = record.token();
        if self.by_use.remove(&(token, before, id)).is_some() {
            self.by_use.insert((token, at, id));
        }
    }

    /// The lease whose outcomes make room for another outcome of `id`, if the cluster is at its limit. It belongs to the
    /// token with the most outcomes. If that has none to evict, `id` uses the reserve, and then evicts from its own token.
    pub(crate) fn lease_to_evict(&self, id: LeaseId) -> Option<LeaseId> {
        if self.outcomes.len() < self.limits.outcomes || self.is_window_full(id) {
            return None;
        }
        match self.least_recently_used_except(self.outcome_shares.largest(), id) {
            None if self.check_outcome_capacity(id).is_err() => {
                self.least_recently_used_except(self.get(id)?.token(), id)
            }
            idle => idle,
        }
    }

    /// The least recently used lease of a token, other than `id`, that allows evicting all its outcomes.
    fn least_recently_used_except(&self, token: Option<TokenId>, id: LeaseId) -> Option<LeaseId> {
        let idle = self.by_use.range((token, Revision::ZERO, LeaseId::new(0))..);
        let idle = idle.map_while(|(other, _, idle)| (*other == token).then_some(*idle));
        // Feature level 3 has no tokens of leases, and no such limit.
        let mut idle = idle.take(token.map_or(usize::MAX, |_| EVICTION_CANDIDATES_MAX));
        idle.find(|idle| *idle != id && self.can_evict(*idle))
    }

    /// Whether the outcomes of a lease can be evicted. Normally the window moves past them, which rejects later
    /// retries. No window can start after the highest sequence: then only the removal of the lease rejects retries,
    /// which is not possible while it has instances, or if it is strict.
    fn can_evict(&self, id: LeaseId) -> bool {
        self.last_retained_sequence(id) != Some(Sequence::LAST)
            || self.of_client(id).is_some_and(|record| record.instance_count() == 0)
    }

    pub(crate) fn outcome(&self, key: &OutcomeKey) -> Option<&RetainedOutcome> {
        self.outcomes.get(key)
    }

    /// Whether a lease has as many outcomes as one lease may have.
    pub(crate) fn is_window_full(&self, id: LeaseId) -> bool {
        self.get(id).map_or(0, LeaseRecord::retained_outcome_count) >= self.limits.outcomes_per_lease
    }

    /// Rejects another outcome of a lease if a limit is reached.
    pub(crate) fn check_outcome_capacity(&self, id: LeaseId) -> Result<(), Rejection> {
        let own = self.outcome_shares.of(self.get(id).and_then(LeaseRecord::token));
        let limit = if self.is_window_full(id) {
            Limit::RetainedOutcomesPerLease
        } else if has_room(self.limits.outcomes, own, self.outcomes.len()) {
            return Ok(());
        } else {
            Limit::RetainedOutcomes
        };
        Err(Rejection::LimitExceeded { limit })
    }

    /// Retains an outcome. Returns false if the lease does not exist, if the sequence is below its window, or if there
    /// is an outcome already.
    pub(crate) fn retain_outcome(&mut self, key: OutcomeKey, outcome: RetainedOutcome) -> bool {
        let Some(record) = self.get(key.lease) else {
            return false;
        };
        if key.sequence < record.window_start() || self.outcomes.contains_key(&key) {
            return false;
        }
        let token = record.token();
        let last_used = record.last_used();
        self.by_use.insert((token, last_used, key.lease));
        self.outcome_shares.add(token);
        self.outcomes.insert(key, outcome);
        if let Some(record) = self.get_mut(key.lease) {
            record.window_mut().outcome_count += 1;
        }
        true
    }

    /// The keys of the outcomes of a lease with sequences below `end`, or of all its outcomes if `end` is absent.
    pub(crate) fn outcomes_below(&self, id: LeaseId, end: Option<Sequence>) -> Vec<OutcomeKey> {
        let lowest = |sequence| OutcomeKey {
            lease: id,
            sequence,
            part: 0,
        };
        let end = end.map_or(Bound::Unbounded, |end| Bound::Excluded(lowest(end)));
        self.outcomes
            .range((Bound::Included(lowest(Sequence::FIRST)), end))
            .map(|(key, _)| *key)
            .take_while(|key| key.lease == id)
            .collect()
    }

    /// The highest sequence of a lease with a retained outcome.
    pub(crate) fn last_retained_sequence(&self, id: LeaseId) -> Option<Sequence> {
        let last = OutcomeKey {
            lease: id,
            sequence: Sequence::LAST,
            part: u32::MAX,
        };
        let (key, _) = self.outcomes.get_prev(&last)?;
        (key.lease == id).then_some(key.sequence)
    }

    /// Removes a retained outcome.
    pub(crate) fn remove_outcome(&mut self, key: &OutcomeKey) -> Option<RetainedOutcome> {
        let outcome = self.outcomes.remove(key)?;
        let token = self.get(key.lease).and_then(LeaseRecord::token);
        self.outcome_shares.remove(token);
        let used_up = self.get_mut(key.lease).and_then(|record| {
            let window = record.window_mut();
            window.outcome_count -= 1;
            (window.outcome_count == 0).then_some(window.last_used)
        });
        if let Some(last_used) = used_up {
            self.by_use.remove(&(token, last_used, key.lease));
        }
        Some(outcome)
    }

    /// The leases in the order of their ids, without borrowing.
    pub(crate) fn into_leases(self) -> impl Iterator<Item = Arc<LeaseRecord>> + Send {
        self.records.into_iter().map(|(_, record)| record)
    }

    /// The retained outcomes in order, without borrowing.
    pub(crate) fn into_outcomes(self) -> impl Iterator<Item = (OutcomeKey, RetainedOutcome)> + Send {
        self.outcomes.into_iter()
    }
}

/// The index key of a lease by holder. `None` for a lease that a registration created for itself: no client requests it
/// again.
fn holder_index_key(lease: &Lease) -> Option<(u64, LeaseId)> {
    let is_granted = lease.kind == LeaseKind::Granted;
    is_granted.then(|| (holder_digest(lease.owner.as_ref(), lease.incarnation), lease.id))
}

fn secret_index_key(lease: &Lease, hash: Option<Incarnation>) -> Option<(u64, LeaseId)> {
    Some((holder_digest(lease.owner.as_ref(), hash?), lease.id))
}

/// Hash of a holder. Collisions are resolved by comparing the holders. Storing owner names in the index would take more
/// memory than the rest of the lease.
fn holder_digest(owner: Option<&Owner>, incarnation: Incarnation) -> u64 {
    xxh3_64_with_seed(owner.map_or("", Owner::as_str).as_bytes(), incarnation.get())
}

// === impl LeaseLimits ===

impl Default for LeaseLimits {
    fn default() -> Self {
        Self {
            leases: limits::LEASES_MAX,
            outcomes: limits::RETAINED_OUTCOMES_MAX,
            outcomes_per_lease: limits::RETAINED_OUTCOMES_PER_LEASE_MAX,
        }
    }
}

#[cfg(test)]
mod tests;
