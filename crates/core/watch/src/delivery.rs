//! State snapshots that are being sent to watchers. If memory is short, unread ones are dropped.
//!
//! Watchers that receive the same snapshot share its instances and its first bytes. A part of the memory is reserved
//! for clients that use little, together with all others that have the same permissions.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Clock, ReadableServices};

use crate::{StateSnapshot, state_snapshot::WAITING_LEN_MAX};

/// When the memory is used up, watchers with equal permissions still get a snapshot while they use less than this. All
/// these reserves together at most double the memory.
const RESERVE_OF_GROUP: usize = WAITING_LEN_MAX / 8;

/// How long a watcher may read nothing of its snapshot while other snapshots lack memory: as long as a silent
/// connection is considered open.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// A state snapshot that is being sent to a watcher.
#[derive(Debug)]
pub struct Delivery {
    deliveries: Deliveries,
    number: u64,
}

/// All snapshots that are being sent. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Deliveries {
    clock: Arc<dyn Clock>,
    /// Locked briefly, never across an await.
    in_flight: Arc<Mutex<InFlight>>,
}

#[derive(Debug, Default)]
struct InFlight {
    next: u64,
    /// At most one for each stream, with the time of the last read and the permissions of the watcher.
    snapshots: BTreeMap<u64, (Arc<StateSnapshot>, Duration, ReadableServices)>,
}

// === impl InFlight ===

impl InFlight {
    fn has_reserve_for(&self, readable: &ReadableServices) -> bool {
        self.size(|_, group| group == readable) < RESERVE_OF_GROUP
            && self.size(|snapshot, _| !snapshot.has_capacity()) < WAITING_LEN_MAX
    }

    /// A snapshot that several watchers share counts once.
    fn size(&self, is_counted: impl Fn(&StateSnapshot, &ReadableServices) -> bool) -> usize {
        let all = self.snapshots.values();
        let mut seen = HashSet::new();
        let counted = all.filter(|(it, _, group)| is_counted(it, group) && seen.insert(Arc::as_ptr(it)));
        counted.map(|(snapshot, ..)| snapshot.size()).sum()
    }
}

// === impl Deliveries ===

impl Deliveries {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            in_flight: Arc::default(),
        }
    }

    pub(crate) fn start(&self, snapshot: Arc<StateSnapshot>, readable: ReadableServices) -> Option<Delivery> {
        let now = self.clock.now();
        let mut in_flight = self.in_flight();
        if !snapshot.has_capacity() && !in_flight.has_reserve_for(&readable) {
            return None;
        }
        let number = in_flight.next;
        in_flight.next += 1;
        in_flight.snapshots.insert(number, (snapshot, now, readable));
        drop(in_flight);
        Some(Delivery {
            deliveries: self.clone(),
            number,
        })
    }

    /// Drops the snapshots that have not been read for a while. The streams cannot do this: a stream that its client
    /// does not read is not polled.
    pub(crate) fn drop_stalled(&self) {
        let now = self.clock.now();
        let mut in_flight = self.in_flight();
        let all = mem::take(&mut in_flight.snapshots);
        let is_stalled = |at: Duration| now.saturating_sub(at) >= STALLED_AFTER;
        let (stalled, others): (BTreeMap<_, _>, _) = all.into_iter().partition(|(_, (_, at, _))| is_stalled(*at));
        in_flight.snapshots = others;
        drop(in_flight);
        // Freed without the lock, because that may take a while.
        drop(stalled);
    }

    fn in_flight(&self) -> MutexGuard<'_, InFlight> {
        self.in_flight.lock()
    }
}

// === impl Delivery ===

impl Delivery {
    /// Returns the snapshot and records the read. `None` if the snapshot was dropped, because it was not read for too
    /// long while others needed the memory.
    pub fn snapshot(&self) -> Option<Arc<StateSnapshot>> {
        let now = self.deliveries.clock.now();
        let mut in_flight = self.deliveries.in_flight();
        let (snapshot, at, _) = in_flight.snapshots.get_mut(&self.number)?;
        *at = now;
        Some(Arc::clone(snapshot))
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let snapshot = self.deliveries.in_flight().snapshots.remove(&self.number);
        drop(snapshot);
    }
}
