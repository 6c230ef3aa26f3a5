//! The durable raft log, vote and snapshots of one node.
//!
//! How a node uses it:
//!
//! ```no_run
//! # use std::{path::Path, sync::Arc, time::Duration};
//! # use quorate_storage::{Clock, DataDir, Identity, OnFatal, Storage, Watchdog, WRITER_THREAD};
//! # fn boot(clock: Arc<dyn Clock>, identity: Identity) -> Result<(), Box<dyn std::error::Error>> {
//! // 1. Lock the directory. It contains the identity of the node, unless it is new.
//! let mut dir = DataDir::lock(Path::new("/var/lib/quorate"))?;
//! let identity = dir.identity().unwrap_or(identity);
//!
//! // 2. Open it. This reads and checks the whole log.
//! let on_fatal: OnFatal = Arc::new(|_| std::process::abort());
//! let Storage { log, writer, snapshots } = dir.open(identity, &clock, &on_fatal)?;
//!
//! // 3. Run the writer on a thread of the server (in a simulation: `run_in_task`).
//! let thread = std::thread::Builder::new().name(WRITER_THREAD.to_owned());
//! let thread = thread.spawn(move || writer.run())?;
//!
//! // 4. Check the watchdog every second, and pass the log to openraft: `RaftLog::<TypeConfig, Codec>::new(log)`.
//! let mut watchdog = Watchdog::new(log.clone(), clock);
//! watchdog.check()?;
//!
//! // 5. To stop, call `log.close().await`, then join the thread.
//! # drop((snapshots, thread)); Ok(())
//! # }
//! ```
//!
//! [`RaftLog`] implements the storage traits of openraft on top of [`Log`]. [`Log`] handles framing, the checksum
//! chain, the cached end of the log, group commit and the watermark, in the same way for all engines. Below it is
//! [`LogStore`], a small byte-level engine: a [`StorageEngine`] in production, [`MemoryDisk`] in tests and in the
//! deterministic simulation. Snapshots are separate files, managed by [`SnapshotStore`]. All errors are fail-stop:
//! after the first error every call fails, and the injected `on_fatal` hook stops the process.

mod codec;
mod data_dir;
pub mod engine;
mod error;
mod files;
mod format_slot;
mod log;
mod position;
mod raft_log;
mod record;
mod snapshot;
mod storage;
mod watchdog;
mod watermark;
mod writer;

pub use codec::{CodecError, EntryCodec};
pub use data_dir::{Ballast, DataDir, DataDirCopy, DataDirDraft, DataDirError, Format};
pub use engine::{
    LogStore, Slot, StorageEngine,
    memory::{FailPoint, MemoryDisk},
};
pub use error::{Damage, FatalError, LogError, LogOpenError};
pub use files::replace as replace_file;
pub use format_slot::{FileFormat, FormatSlot};
pub use log::{Completion, Log, LogParts, OnFatal, Progress};
pub use position::LogPosition;
pub use quorate_model::{Clock, FeatureLevel, Identity};
pub use raft_log::RaftLog;
pub use record::RecordError;
pub use snapshot::{
    CHUNK_LEN_MAX, CompleteSnapshot, SNAPSHOT_FORMAT, SNAPSHOTS_KEPT, SavedSnapshot, SavedSnapshotError, SnapshotError,
    SnapshotFile, SnapshotFramer, SnapshotName, SnapshotReader, SnapshotStore, SnapshotWriter,
};
pub use storage::Storage;
pub use watchdog::{STALL_MAX, Watchdog};
pub use watermark::{FileWatermark, INTERVAL as WATERMARK_INTERVAL, WatermarkSlot};
pub use writer::{Step, WRITER_THREAD, Writer, is_storage_thread};

/// Maximum length of an encoded entry: the longest command, and space for its log id.
pub const ENTRY_LEN_MAX: usize = quorate_model::keys::limits::TRANSACTION_LEN_MAX + 1024;
