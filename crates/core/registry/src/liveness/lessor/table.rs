//! The renewals that this member has stored.
//!
//! # Invariants
//! - A renewal that was stored for a leader is never older than the leader reported, and is removed only with the
//!   process or the lease.
//! - Nothing is accepted from a leader once a later one has sent a query or a message: the response to that query is
//!   complete.
//! - The load that a holder has reported is retained until it reports another one, or until the lease lapses or is
//!   removed.
//! - A live lease is checked by the wheel no later than it is due, or it is already due, or its lapse is proposed.

mod due_leases;
mod renewal_log;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    num::NonZeroU32,
    ops::Bound::{Excluded, Unbounded},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_model::{Leadership, LeaseId, Load, Revision};
use quorate_peers::{LastRenewal, RenewalReplication, RenewalTable, ReplicationOutcome};
use quorate_state::{LeaseRecord, State, lease_revision};

use super::{
    lease_clock::{LeaseClock, as_ms},
    pacing,
    wheel::{SlotNumber, Wheel},
};
use crate::ascending::AscendingLookup;
use due_leases::{DueLeases, TokenTag};
use renewal_log::RenewalLog;

/// How long a member that does not lead waits before it checks a lease again that seems to have lapsed.
const RECHECK_MS: u64 = 1_000;

/// The longest grace after an outage: the longest back-off of gRPC, 120 s with 20 % of jitter, and time to connect.
const GRACE_MAX: Duration = Duration::from_secs(150);

/// The renewals that this member has stored.
#[derive(Debug)]
pub(super) struct LeaseTable {
    clock: LeaseClock,
    entries: BTreeMap<LeaseId, LeaseEntry>,
    wheel: Wheel,
    /// Leases that seem to have lapsed, while this member leads.
    due: DueLeases,
    /// Leases with a proposed lapse.
    proposed: BTreeSet<LeaseId>,
    /// Leases that were reported or renewed before a synchronization has seen their grant.
    early: BTreeSet<LeaseId>,
    /// Every lease that was granted up to this revision is in the table or was removed.
    synced_revision: Revision,
    /// The latest leader that has sent a query or a message.
    fence: Leadership,
    /// The leader that sends updates, and the number of its next message.
    next_message: Option<(Leadership, u64)>,
    /// Whether the table has every renewal that this member ever acknowledged to a leader. False after a start, until a
    /// leader has sent its table.
    complete: bool,
    /// The latest membership up to which a leader has confirmed that the table has every acknowledged renewal.
    membership_index: u64,
    /// The renewals to replicate, while this member leads.
    updates: Option<RenewalLog>,
    /// The number of load changes. As long as it is 0, no holder has ever reported a load.
    load_changes: Arc<AtomicU64>,
    /// The last restart of all TTLs by this member, on the lease clock.
    reset_ms: u64,
    /// The length of the outage before it. Absent if it has followed a restore.
    outage: Option<Duration>,
}

/// The renewals of one lease. Kept small, because there may be a million.
#[derive(Debug, Clone, Copy)]
struct LeaseEntry {
    /// The last renewal, on the lease clock.
    renewed_ms: u64,
    /// The TTL in milliseconds. Absent until the grant is applied here, while the lease has lapsed, and if it never does.
    ttl: Option<NonZeroU32>,
    /// Whether no renewal was reported: the time is that at which the grant was applied here.
    is_estimate: bool,
    /// The wheel slot of the next check. Entries of the lease in other slots are outdated.
    wheel_slot: Option<SlotNumber>,
    phase: LapsePhase,
    token: TokenTag,
    /// The load that the holder has reported last.
    load: Option<Load>,
}

/// The origin of reported renewals, which determines how they are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReportSource {
    /// A member that responds to a new leader: the newest renewal of each lease wins.
    Member,
    /// A leader without the complete table: the newest renewal wins, and the reported load applies.
    Leader,
    /// A leader with the complete table: its report replaces the stored one.
    CompleteLeader,
}

/// The progress of a lease towards its lapse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LapsePhase {
    /// The lease is not due, or has already lapsed.
    Idle,
    /// The lease is due.
    Due,
    /// The lapse is proposed.
    Proposed,
}

/// Leases to renew, by their state.
#[derive(Debug, Default)]
pub(super) struct ClassifiedLeases {
    /// Live leases, which are renewed.
    pub(super) live: Vec<LeaseId>,
    /// The position in the renewal log that a majority must store before these renewals are acknowledged.
    pub(super) log_end: u64,
    /// Lapsed leases, with the revision of the lapse.
    pub(super) lapsed: Vec<(LeaseId, Revision)>,
    /// Leases with a proposed lapse.
    pub(super) proposed: Vec<LeaseId>,
    /// Leases that do not exist.
    pub(super) unknown: Vec<LeaseId>,
}

/// When a live lease was renewed, and how long it remains valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTiming {
    /// The time since the last renewal.
    pub renewed_ago: Duration,
    /// The time until the lease lapses if it is not renewed.
    pub remaining: Duration,
}

// === impl ClassifiedLeases ===

impl ClassifiedLeases {
    /// Adds the leases of `next`.
    pub(super) fn merge(&mut self, next: Self) {
        self.live.extend(next.live);
        self.log_end = self.log_end.max(next.log_end);
        self.lapsed.extend(next.lapsed);
        self.proposed.extend(next.proposed);
        self.unknown.extend(next.unknown);
    }
}

// === impl LeaseTable ===

impl LeaseTable {
    pub(super) fn new(now: Duration) -> Self {
        let clock = LeaseClock::new(now);
        let wheel = Wheel::new(clock.read_ms(now));
        Self {
            clock,
            entries: BTreeMap::new(),
            wheel,
            due: DueLeases::default(),
            proposed: BTreeSet::new(),
            early: BTreeSet::new(),
            synced_revision: Revision::ZERO,
            fence: Leadership::NONE,
            next_message: None,
            complete: false,
            membership_index: 0,
            updates: None,
            load_changes: Arc::default(),
            reset_ms: 0,
            outage: Some(Duration::ZERO),
        }
    }

    /// The number of load changes, which can be read without a lock on the table.
    pub(super) fn load_changes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.load_changes)
    }

    /// Advances the lease clock.
    pub(super) fn tick(&mut self, now: Duration, confirmed: Option<Duration>) {
        self.clock.tick(now, confirmed);
    }

    /// The time that did not count towards the TTL of leases so far.
    pub(super) fn uncounted(&self) -> Duration {
        self.clock.uncounted()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.complete
    }

    pub(super) fn membership_index(&self) -> u64 {
        self.membership_index
    }

    /// Synchronizes a lease that was granted, lapsed, revived or removed with its current record.
    pub(super) fn sync_lease(&mut self, id: LeaseId, record: Option<&LeaseRecord>, now: Duration) {
        self.early.remove(&id);
        let Some(record) = record else {
            self.remove_lease(id);
            self.proposed.remove(&id);
            return;
        };
        let now_ms = self.clock.read_ms(now);
        let entry = self.entries.entry(id).or_insert(LeaseEntry::new(now_ms, true));
        entry.token = TokenTag::of(record.token());
        if record.lapsed().is_some() {
            // An entry that is still in the wheel is ignored later.
            entry.phase = LapsePhase::Idle;
            entry.ttl = None;
            entry.set_load(None, &self.load_changes);
            self.proposed.remove(&id);
            return;
        }
        let Some(ttl) = record.lapses_after_ms() else { return };
        if entry.ttl.replace(ttl).is_some() {
            return;
        }
        if let Some(updates) = &mut self.updates {
            entry.renewed_ms = now_ms;
            entry.is_estimate = false;
            updates.push(id);
        }
        if entry.load.is_some() {
            // The load was reported earlier, and applies from now on.
            self.load_changes.fetch_add(1, Ordering::Relaxed);
        }
        entry.schedule_check(id, deadline_ms(entry.renewed_ms, ttl), &mut self.wheel);
    }

    /// The time since the last renewal of a lease, also after its lapse, unless that is only an estimate.
    pub(super) fn renewed_ago(&self, id: LeaseId, now: Duration) -> Option<Duration> {
        let entry = self.entries.get(&id).filter(|entry| !entry.is_estimate)?;
        Some(Duration::from_millis(
            self.clock.read_ms(now).saturating_sub(entry.renewed_ms),
        ))
    }

    fn remove_lease(&mut self, id: LeaseId) {
        if let Some(mut entry) = self.entries.remove(&id) {
            entry.set_load(None, &self.load_changes);
        }
    }

    /// Completes a synchronization with the state at this revision. Early leases that are not in it are removed: they
    /// were granted and removed between two synchronizations.
    pub(super) fn finish_sync(&mut self, revision: Revision) {
        self.synced_revision = revision;
        let early = std::mem::take(&mut self.early).into_iter();
        let (removed, later): (BTreeSet<_>, _) = early.partition(|id| lease_revision(*id) <= revision);
        self.early = later;
        for removed in removed {
            self.remove_lease(removed);
        }
    }

    /// Checks the leases in due wheel slots, at most `limit` of them. Returns whether there may be more.
    pub(super) fn turn_wheel(&mut self, now: Duration, limit: usize) -> bool {
        let now_ms = self.clock.read_ms(now);
        let taken = self.wheel.take(now_ms, limit);
        let may_have_more = taken.len() == limit;
        for id in taken {
            let Some(entry) = self.entries.get_mut(&id) else {
                continue;
            };
            if entry
                .wheel_slot
                .is_none_or(|scheduled| scheduled > SlotNumber::at(now_ms))
            {
                continue;
            }
            entry.wheel_slot = None;
            let (LapsePhase::Idle, Some(ttl)) = (entry.phase, entry.ttl) else {
                continue;
            };
            let at_ms = deadline_ms(entry.renewed_ms, ttl);
            if at_ms > now_ms {
                entry.schedule_check(id, at_ms, &mut self.wheel);
            } else if self.updates.is_some() {
                entry.phase = LapsePhase::Due;
                self.due.push(entry.token, id);
            } else {
                entry.schedule_check(id, now_ms + RECHECK_MS, &mut self.wheel);
            }
        }
        may_have_more
    }

    /// Returns whether any lease seems to have lapsed.
    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns leases that are still due, until their lapses cause `limit` changes of `state`. Their lapse counts as
    /// proposed from now on.
    pub(super) fn take_due(&mut self, state: &State, now: Duration, limit: usize) -> Vec<LeaseId> {
        let now_ms = self.clock.read_ms(now);
        let mut taken = Vec::new();
        let mut changes = 0;
        while changes < limit
            && let Some(id) = self.due.next()
        {
            changes += state
                .lease(id)
                .map_or(0, |it| it.instance_count() + it.key_count())
                .max(1);
            let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.phase == LapsePhase::Due) else {
                continue;
            };
            let mut at_ms = entry.ttl.map_or(now_ms, |ttl| deadline_ms(entry.renewed_ms, ttl));
            // After an outage, clients are backing off. Locks and the claims of mirrors keep their bounds.
            let is_registration = state
                .lease(id)
                .is_some_and(|it| it.strict().is_none() && !it.holds_copies());
            if is_registration && entry.renewed_ms == self.reset_ms {
                at_ms = at_ms.max(self.reset_ms + as_ms(self.outage.unwrap_or_default().min(GRACE_MAX)));
            }
            if at_ms > now_ms {
                entry.phase = LapsePhase::Idle;
                entry.schedule_check(id, at_ms, &mut self.wheel);
            } else {
                entry.phase = LapsePhase::Proposed;
                self.proposed.insert(id);
                taken.push(id);
            }
        }
        taken
    }

    /// Records that the outcome of proposed lapses is known and applied. Leases that have not lapsed are checked again.
    pub(super) fn settle(&mut self, leases: &[LeaseId], now: Duration) {
        let now_ms = self.clock.read_ms(now);
        for id in leases {
            self.proposed.remove(id);
            if let Some(entry) = self
                .entries
                .get_mut(id)
                .filter(|entry| entry.phase == LapsePhase::Proposed)
            {
                entry.phase = LapsePhase::Idle;
                entry.schedule_check(*id, now_ms, &mut self.wheel);
            }
        }
    }

    /// Renews the live leases among `leases` as of `age` ago, with their reported loads, and classifies the others.
    /// This member leads, and `state` is its applied state.
    pub(super) fn renew(
        &mut self,
        state: &State,
        leases: &[(LeaseId, Option<Load>)],
        age: Duration,
        now: Duration,
    ) -> ClassifiedLeases {
        let renewed_ms = self.clock.read_ms(now).saturating_sub(as_ms(age));
        // The table knows which leases are live if nothing has changed since its synchronization.
        let is_synced = state.revision() == self.synced_revision;
        let mut classified = ClassifiedLeases::default();
        for &(id, load) in leases {
            // The lease stays in the table, so that it lapses a TTL after the last renewal that its holder knows of.
            if state.has_ended(id) {
                classified.unknown.push(id);
                continue;
            }
            if is_synced && self.renew_known_lease(id, renewed_ms, load, &mut classified) {
                continue;
            }
            let Some(record) = state.lease(id) else {
                classified.unknown.push(id);
                continue;
            };
            if let Some(lapsed) = record.lapsed() {
                classified.lapsed.push((id, lapsed.lapse.revision));
            } else if !self.renew_known_lease(id, renewed_ms, load, &mut classified) {
                let is_new = !self.entries.contains_key(&id);
                if is_new && lease_revision(id) <= self.synced_revision {
                    // The table is newer than `state`, and has seen the removal.
                    classified.unknown.push(id);
                    continue;
                }
                self.sync_lease(id, Some(record), now);
                // If the lease is removed before the next synchronization, that one finds no change.
                self.early.extend(is_new.then_some(id));
                self.renew_known_lease(id, renewed_ms, load, &mut classified);
            }
        }
        // Without a renewal log, no majority ever stores the renewals.
        classified.log_end = self.updates.as_ref().map_or(u64::MAX, RenewalLog::end);
        classified
    }

    /// Renews a lease that is live according to the table, unless its lapse is proposed. Returns false if it is not
    /// live.
    fn renew_known_lease(
        &mut self,
        id: LeaseId,
        renewed_ms: u64,
        load: Option<Load>,
        classified: &mut ClassifiedLeases,
    ) -> bool {
        let Some(entry) = self.entries.get_mut(&id).filter(|entry| entry.ttl.is_some()) else {
            return false;
        };
        if entry.phase == LapsePhase::Proposed {
            classified.proposed.push(id);
            return true;
        }
        entry.merge_load(renewed_ms, load, &self.load_changes);
        entry.renewed_ms = entry.renewed_ms.max(renewed_ms);
        entry.is_estimate = false;
        classified.live.push(id);
        if let Some(updates) = &mut self.updates {
            updates.push(id);
        }
        true
    }

    /// Returns the timing of a live lease.
    pub(super) fn timing(&self, id: LeaseId, now: Duration) -> Option<LeaseTiming> {
        let entry = self.entries.get(&id)?;
        let ttl = entry.ttl?;
        let now_ms = self.clock.read_ms(now);
        let age_ms = now_ms.saturating_sub(entry.renewed_ms);
        Some(LeaseTiming {
            renewed_ago: Duration::from_millis(age_ms),
            remaining: Duration::from_millis(u64::from(ttl.get()).saturating_sub(age_ms)),
        })
    }

    /// Whether the renewal of a lease can be delayed: its TTL is long, and half of it is certainly left.
    pub(super) fn can_wait(&self, id: LeaseId, now: Duration) -> bool {
        self.entries.get(&id).is_some_and(|entry| {
            let ttl_ms = entry.ttl.map_or(0, |ttl| u64::from(ttl.get()));
            let age_ms = self.clock.read_ms(now).saturating_sub(entry.renewed_ms);
            // The leader may have counted time that this member has not.
            let is_age_known = !entry.is_estimate && self.clock.has_run_since(entry.renewed_ms, now);
            is_age_known && ttl_ms >= pacing::TTL_MIN_MS && age_ms <= ttl_ms / 2
        })
    }

    /// Returns the load that the holder of a live lease has reported, if any.
    pub(super) fn load(&self, id: LeaseId) -> Option<Load> {
        let entry = self.entries.get(&id).filter(|entry| entry.ttl.is_some())?;
        entry.load
    }

    // --- as a follower ---

    /// Handles a message of a leader.
    pub(super) fn accept(&mut self, message: &RenewalReplication, now: Duration) -> ReplicationOutcome {
        if message.leadership < self.fence {
            return ReplicationOutcome::Fenced(self.fence);
        }
        self.fence = message.leadership;
        let follows = self.next_message == Some((message.leadership, message.sequence));
        if !follows && message.sequence != 0 {
            return ReplicationOutcome::OutOfOrder;
        }
        self.next_message = Some((message.leadership, message.sequence + 1));
        let source = if message.replaces {
            ReportSource::CompleteLeader
        } else {
            ReportSource::Leader
        };
        self.merge_renewals(&message.table, source, now);
        self.complete |= message.completes;
        self.membership_index = self.membership_index.max(message.membership_index);
        ReplicationOutcome::Stored
    }

    /// Merges reported renewals, as their source requires.
    pub(super) fn merge_renewals(&mut self, renewals: &RenewalTable, source: ReportSource, now: Duration) {
        let now_ms = self.clock.read_ms(now);
        for LastRenewal {
            lease: id,
            age_ms,
            load,
        } in renewals
        {
            let renewed_ms = now_ms.saturating_sub(*age_ms);
            let entry = match self.entries.entry(*id) {
                Entry::Occupied(entry) => entry.into_mut(),
                // The removal of the lease is applied already.
                Entry::Vacant(_) if lease_revision(*id) <= self.synced_revision => continue,
                Entry::Vacant(entry) => {
                    self.early.insert(*id);
                    entry.insert(LeaseEntry::new(renewed_ms, false))
                }
            };
            match source {
                ReportSource::CompleteLeader => entry.set_load(*load, &self.load_changes),
                // A leader reports loads in the order in which it received them, even if its messages are delayed.
                ReportSource::Leader => entry.set_load(load.or(entry.load), &self.load_changes),
                ReportSource::Member => entry.merge_load(renewed_ms, *load, &self.load_changes),
            }
            entry.renewed_ms = if source == ReportSource::CompleteLeader || entry.is_estimate {
                renewed_ms
            } else {
                entry.renewed_ms.max(renewed_ms)
            };
            entry.is_estimate = false;
            // The lease may be due earlier than assumed.
            if let (LapsePhase::Idle, Some(ttl)) = (entry.phase, entry.ttl) {
                entry.schedule_check(*id, deadline_ms(entry.renewed_ms, ttl), &mut self.wheel);
            }
        }
    }

    /// Rejects leaders before `by` from now on. Fails with the later leader that has already contacted this member.
    pub(super) fn fence(&mut self, by: Leadership) -> Result<(), Leadership> {
        if by < self.fence {
            return Err(self.fence);
        }
        self.fence = by;
        Ok(())
    }

    /// Returns the renewals of at most `limit` leases after `after`, and the last of them if there may be more.
    /// Estimated times are included only if the table is complete: nothing better exists then.
    pub(super) fn renewals_after(
        &self,
        after: Option<LeaseId>,
        limit: usize,
        now: Duration,
    ) -> (RenewalTable, Option<LeaseId>) {
        let now_ms = self.clock.read_ms(now);
        let start = after.map_or(Unbounded, Excluded);
        let entries = self.entries.range((start, Unbounded)).take(limit);
        let mut last = None;
        let mut visited = 0;
        let reported = entries.inspect(|(id, _)| {
            last = Some(**id);
            visited += 1;
        });
        let reported = reported.filter(|(_, entry)| self.complete || !entry.is_estimate);
        let renewals: RenewalTable = reported.map(|(id, entry)| entry.last_renewal(*id, now_ms)).collect();
        (renewals, last.filter(|_| visited == limit))
    }

    // --- as the leader ---

    /// Starts the renewal log when this member becomes the leader.
    pub(super) fn start_leading(&mut self) {
        self.updates = Some(RenewalLog::default());
    }

    /// Ends the renewal log when this member no longer leads.
    pub(super) fn stop_leading(&mut self, now: Duration) {
        let now_ms = self.clock.read_ms(now);
        self.updates = None;
        let due = std::mem::take(&mut self.due);
        for id in due.chain(std::mem::take(&mut self.proposed)) {
            if let Some(entry) = self
                .entries
                .get_mut(&id)
                .filter(|entry| entry.phase != LapsePhase::Idle)
            {
                entry.phase = LapsePhase::Idle;
                entry.schedule_check(id, now_ms, &mut self.wheel);
            }
        }
    }

    /// Begins a restart of all TTLs.
    pub(super) fn begin_reset(&mut self, now: Duration) {
        self.reset_ms = self.clock.read_ms(now);
    }

    /// Sets the length of the outage before that restart, for which registrations do not lapse until they are renewed.
    pub(super) fn set_outage(&mut self, outage: Option<Duration>) {
        self.outage = outage;
    }

    /// Whether a lease was not renewed since the cluster was restored.
    pub(super) fn is_from_backup(&self, id: LeaseId) -> bool {
        self.outage.is_none() && self.entries.get(&id).is_some_and(|it| it.renewed_ms == self.reset_ms)
    }

    /// Restarts the TTL of at most `limit` leases after `after`. Returns the last of them if there may be more.
    pub(super) fn reset(&mut self, after: Option<LeaseId>, limit: usize) -> Option<LeaseId> {
        let start = after.map_or(Unbounded, Excluded);
        let mut last = None;
        let mut visited = 0;
        for (id, entry) in self.entries.range_mut((start, Unbounded)).take(limit) {
            entry.renewed_ms = entry.renewed_ms.max(self.reset_ms);
            entry.is_estimate = false;
            last = Some(*id);
            visited += 1;
        }
        last.filter(|_| visited == limit)
    }

    /// Records that the table has every renewal acknowledged under the membership at `membership_index` or before. The
    /// TTL of leases without a reported renewal counts from when their grant was applied here.
    pub(super) fn mark_complete(&mut self, membership_index: u64) {
        self.complete = true;
        self.membership_index = self.membership_index.max(membership_index);
    }

    /// Drops the part of the renewal log before `position`.
    pub(super) fn trim_updates(&mut self, position: u64) {
        if let Some(updates) = &mut self.updates {
            updates.trim(position);
        }
    }

    /// The end of the renewal log.
    pub(super) fn updates_end(&self) -> u64 {
        self.updates.as_ref().map_or(0, RenewalLog::end)
    }

    /// The position up to which this member, as the leader, has stored its own renewals. 0 once a later leader has
    /// queried it: that leader would not learn of later renewals.
    pub(super) fn own_position(&self, leadership: Leadership) -> u64 {
        if self.fence > leadership { 0 } else { self.updates_end() }
    }

    /// Returns the renewals from position `from` on, at most `limit` of them, and the next position. `None` if the log
    /// no longer reaches back that far.
    pub(super) fn updates_from(&self, from: u64, limit: usize, now: Duration) -> Option<(RenewalTable, u64)> {
        let now_ms = self.clock.read_ms(now);
        let (ids, next) = self.updates.as_ref()?.range_from(from, limit)?;
        let mut entries = AscendingLookup::new(|id| self.entries.range(id..).map(|(id, entry)| (*id, entry)));
        let last = |id: LeaseId| Some(entries.get(id)?.last_renewal(id, now_ms));
        Some((ids.into_iter().filter_map(last).collect(), next))
    }
}

// === impl LeaseEntry ===

impl LeaseEntry {
    fn new(renewed_ms: u64, is_estimate: bool) -> Self {
        Self {
            renewed_ms,
            ttl: None,
            is_estimate,
            wheel_slot: None,
            phase: LapsePhase::Idle,
            token: TokenTag::default(),
            load: None,
        }
    }

    fn last_renewal(&self, lease: LeaseId, now_ms: u64) -> LastRenewal {
        LastRenewal {
            lease,
            age_ms: now_ms.saturating_sub(self.renewed_ms),
            load: self.load,
        }
    }

    /// Sets the load.
    fn set_load(&mut self, load: Option<Load>, changes: &AtomicU64) {
        if self.load != load {
            self.load = load;
            changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sets the load that was reported with the renewal at `renewed_ms`, unless a later one is known.
    fn merge_load(&mut self, renewed_ms: u64, load: Option<Load>, changes: &AtomicU64) {
        let is_newest = renewed_ms >= self.renewed_ms;
        let newest = if is_newest {
            load.or(self.load)
        } else {
            self.load.or(load)
        };
        self.set_load(newest, changes);
    }

    /// Schedules a check at `at_ms`, unless there is an earlier one.
    fn schedule_check(&mut self, id: LeaseId, at_ms: u64, wheel: &mut Wheel) {
        if self
            .wheel_slot
            .is_none_or(|scheduled| scheduled > wheel.slot_for(at_ms))
        {
            self.wheel_slot = Some(wheel.insert(id, at_ms));
        }
    }
}

/// Returns when a lease lapses that was renewed at `renewed_ms`: a twentieth later than its TTL, because the rates of
/// two clocks may differ by that much.
fn deadline_ms(renewed_ms: u64, ttl: NonZeroU32) -> u64 {
    renewed_ms.saturating_add((u64::from(ttl.get()) * 21).div_ceil(20))
}

#[cfg(test)]
mod tests;
