//! The schedule of lease renewals.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use quorate_model::{LeaseId, LeaseTtl, Load, Renewal, limits::LEASES_PER_FRAME_MAX};
use tokio::{sync::watch, time::Instant};

use super::{KeepAliveState, NewLease, pending_load::PendingLoad};
use crate::{LeaseSecret, Renewed};

/// Leases that are due within this time after the first one are renewed in the same frame.
const BATCH_WINDOW: Duration = Duration::from_millis(100);

/// The longest timeout of a renewal attempt. For most leases, a sixth of the TTL is shorter.
const ATTEMPT_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The shortest time between two renewals of a lease because of a changed load.
const LOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The leases of a client, with the time of their next renewal.
#[derive(Debug, Default)]
pub(super) struct RenewalSchedule {
    leases: HashMap<LeaseId, Entry>,
    /// Leases without a renewal in flight, ordered by the time of the next one.
    due: BTreeSet<(Instant, LeaseId)>,
}

#[derive(Debug)]
struct Entry {
    secret: LeaseSecret,
    ttl: Duration,
    /// When the last successful renewal, or the lease itself, was requested.
    renewed: Instant,
    /// The time of the next renewal. Absent while one is in flight.
    due: Option<Instant>,
    token: u64,
    state: watch::Sender<KeepAliveState>,
    pending_load: Arc<PendingLoad>,
    /// The time and the load of the last renewal that was sent.
    last_sent: Option<(Instant, Option<Load>)>,
}

/// Leases that are renewed in one frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RenewalBatch {
    /// 1 to 10,000 leases.
    pub(super) leases: Vec<LeaseId>,
    /// The loads of their holders, in the same order.
    pub(super) loads: Vec<Option<Load>>,
    /// The timeout of the renewal: a sixth of the shortest TTL.
    pub(super) timeout: Duration,
}

// === impl RenewalSchedule ===

impl RenewalSchedule {
    /// Adds a lease. If it exists already, the new handle replaces the old one.
    pub(super) fn add(&mut self, new_lease: NewLease) {
        let NewLease {
            granted,
            secret,
            requested_at,
            token,
            state,
            pending_load,
        } = new_lease;
        let ttl = Duration::from(granted.ttl);
        let due = requested_at + limit_delay(granted.renew_after, ttl);
        let entry = Entry {
            secret,
            ttl,
            renewed: requested_at,
            due: Some(due),
            token,
            state,
            pending_load,
            last_sent: None,
        };
        if let Some(Entry { due: Some(due), .. }) = self.leases.insert(granted.lease, entry) {
            self.due.remove(&(due, granted.lease));
        }
        self.due.insert((due, granted.lease));
    }

    /// Schedules an early renewal to report a changed load. Does nothing if another handle has replaced this one.
    pub(super) fn load_changed(&mut self, lease: LeaseId, token: u64, now: Instant) {
        let Some(entry) = self.leases.get(&lease).filter(|entry| entry.token == token) else {
            return;
        };
        // If a renewal is in flight, another one follows it.
        if let (Some(due), Some(soon)) = (entry.due, entry.load_due(now)) {
            self.reschedule(lease, due.min(soon));
        }
    }

    /// Removes a lease, unless another handle has replaced this one.
    pub(super) fn release(&mut self, lease: LeaseId, token: u64) {
        if self.leases.get(&lease).is_some_and(|entry| entry.token == token) {
            self.remove(lease);
        }
    }

    /// Whether there are no leases.
    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Returns the time of the next renewal.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Takes the leases that are due, up to the limit of a frame. Returns `None` if none is due.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<RenewalBatch> {
        if self.next_due()? > now {
            return None;
        }
        let mut batch = RenewalBatch {
            leases: Vec::new(),
            loads: Vec::new(),
            timeout: ATTEMPT_TIMEOUT_MAX,
        };
        while let Some(&(due, lease)) = self.due.first()
            && due <= now + BATCH_WINDOW
            && batch.leases.len() < LEASES_PER_FRAME_MAX
        {
            self.due.pop_first();
            if let Some(entry) = self.leases.get_mut(&lease) {
                entry.due = None;
                let load = entry.pending_load.read();
                entry.last_sent = Some((now, load));
                batch.loads.push(load);
                batch.timeout = batch.timeout.min(entry.ttl / 6);
                batch.leases.push(lease);
            }
        }
        Some(batch)
    }

    /// Makes leases due immediately because their renewal failed.
    pub(super) fn retry_now(&mut self, leases: &[LeaseId], now: Instant) {
        for lease in leases {
            self.reschedule(*lease, now);
        }
    }

    /// Records the result of a renewal that was sent at `requested_at`.
    pub(super) fn record_renewal(&mut self, renewed: &Renewed, requested_at: Instant) {
        let Some(entry) = self.leases.get_mut(&renewed.lease) else {
            return;
        };
        let state = match renewed.renewal {
            Renewal::Live => KeepAliveState::Live,
            Renewal::Revived => KeepAliveState::Revived,
            Renewal::Unknown => {
                entry.set_state(KeepAliveState::Gone);
                self.remove(renewed.lease);
                return;
            }
        };
        if let Some(ttl) = renewed.ttl.map(LeaseTtl::into) {
            entry.ttl = ttl;
        }
        entry.renewed = requested_at;
        entry.set_state(state);
        let due = requested_at + limit_delay(renewed.renew_after, entry.ttl);
        let due = entry.load_due(requested_at).map_or(due, |soon| due.min(soon));
        self.reschedule(renewed.lease, due);
    }

    /// Marks overdue leases as late if their TTL has passed.
    pub(super) fn mark_late(&mut self, now: Instant) {
        for (_, lease) in self.due.iter().take_while(|(due, _)| *due <= now) {
            if let Some(entry) = self.leases.get(lease)
                && entry.renewed + entry.ttl <= now
            {
                entry.set_state(KeepAliveState::Late);
            }
        }
    }

    /// Returns the secrets of the leases whose TTL has passed.
    pub(super) fn late_secrets(&self, now: Instant) -> Vec<LeaseSecret> {
        let mut late: Vec<_> = self
            .leases
            .iter()
            .filter(|(_, it)| it.renewed + it.ttl <= now)
            .collect();
        late.sort_unstable_by_key(|(id, _)| **id);
        late.into_iter().map(|(_, entry)| entry.secret.clone()).collect()
    }

    fn reschedule(&mut self, lease: LeaseId, due: Instant) {
        let Some(entry) = self.leases.get_mut(&lease) else {
            return;
        };
        if let Some(before) = entry.due.replace(due) {
            self.due.remove(&(before, lease));
        }
        self.due.insert((due, lease));
    }

    fn remove(&mut self, lease: LeaseId) {
        if let Some(Entry { due: Some(due), .. }) = self.leases.remove(&lease) {
            self.due.remove(&(due, lease));
        }
    }
}

// === impl Entry ===

impl Entry {
    /// Returns when to renew the lease because of its load. Returns `None` if the last renewal contained the current
    /// load.
    fn load_due(&self, now: Instant) -> Option<Instant> {
        let load = self.pending_load.read();
        match self.last_sent {
            Some((_, sent)) if sent == load => None,
            Some((at, _)) => Some(now.max(at + LOAD_INTERVAL_MIN)),
            None => load.map(|_| now),
        }
    }

    fn set_state(&self, state: KeepAliveState) {
        self.state.send_if_modified(|current| {
            let has_changed = *current != state;
            *current = state;
            has_changed
        });
    }
}

/// Limits the delay that the member recommends: to at most a third of the TTL, as the contract requires, and to at
/// least a twelfth of it, to limit the number of renewals.
fn limit_delay(renew_after: Duration, ttl: Duration) -> Duration {
    renew_after.clamp(ttl / 12, ttl / 3)
}

#[cfg(test)]
mod tests {
    use quorate_model::RemoveAfter;

    use super::*;
    use crate::LeaseGranted;

    const TTL_MS: u64 = 12_000;

    fn new_lease(
        lease: u64,
        token: u64,
        requested_at: Instant,
        renew_after_ms: u64,
    ) -> (NewLease, watch::Receiver<KeepAliveState>) {
        let ttl = LeaseTtl::from_ms(TTL_MS).unwrap();
        let (state_sender, state) = watch::channel(KeepAliveState::Live);
        let granted = LeaseGranted {
            lease: LeaseId::new(lease),
            ttl,
            remove_after: RemoveAfter::default_for(ttl),
            renew_after: Duration::from_millis(renew_after_ms),
        };
        let new_lease = NewLease {
            granted,
            secret: LeaseSecret::new(None, b"seed"),
            requested_at,
            token,
            state: state_sender,
            pending_load: Arc::default(),
        };
        (new_lease, state)
    }

    fn renewed(lease: u64, renewal: Renewal) -> Renewed {
        Renewed {
            lease: LeaseId::new(lease),
            renewal,
            ttl: None,
            renew_after: Duration::from_secs(3),
        }
    }

    fn ids(batch: Option<RenewalBatch>) -> Vec<u64> {
        batch.map_or_else(Vec::new, |batch| batch.leases.iter().map(|lease| lease.get()).collect())
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[tokio::test(start_paused = true)]
    async fn leases_due_within_100_ms_share_a_frame() {
        let (start, mut schedule) = (Instant::now(), RenewalSchedule::default());
        for (lease, renew_after_ms) in [(1, 3_000), (2, 3_100), (3, 3_900), (4, 0), (5, 60_000)] {
            schedule.add(new_lease(lease, lease, start, renew_after_ms).0);
        }
        // Delays are limited: at least a twelfth of the TTL, at most a third.
        for (at_ms, taken) in [
            (999, vec![]),
            (1_000, vec![4]),
            (2_999, vec![]),
            (3_000, vec![1, 2]),
            (3_899, vec![]),
            (3_900, vec![3, 5]),
        ] {
            assert_eq!(ids(schedule.take_due(start + ms(at_ms))), taken, "{at_ms}");
        }
        assert_eq!(schedule.next_due(), None, "a renewal is due although all are in flight");
        schedule.retry_now(&[LeaseId::new(2)], start + ms(4_000));
        schedule.record_renewal(&renewed(1, Renewal::Live), start + ms(4_000));
        let batch = schedule.take_due(start + ms(4_000)).unwrap();
        assert_eq!((batch.timeout, ids(Some(batch))), (ms(TTL_MS / 6), vec![2]));
        assert_eq!(schedule.next_due(), Some(start + ms(7_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn number_of_leases_in_a_frame_is_limited() {
        let (start, mut schedule) = (Instant::now(), RenewalSchedule::default());
        for lease in 1..=LEASES_PER_FRAME_MAX as u64 + 1 {
            schedule.add(new_lease(lease, 0, start, 3_000).0);
        }
        let now = start + ms(3_000);
        assert_eq!(ids(schedule.take_due(now)).len(), LEASES_PER_FRAME_MAX);
        assert_eq!(ids(schedule.take_due(now)).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn holder_is_notified_of_state_changes() {
        let (start, mut schedule) = (Instant::now(), RenewalSchedule::default());
        let (new_lease, mut state) = new_lease(1, 1, start, 3_000);
        schedule.add(new_lease);
        schedule.mark_late(start + ms(TTL_MS - 1));
        assert!(!state.has_changed().unwrap());
        schedule.mark_late(start + ms(TTL_MS));
        assert_eq!(*state.borrow_and_update(), KeepAliveState::Late);
        for (renewal, expected) in [
            (Renewal::Revived, KeepAliveState::Revived),
            (Renewal::Live, KeepAliveState::Live),
        ] {
            schedule.record_renewal(&renewed(1, renewal), start);
            assert_eq!(*state.borrow_and_update(), expected);
        }
        schedule.record_renewal(&renewed(1, Renewal::Live), start);
        assert!(
            !state.has_changed().unwrap(),
            "the holder was notified without a change of the state"
        );
        schedule.record_renewal(&renewed(1, Renewal::Unknown), start);
        assert_eq!(*state.borrow_and_update(), KeepAliveState::Gone);
        assert!(schedule.is_empty() && schedule.next_due().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn replaced_handle_does_not_release_the_lease() {
        let (start, mut schedule) = (Instant::now(), RenewalSchedule::default());
        schedule.add(new_lease(1, 1, start, 3_000).0);
        schedule.add(new_lease(1, 2, start, 2_000).0);
        schedule.release(LeaseId::new(1), 1);
        assert_eq!(ids(schedule.take_due(start + ms(2_000))), [1]);
        schedule.release(LeaseId::new(1), 2);
        // The response to the renewal arrives after the release.
        schedule.record_renewal(&renewed(1, Renewal::Live), start);
        assert!(schedule.is_empty() && schedule.next_due().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn changed_load_is_reported_at_most_once_a_second() {
        let (start, mut schedule) = (Instant::now(), RenewalSchedule::default());
        let load = |load: u32| Load::try_from(load).ok();
        let (new_lease, _state) = new_lease(1, 1, start, 3_000);
        let pending_load = Arc::clone(&new_lease.pending_load);
        schedule.add(new_lease);
        let report = |schedule: &mut RenewalSchedule, number: u32, at_ms| {
            pending_load.set(load(number).unwrap());
            schedule.load_changed(LeaseId::new(1), 1, start + ms(at_ms));
        };
        // The first report is sent immediately.
        report(&mut schedule, 5, 200);
        assert_eq!(schedule.next_due(), Some(start + ms(200)));
        assert_eq!(schedule.take_due(start + ms(200)).unwrap().loads, [load(5)]);
        // Two changes while the renewal is in flight.
        report(&mut schedule, 6, 210);
        report(&mut schedule, 7, 220);
        assert_eq!(schedule.next_due(), None);
        schedule.record_renewal(&renewed(1, Renewal::Live), start + ms(200));
        assert_eq!(schedule.next_due(), Some(start + ms(1_200)));
        assert_eq!(schedule.take_due(start + ms(1_200)).unwrap().loads, [load(7)]);
        schedule.record_renewal(&renewed(1, Renewal::Live), start + ms(1_200));
        assert_eq!(
            schedule.next_due(),
            Some(start + ms(4_200)),
            "the next renewal is early although the load was reported"
        );
        report(&mut schedule, 8, 1_300);
        assert_eq!(schedule.next_due(), Some(start + ms(2_200)));
        report(&mut schedule, 9, 3_000);
        assert_eq!(
            schedule.next_due(),
            Some(start + ms(2_200)),
            "the report of the load postponed the renewal"
        );
        // An unacknowledged load is sent again, and with every later renewal.
        assert_eq!(schedule.take_due(start + ms(3_000)).unwrap().loads, [load(9)]);
        schedule.retry_now(&[LeaseId::new(1)], start + ms(3_100));
        assert_eq!(schedule.take_due(start + ms(3_100)).unwrap().loads, [load(9)]);
        schedule.record_renewal(&renewed(1, Renewal::Live), start + ms(3_100));
        assert_eq!(schedule.take_due(start + ms(6_100)).unwrap().loads, [load(9)]);
        // Reports of a replaced handle are ignored.
        schedule.record_renewal(&renewed(1, Renewal::Live), start + ms(6_100));
        pending_load.set(load(1).unwrap());
        schedule.load_changed(LeaseId::new(1), 7, start + ms(6_200));
        assert_eq!(schedule.next_due(), Some(start + ms(9_100)));
    }
}
