//! Turns applied entries into events, and appends the events to the store in batches.
//!
//! The applying thread encodes ordinary entries itself, while they are in the caches of its processor. Only large entries
//! wait for the thread of the recorder.

use std::{
    mem,
    net::IpAddr,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorate_model::{Endpoint, Resync, Revision, WatchScope, limits};
use quorate_state::{
    Command, State,
    applied_entry::{AppliedEntry, EntryObserver},
};
use tokio::{sync::Notify, time::sleep};

use crate::{
    derive::derive,
    store::{Batch, Store},
};

/// How long a batch is collected, unless a reader asks earlier.
const INTERVAL: Duration = Duration::from_millis(100);

/// The estimated memory of the queue: some 200,000 encoded events.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// Further room for cheap entries, so that the costly entries of one team cause no gap for the others.
const RESERVE_BYTES: usize = 16 << 20;

/// The cost of an entry that may use the reserve unchanged: some 100 instances.
const CHEAP_BYTES_MAX: usize = 64 << 10;

/// A queue of this size wakes the recorder.
const WAKEUP_BYTES: usize = 1 << 20;

/// The estimated memory of a changed instance or key, without endpoints.
const CHANGE_BYTES: usize = 512;

/// The cost up to which the applying thread encodes an entry: a full batch of usual instances.
const ORDINARY_BYTES_MAX: usize = 2 * limits::BATCH_ITEMS_MAX * CHANGE_BYTES;

/// The observer of applied entries. It never uses the disk.
#[derive(Debug, Clone)]
pub struct Recorder {
    store: Store,
    queue: Arc<Mutex<Queue>>,
    /// Notified by the first change of the queue, so that an idle recorder needs no timer.
    batch_begun: Arc<Notify>,
    /// Locked while a batch is recorded, which keeps batches in order.
    recording: Arc<Mutex<()>>,
    /// Locked while an entry with unlisted events is encoded.
    encoding_unlisted: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct Queue {
    items: Vec<Item>,
    bytes: usize,
    /// The last revision that was dropped, or replaced by a snapshot.
    skipped: Option<Revision>,
    has_caught_up: bool,
}

#[derive(Debug)]
enum Item {
    Encoded(Box<Batch>),
    Large {
        entry: Box<AppliedEntry>,
        is_replayed: bool,
    },
}

impl Recorder {
    /// Creates a recorder that expects the replay of the log.
    pub fn new(store: Store) -> Self {
        Self {
            store,
            queue: Arc::default(),
            batch_begun: Arc::default(),
            recording: Arc::default(),
            encoding_unlisted: Arc::default(),
        }
    }

    /// From now on, a full queue causes a gap. Until now, the applying thread has recorded it.
    pub fn end_replay(&self) {
        self.queue.lock().has_caught_up = true;
    }

    /// Records the queued entries, forever.
    pub async fn run(self) {
        loop {
            let collected = async {
                self.batch_begun.notified().await;
                sleep(INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = self.store.recorder_wakeup().notified() => {}
                () = collected => {}
            }
            self.record_batch();
        }
    }

    fn record_batch(&self) {
        let _recording = self.recording.lock();
        let mut queue = self.queue.lock();
        let items = mem::take(&mut queue.items);
        let skipped = queue.skipped.take();
        queue.bytes = 0;
        drop(queue);
        for item in items {
            self.store.append_batch(match item {
                Item::Encoded(batch) => *batch,
                Item::Large { entry, is_replayed } => {
                    let _encoding = entry.has_unlisted_events.then(|| self.encoding_unlisted.lock());
                    let mut batch = self.store.batch();
                    self.encode(&entry, is_replayed, &mut batch);
                    batch
                }
            });
        }
        if let Some(last) = skipped {
            self.store.skip_to(last);
        }
    }

    /// Returns the encoded bytes.
    fn encode(&self, entry: &AppliedEntry, is_replayed: bool, batch: &mut Batch) -> usize {
        // All members apply the same entry, so a bug in the wording of an event would otherwise stop the cluster.
        let Ok(record) = catch_unwind(AssertUnwindSafe(|| derive(entry))) else {
            batch.skip(entry.revision);
            return 0;
        };
        let at_ms = entry.wall_ms.unwrap_or_else(|| self.store.wall_ms());
        batch.cover(entry.revision, entry.revision);
        if entry.states.is_none() {
            self.store.note_omitted(batch, &entry.changes.anew, at_ms);
        }
        let Some(mut record) = record else { return 0 };
        record.at_ms = at_ms;
        record.is_replayed = is_replayed && record.is_local_time;
        batch.push(&record)
    }

    fn enqueue(&self, queue: &mut Queue, entry: AppliedEntry) {
        let cost = cost(&entry);
        let is_replayed = !queue.has_caught_up;
        // An entry with unlisted changes can have an event for each instance.
        if cost > ORDINARY_BYTES_MAX || !entry.changes.anew.is_empty() {
            let entry = Box::new(entry);
            queue.items.push(Item::Large { entry, is_replayed });
            queue.bytes += cost;
        } else if let Some(Item::Encoded(batch)) = queue.items.last_mut() {
            queue.bytes += self.encode(&entry, is_replayed, batch);
        } else {
            let mut batch = Box::new(self.store.batch());
            queue.bytes += size_of::<Batch>() + self.encode(&entry, is_replayed, &mut batch);
            queue.items.push(Item::Encoded(batch));
        }
    }
}

impl EntryObserver for Recorder {
    fn wants(&self, revision: Revision) -> bool {
        !self.store.has_loaded(revision)
    }

    fn applied(&self, mut entry: AppliedEntry) {
        self.store.set_applied(entry.revision);
        if entry.has_unlisted_events {
            // Recording such entries is slower than applying them. A backlog would retain gigabytes, and end in a gap.
            drop(self.encoding_unlisted.lock());
        }
        let mut queue = self.queue.lock();
        let before = queue.bytes;
        if queue.items.is_empty() {
            self.batch_begun.notify_one();
        }
        if before >= QUEUE_BYTES_MAX + RESERVE_BYTES {
            queue.skipped = Some(entry.revision);
            return;
        }
        if before >= QUEUE_BYTES_MAX && cost(&entry) > CHEAP_BYTES_MAX {
            omit_instances(&mut entry);
        }
        self.enqueue(&mut queue, entry);
        let after = queue.bytes;
        let has_caught_up = queue.has_caught_up;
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
            self.queue.lock().skipped = Some(state.revision());
            self.batch_begun.notify_one();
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
    entry.states = None;
    entry.has_unlisted_events = false;
    entry.disabling = Vec::new();
    entry.node_causes.clear();
    if entry.keys.is_empty() && matches!(entry.command, Some(Command::Batch { .. } | Command::Atomic(_))) {
        entry.command = None;
        entry.command_len = 0;
    }
}

/// Limited, so that the entries after a huge one still fit.
pub(crate) fn cost(entry: &AppliedEntry) -> usize {
    // An event lists all addresses of its instance, also if the command has none.
    let mut endpoints = 0;
    for change in &entry.changes.instances {
        for side in change.before.iter().chain(&change.after) {
            endpoints += side
                .instance
                .spec()
                .endpoints()
                .iter()
                .map(endpoint_bytes)
                .sum::<usize>();
        }
    }
    let changes = (entry.changes.instances.len() + entry.keys.len()) * CHANGE_BYTES;
    let states = usize::from(entry.states.is_some()) * WAKEUP_BYTES;
    let states = states + usize::from(entry.has_unlisted_events) * QUEUE_BYTES_MAX;
    let scopes = size_of_val(entry.changes.anew.as_slice());
    (size_of::<AppliedEntry>() + entry.command_len + scopes + changes + endpoints + states).min(QUEUE_BYTES_MAX / 8)
}

fn endpoint_bytes(endpoint: &Endpoint) -> usize {
    let protocol = endpoint.protocol.as_ref().map_or(0, |it| it.as_str().len());
    endpoint.address.host().map_or(size_of::<IpAddr>(), str::len) + protocol
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;
    use crate::{MemoryFiles, Retention};

    #[derive(Debug)]
    struct StoppedClock;

    impl quorate_model::Clock for StoppedClock {
        fn now(&self) -> Duration {
            Duration::ZERO
        }

        fn wall_ms(&self) -> u64 {
            1_000
        }
    }

    #[test]
    fn only_an_entry_with_unlisted_events_waits_and_only_for_such_an_entry() {
        let retention = Retention {
            age: Duration::from_secs(1_000),
            bytes_max: 1 << 20,
        };
        let recorder = Recorder::new(Store::new(
            Arc::new(MemoryFiles::default()),
            retention,
            Arc::new(StoppedClock),
        ));
        let (sender, applied) = mpsc::channel();
        thread::scope(|scope| {
            let (_batch, running) = (recorder.recording.lock(), recorder.encoding_unlisted.lock());
            scope.spawn(|| {
                for has_unlisted_events in [false, true] {
                    recorder.applied(AppliedEntry {
                        revision: Revision::new(has_unlisted_events.into()),
                        has_unlisted_events,
                        ..AppliedEntry::default()
                    });
                    sender.send(has_unlisted_events).unwrap();
                }
            });
            assert_eq!(applied.recv(), Ok(false));
            assert!(applied.recv_timeout(Duration::from_millis(200)).is_err());
            drop(running);
            assert_eq!(applied.recv_timeout(Duration::from_secs(60)), Ok(true));
        });
    }
}
