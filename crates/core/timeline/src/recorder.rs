//! Takes applied entries off the path of writes, and appends their events to the store in batches.

use std::{
    mem,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_model::Revision;
use quorate_state::{
    State,
    applied_entry::{AppliedEntry, EntryObserver},
};
use tokio::time::timeout;

use crate::{
    derive::derive,
    store::{Store, lock},
};

/// The time between batches, unless a reader asks earlier.
const INTERVAL: Duration = Duration::from_millis(100);

/// The estimated memory that queued entries keep alive: some 20,000 ordinary ones.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// A queue of this size wakes the recorder.
const WAKEUP_BYTES: usize = 1 << 20;

/// The estimated memory of a changed instance or key.
const CHANGE_BYTES: usize = 512;

/// The observer of applied entries. It never uses the disk.
#[derive(Debug, Clone)]
pub struct Recorder {
    store: Store,
    queue: Arc<Mutex<Queue>>,
    /// Locked while a batch is recorded, which keeps batches in order.
    recording: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct Queue {
    entries: Vec<AppliedEntry>,
    bytes: usize,
    /// The last revision that was dropped, or replaced by a snapshot.
    skipped: Option<Revision>,
    has_caught_up: bool,
}

impl Recorder {
    /// Creates a recorder that expects the replay of the log.
    pub fn new(store: Store) -> Self {
        Self {
            store,
            queue: Arc::default(),
            recording: Arc::default(),
        }
    }

    /// From now on, a full queue causes a gap. Until now, the applying thread has recorded it.
    pub fn end_replay(&self) {
        lock(&self.queue).has_caught_up = true;
    }

    /// Records the queued entries, forever.
    pub async fn run(self) {
        loop {
            let _ = timeout(INTERVAL, self.store.recorder_wakeup().notified()).await;
            self.record_batch();
        }
    }

    fn record_batch(&self) {
        let _recording = lock(&self.recording);
        let mut queue = lock(&self.queue);
        let next = Vec::with_capacity(queue.entries.len());
        let (entries, skipped) = (mem::replace(&mut queue.entries, next), queue.skipped.take());
        queue.bytes = 0;
        drop(queue);
        let now_ms = self.store.wall_ms();
        // An entry with states ends a run, because it can have an event for each instance.
        for run in entries.chunk_by(|one, next| one.states.is_none() && one.revision.get() + 1 == next.revision.get()) {
            let mut records: Vec<_> = run.iter().filter_map(derive).collect();
            for record in records.iter_mut().filter(|record| record.is_local_time) {
                record.at_ms = now_ms;
            }
            self.store
                .append(run[0].revision, run[run.len() - 1].revision, &records);
        }
        if let Some(last) = skipped {
            self.store.skip_to(last);
        }
    }
}

impl EntryObserver for Recorder {
    fn wants(&self, revision: Revision) -> bool {
        !self.store.has_loaded(revision)
    }

    fn applied(&self, entry: AppliedEntry) {
        self.store.set_applied(entry.revision);
        let mut queue = lock(&self.queue);
        let before = queue.bytes;
        if before >= QUEUE_BYTES_MAX {
            queue.skipped = Some(entry.revision);
            return;
        }
        queue.bytes += cost(&entry);
        queue.entries.push(entry);
        let (after, has_caught_up) = (queue.bytes, queue.has_caught_up);
        drop(queue);
        if after >= QUEUE_BYTES_MAX / 2 && !has_caught_up {
            self.record_batch();
        } else if before < WAKEUP_BYTES && after >= WAKEUP_BYTES {
            self.store.recorder_wakeup().notify_one();
        }
    }

    fn flush(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async move {
            if !self.store.is_failing() {
                self.store.flush().await;
            }
        })
    }

    fn installed(&self, state: &State) {
        // An empty state has the revision 0 too, although that entry is still to come.
        if let Some(cluster) = state.cluster() {
            self.store.set_cluster(cluster.id, cluster.epoch);
            lock(&self.queue).skipped = Some(state.revision());
        }
    }
}

/// Limited, so that the entries after a huge one still fit.
fn cost(entry: &AppliedEntry) -> usize {
    let changes = (entry.changes.instances.len() + entry.keys.len()) * CHANGE_BYTES;
    let states = if entry.states.is_some() { WAKEUP_BYTES } else { 0 };
    (size_of::<AppliedEntry>() + entry.command_len + changes + states).min(QUEUE_BYTES_MAX / 8)
}
