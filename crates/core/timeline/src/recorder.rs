//! Takes applied entries off the path of writes, and appends their events to the store in batches.

use std::{
    mem,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_model::{Resync, Revision, WatchScope};
use quorate_state::{
    Command, State,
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

/// Further room for cheap entries, so that the costly entries of one team cause no gap for the others.
const RESERVE_BYTES: usize = 16 << 20;

/// The cost of an entry that may use the reserve unchanged: some 100 instances.
const CHEAP_BYTES_MAX: usize = 64 << 10;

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
    /// The last revision before this member had caught up.
    replayed: Option<Revision>,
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
        let replayed = queue.replayed;
        drop(queue);
        let now_ms = self.store.wall_ms();
        // An entry with unlisted changes ends a run: it can have an event for each instance, or omits them.
        for run in
            entries.chunk_by(|one, next| one.changes.anew.is_empty() && one.revision.get() + 1 == next.revision.get())
        {
            let mut records: Vec<_> = run.iter().filter_map(derive).collect();
            for record in records.iter_mut().filter(|record| record.is_local_time) {
                record.at_ms = now_ms;
                record.is_replayed = Some(record.revision) <= replayed;
            }
            let last = &run[run.len() - 1];
            let omitted: &[Resync] = if last.states.is_none() { &last.changes.anew } else { &[] };
            let at_ms = last.wall_ms.unwrap_or(now_ms);
            self.store
                .append_without(run[0].revision, last.revision, &records, omitted, at_ms);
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

    fn applied(&self, mut entry: AppliedEntry) {
        self.store.set_applied(entry.revision);
        let mut queue = lock(&self.queue);
        let before = queue.bytes;
        if before >= QUEUE_BYTES_MAX + RESERVE_BYTES {
            queue.skipped = Some(entry.revision);
            return;
        }
        if before >= QUEUE_BYTES_MAX && cost(&entry) > CHEAP_BYTES_MAX {
            omit_instances(&mut entry);
        }
        if !queue.has_caught_up {
            queue.replayed = Some(entry.revision);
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

/// Replaces the changes of instances with their scopes. If that is the cluster, a gap is better: a peer may fill it.
fn omit_instances(entry: &mut AppliedEntry) {
    let changes = &mut entry.changes;
    if changes.anew.iter().any(|scope| matches!(scope, Resync::All)) {
        return;
    }
    let mut services: Vec<_> = mem::take(&mut changes.instances)
        .iter()
        .map(|it| it.key().service_key())
        .collect();
    services.dedup();
    changes
        .anew
        .extend(services.into_iter().map(WatchScope::Service).map(Resync::Scope));
    (entry.states, entry.disabling) = (None, Vec::new());
    entry.node_causes.clear();
    if entry.keys.is_empty() && matches!(entry.command, Some(Command::Batch { .. } | Command::Atomic(_))) {
        (entry.command, entry.command_len) = (None, 0);
    }
}

/// Limited, so that the entries after a huge one still fit.
fn cost(entry: &AppliedEntry) -> usize {
    let changes = (entry.changes.instances.len() + entry.keys.len()) * CHANGE_BYTES;
    let states = if entry.states.is_some() { WAKEUP_BYTES } else { 0 };
    let scopes = size_of_val(entry.changes.anew.as_slice());
    (size_of::<AppliedEntry>() + entry.command_len + scopes + changes + states).min(QUEUE_BYTES_MAX / 8)
}
