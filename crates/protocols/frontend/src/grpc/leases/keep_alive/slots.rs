//! Slots for streams of renewals.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_gateway::{ClientConnection, StreamPermit};
use quorate_model::Clock;
use quorate_registry::{CallerKey, CallerLimit, LimitReached, LimitReports, Share, Shares};

use crate::grpc::Limits;

/// The slots for streams of renewals.
#[derive(Debug)]
pub(super) struct StreamSlots {
    clock: Arc<dyn Clock>,
    limits: Limits,
    /// Divides the slots between callers.
    shares: Arc<Shares>,
    used: Mutex<UsedSlots>,
}

/// The used slots, with the time of the last frame of each, on the clock of the member.
#[derive(Debug, Default)]
struct UsedSlots {
    last_frame: BTreeMap<u64, Duration>,
    shares: BTreeMap<u64, Share>,
    by_time: BTreeSet<(Duration, u64)>,
    next: u64,
}

/// A slot for a stream, until it is dropped. An idle stream can lose its slot to a new one.
#[derive(Debug)]
pub(super) struct StreamSlot {
    slots: Arc<StreamSlots>,
    id: u64,
    _permit: Option<StreamPermit>,
}

/// The limit that prevents a new stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoSlot {
    /// The limit of the member.
    Member,
    /// The share of the caller.
    Caller(LimitReached),
    /// The limit of one connection.
    Connection,
}

// === impl StreamSlots ===

impl StreamSlots {
    pub(super) fn new(limits: Limits, clock: Arc<dyn Clock>, reports: Arc<LimitReports>) -> Self {
        let streams_max = limits.keep_alive_streams_max;
        Self {
            clock,
            limits,
            shares: Arc::new(Shares::new(CallerLimit::RenewalStreams, streams_max, reports)),
            used: Mutex::default(),
        }
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Acquires a slot for a stream of this connection, if it is known. If none is free, the stream that has been idle
    /// the longest loses its slot. Idle streams end by themselves only if their clients read them.
    pub(super) fn acquire(
        self: &Arc<Self>,
        caller: CallerKey,
        connection: Option<&ClientConnection>,
    ) -> Result<StreamSlot, NoSlot> {
        let per_connection = self.limits.keep_alive_streams_per_connection_max;
        let permit =
            connection.map(|connection| connection.keep_alive_permit(per_connection).ok_or(NoSlot::Connection));
        let permit = permit.transpose()?;
        let now = self.clock.now();
        let silent_since = now.checked_sub(self.limits.keep_alive_idle_max);
        let mut used = self.used();
        if used.last_frame.len() >= self.limits.keep_alive_streams_max {
            let evicted = silent_since.is_some_and(|since| used.evict_idle(since));
            if !evicted {
                return Err(NoSlot::Member);
            }
        }
        let share = self.shares.acquire(caller, 1).map_err(NoSlot::Caller)?;
        let id = used.next;
        used.next += 1;
        used.shares.insert(id, share);
        used.put(id, now);
        drop(used);
        Ok(StreamSlot {
            slots: Arc::clone(self),
            id,
            _permit: permit,
        })
    }

    fn used(&self) -> MutexGuard<'_, UsedSlots> {
        self.used.lock()
    }
}

// === impl UsedSlots ===

impl UsedSlots {
    fn put(&mut self, id: u64, now: Duration) {
        if let Some(before) = self.last_frame.insert(id, now) {
            self.by_time.remove(&(before, id));
        }
        self.by_time.insert((now, id));
    }

    fn remove(&mut self, id: u64) {
        if let Some(last_frame) = self.last_frame.remove(&id) {
            self.by_time.remove(&(last_frame, id));
            self.shares.remove(&id);
        }
    }

    /// Releases the slot of the stream that has been idle the longest, if that is since `since` at least. Returns false
    /// otherwise.
    fn evict_idle(&mut self, since: Duration) -> bool {
        match self.by_time.first() {
            Some(&(last_frame, id)) if last_frame <= since => {
                self.remove(id);
                true
            }
            Some(_) | None => false,
        }
    }
}

// === impl StreamSlot ===

impl StreamSlot {
    /// Records the arrival of a frame. Returns false if the stream has lost its slot.
    pub(super) fn touch(&self) -> bool {
        let now = self.slots.clock.now();
        let mut used = self.slots.used();
        let is_used = used.last_frame.contains_key(&self.id);
        if is_used {
            used.put(self.id, now);
        }
        is_used
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.slots.used().remove(self.id);
    }
}
