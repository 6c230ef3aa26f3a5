//! The open storage of a node.

use std::sync::Arc;

use crate::{
    Clock, Identity, Log, LogOpenError, LogParts, MemoryDisk, OnFatal, SnapshotStore, Writer, data_dir::format::Format,
    engine::Slot,
};

/// The open storage of one node: from [`DataDir::open`](crate::DataDir::open), or from a [`MemoryDisk`].
#[derive(Debug)]
pub struct Storage {
    /// The raft log.
    pub log: Log,
    /// The writer of the log, which has to run on a thread or in a task of its own.
    pub writer: Writer,
    /// The snapshots of the state machine.
    pub snapshots: SnapshotStore,
}

// === impl MemoryDisk ===

impl MemoryDisk {
    /// Opens the storage of `identity` on this disk, or creates it on an empty one.
    pub fn open(
        &self,
        identity: Identity,
        clock: &Arc<dyn Clock>,
        on_fatal: &OnFatal,
    ) -> Result<Storage, LogOpenError> {
        let new = self.durable_slot(Slot::Format).is_none();
        let parts = LogParts {
            format: Format {
                feature_level: self.feature_level(),
                ..Format::new(identity)
            },
            format_slot: Box::new(self.format_slot()),
            engine: Arc::new(self.store()),
            watermark: Box::new(self.watermark()),
            clock: Arc::clone(clock),
            on_fatal: Arc::clone(on_fatal),
        };
        let (log, writer) = if new { Log::create(parts)? } else { Log::open(parts)? };
        Ok(Storage {
            log,
            writer,
            snapshots: SnapshotStore::memory(self),
        })
    }
}
