//! The watermark: the last known durable end of the log, stored outside the engine.
//!
//! A damaged sled database can open as a shorter or an empty one without an error. The watermark reveals such a loss
//! when the log is opened.
//!
//! # Invariants
//! * The watermark is never ahead of the durable log: it is written after the sync.
//! * It is lowered, durably, before the log is truncated below it.
//! * It lags at most by [`INTERVAL`], or the time of ten syncs if that is longer, and the duration of one write.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::PathBuf, time::Duration};

use bytes::Bytes;
use quorate_model::envelope::{self, DecodeError, Kind};
use serde::{Deserialize, Serialize};

use crate::files;

/// Interval between writes of the watermark. With the duration of one write it lags by less than a second.
pub const INTERVAL: Duration = Duration::from_millis(500);

const SCHEMA: u8 = 1;

/// Storage for the watermark outside the engine.
pub trait WatermarkSlot: Send + 'static {
    /// Returns the stored value, if there is one.
    fn load(&mut self) -> io::Result<Option<Bytes>>;

    /// Replaces the value atomically. Durable on return.
    fn store(&mut self, bytes: &[u8]) -> io::Result<()>;
}

/// The end of a log: the index of the next record, and the checksum to which it is chained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    /// Index of the next record.
    pub(crate) next: u64,
    /// Checksum of the last record.
    pub(crate) checksum: u32,
}

/// The watermark in a file. Entries wait while it is written, so a value of the same length is overwritten in place:
/// that takes one sync instead of two, and no commit of the file system's journal. Disks write a sector atomically.
#[derive(Debug)]
pub struct FileWatermark {
    path: PathBuf,
}

// === impl LogEnd ===

impl LogEnd {
    pub(crate) fn seal(&self) -> Vec<u8> {
        envelope::seal(Kind::Watermark, SCHEMA, self).expect("two numbers fit an envelope")
    }

    pub(crate) fn open(bytes: &[u8]) -> Result<Self, DecodeError> {
        let envelope = envelope::open(Kind::Watermark, bytes)?;
        if envelope.schema() != SCHEMA {
            return Err(envelope.unknown_schema());
        }
        envelope.decode()
    }
}

// === impl FileWatermark ===

impl FileWatermark {
    /// Uses the file at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }
}

impl WatermarkSlot for FileWatermark {
    fn load(&mut self) -> io::Result<Option<Bytes>> {
        Ok(files::read_if_present(&self.path)?.map(Bytes::from))
    }

    fn store(&mut self, bytes: &[u8]) -> io::Result<()> {
        match File::options().write(true).open(&self.path) {
            Ok(file) if file.metadata()?.len() == bytes.len() as u64 => {
                file.write_all_at(bytes, 0)?;
                file.sync_data()
            }
            Ok(_) | Err(_) => files::replace(&self.path, bytes),
        }
    }
}
