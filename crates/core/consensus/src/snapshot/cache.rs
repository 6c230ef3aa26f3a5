//! The snapshots of this member, with the newest one in a cache.

use std::{io, sync::Arc};

use quorate_model::{DurationCounts, DurationHistogram};
use quorate_state::State;
use quorate_storage::{SnapshotFile, SnapshotName, SnapshotStore};
use tokio::{sync::watch, time::Instant};

use super::{Snapshot, SnapshotData, SnapshotReceiver, StoredSnapshot, cooldown::FullDiskCooldown, encoder, name};
use crate::type_config::{LogId, SnapshotMeta, StoredMembership};

/// The snapshots of this member. Cheap to clone.
///
/// Raft requests the newest snapshot between two batches of entries, and again and again while a peer that needs it is
/// unreachable. The store reads the whole file to check it, so it is called only once. Every later reader of the file
/// checks it again.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotCache {
    store: SnapshotStore,
    retained: Arc<watch::Sender<RetainedSnapshots>>,
    cooldown: FullDiskCooldown,
    /// Written snapshots.
    durations: Arc<DurationHistogram>,
}

/// The retained snapshots that were loaded or written since the start.
#[derive(Debug, Clone, Default)]
pub(crate) struct RetainedSnapshots {
    newest: Option<NewestSnapshot>,
    /// The snapshot before the newest one. It is useful while the log contains the entries after it.
    previous: Option<SnapshotName>,
    /// When the next snapshot is due, if the last attempt was postponed.
    due_at: Option<Instant>,
}

#[derive(Debug, Clone)]
struct NewestSnapshot {
    meta: SnapshotMeta,
    file: SnapshotFile,
}

// === impl SnapshotCache ===

impl SnapshotCache {
    pub(crate) fn new(store: SnapshotStore) -> Self {
        Self {
            store,
            retained: Arc::default(),
            cooldown: FullDiskCooldown::default(),
            durations: Arc::default(),
        }
    }

    /// Returns the newest snapshot.
    pub(crate) async fn newest(&self) -> io::Result<Option<Snapshot>> {
        if let Some(newest) = self.cached() {
            return Ok(Some(self.snapshot(newest)));
        }
        let Some(file) = self.store.latest().await? else {
            return Ok(None);
        };
        let meta = self.stored(file.clone()).meta().await?;
        self.retained.send_modify(|retained| retained.add(&meta, file, None));
        Ok(self.cached().map(|newest| self.snapshot(newest)))
    }

    /// Writes a snapshot of `state`, which covers the log up to `last_log_id`. If the disk is full, returns the newest
    /// existing snapshot instead: raft treats any error as a fatal disk error.
    pub(crate) async fn build(
        &self,
        state: &State,
        last_log_id: Option<LogId>,
        membership: StoredMembership,
    ) -> io::Result<Snapshot> {
        match self.write(state, last_log_id, membership).await {
            Err(error) if self.cooldown.begin_if_full(&error) => {
                self.postpone();
                let newest = self.newest().await?;
                Ok(newest.unwrap_or_else(|| Snapshot {
                    meta: SnapshotMeta::default(),
                    snapshot: SnapshotData::Postponed,
                }))
            }
            written => written,
        }
    }

    async fn write(
        &self,
        state: &State,
        last_log_id: Option<LogId>,
        membership: StoredMembership,
    ) -> io::Result<Snapshot> {
        let started = Instant::now();
        let encoder = encoder(state, last_log_id, &membership)?;
        let mut writer = self.store.create(name(encoder.header())).await?;
        for chunk in encoder {
            writer.write_chunk(chunk).await?;
            // A disk in memory never waits: without this no other task would run in the meantime.
            tokio::task::yield_now().await;
        }
        let file = writer.finish().await?;
        self.durations.record(started.elapsed());
        tracing::info!(log_index = file.name().index, "wrote a snapshot");
        let meta = SnapshotMeta {
            last_log_id,
            last_membership: membership,
        };
        self.note_written(&meta, file.clone()).await?;
        Ok(self.snapshot(NewestSnapshot { meta, file }))
    }

    /// Returns the durations of all written snapshots.
    pub(crate) fn durations(&self) -> DurationCounts {
        self.durations.counts()
    }

    /// Postpones the next snapshot during a cooldown, and returns whether there is one.
    pub(crate) fn postpone(&self) -> bool {
        let ends_at = self.cooldown.ends_at();
        if ends_at.is_some() {
            self.retained.send_modify(|retained| retained.due_at = ends_at);
        }
        ends_at.is_some()
    }

    /// Ends the cooldown because space was freed. A postponed snapshot is due at once.
    pub(crate) fn resume(&self) {
        self.cooldown.end();
        self.retained.send_if_modified(|retained| {
            retained.due_at = retained.due_at.map(|_| Instant::now());
            retained.due_at.is_some()
        });
    }

    /// Returns the cooldown, which also applies to snapshots from peers.
    pub(crate) fn cooldown(&self) -> &FullDiskCooldown {
        &self.cooldown
    }

    /// Starts to receive a snapshot from a peer.
    pub(crate) fn receive(&self) -> SnapshotReceiver {
        SnapshotReceiver::new(&self.store)
    }

    /// Loads the state of a snapshot. Publishes the snapshot first if it was received.
    pub(crate) async fn install(&self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<State> {
        match data {
            SnapshotData::Stored(stored) => stored.load().await,
            SnapshotData::Received(received) => {
                let file = received.complete.publish().await?;
                self.note_written(meta, file).await?;
                Ok(received.state)
            }
            SnapshotData::Postponed => Err(io::Error::new(io::ErrorKind::NotFound, "the snapshot was postponed")),
        }
    }

    /// Returns a receiver of the retained snapshots. It changes whenever a snapshot was written, even if it is not the
    /// newest, or was postponed.
    pub(crate) fn watch(&self) -> watch::Receiver<RetainedSnapshots> {
        self.retained.subscribe()
    }

    fn cached(&self) -> Option<NewestSnapshot> {
        self.retained.borrow().newest.clone()
    }

    /// Records a snapshot that was just written. The log has to reach back to the one that the store retains beside it.
    /// That is not always the previously newest one, which may have been damaged.
    async fn note_written(&self, meta: &SnapshotMeta, file: SnapshotFile) -> io::Result<()> {
        let older = self.store.before(file.name()).await?;
        self.cooldown.end();
        self.retained.send_modify(|retained| {
            retained.due_at = None;
            retained.add(meta, file, older);
        });
        Ok(())
    }

    fn snapshot(&self, NewestSnapshot { meta, file }: NewestSnapshot) -> Snapshot {
        Snapshot {
            meta,
            snapshot: SnapshotData::Stored(self.stored(file)),
        }
    }

    fn stored(&self, file: SnapshotFile) -> StoredSnapshot {
        StoredSnapshot {
            store: self.store.clone(),
            file,
        }
    }
}

// === impl RetainedSnapshots ===

impl RetainedSnapshots {
    /// Index of the last entry that the newest snapshot covers, and the length of its file in bytes.
    pub(crate) fn newest(&self) -> Option<(u64, u64)> {
        let newest = self.newest.as_ref()?;
        Some((newest.file.name().index, newest.file.bytes()))
    }

    /// Index of the last entry that the previous snapshot covers.
    pub(crate) fn previous(&self) -> Option<u64> {
        self.previous.map(|name| name.index)
    }

    /// When the next snapshot is due, if the last attempt was postponed.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    /// Adds a snapshot, unless a newer one is cached: one may be built while another is installed.
    fn add(&mut self, meta: &SnapshotMeta, file: SnapshotFile, older: Option<SnapshotName>) {
        let before = self.newest.as_ref().map(|newest| newest.file.name());
        if before > Some(file.name()) {
            return;
        }
        if before != Some(file.name()) {
            self.previous = older;
        }
        self.newest = Some(NewestSnapshot {
            meta: meta.clone(),
            file,
        });
    }
}
