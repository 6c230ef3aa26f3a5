//! The byte-level engine below the raft log: ordered records, a few named slots, and one sync operation.
//!
//! An engine does not depend on raft, envelopes or checksums: the layers above handle them in the same way for all
//! engines. Its calls block. One thread writes to it, any thread may read.

mod kind;
mod long_records;
pub mod memory;
pub mod segments;
pub mod sled;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt, io, iter, ops::Range, path::Path, time::Duration};

use bytes::Bytes;
use quorate_model::FeatureLevel;

pub use kind::StorageEngine;
pub(crate) use long_records::{LongRecords, referenced_file};

/// Maximum number of operations (records put or removed, slots saved) between two syncs. All writes between two syncs
/// are called a unit.
///
/// sled overwrites an old segment as soon as it has handed the replacement to the operating system. A unit is far
/// smaller than a segment and followed by a real sync, so that the replacement is durable before the segment is reused.
pub const UNIT_OPERATIONS_MAX: usize = 1024;

/// Maximum number of bytes (keys and values) between two syncs. See [`UNIT_OPERATIONS_MAX`].
pub const UNIT_BYTES_MAX: usize = 512 << 10;

/// Maximum length of a value: the longest command other than a transaction, with its log id and its frame. Longer
/// records have files of their own.
///
/// sled stores values that average more than a seventeenth of a quarter segment (123 KiB with 8 MiB segments) in
/// separate files that it never syncs.
pub const VALUE_LEN_MAX: usize = quorate_model::limits::LOG_ENTRY_LEN_MAX + 1024 + 64;

/// A single value that is stored beside the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Slot {
    /// The owner of the log: a copy of the FORMAT file from the time when the log was created. Only the file itself
    /// contains a later feature level.
    Format,
    /// The raft vote.
    Vote,
    /// The last committed log position.
    Committed,
    /// The last purged log position.
    Purged,
}

/// An ordered store of records and slots.
///
/// This is the interface of a storage engine: sled, segment files, or memory for tests. An engine stores bytes by index,
/// and knows nothing of raft. [`Log`](crate::Log) and its writer are the callers, and add checksums, batching and
/// recovery in the same way for all engines.
///
/// # Contract
/// * Only one thread writes. A write is visible to every later read, and durable after the next successful
///   [`LogStore::sync`]. After a crash, any subset of the writes since the last sync may survive.
/// * Between two syncs there are at most [`UNIT_OPERATIONS_MAX`] operations with [`UNIT_BYTES_MAX`] bytes in total, and
///   no value is longer than [`VALUE_LEN_MAX`]. A call that exceeds a limit fails with [`io::ErrorKind::InvalidInput`]
///   and writes nothing.
/// * An error of a write or sync is final: the caller does not retry, and stops.
pub trait LogStore: fmt::Debug + Send + Sync + 'static {
    /// Returns the value of `slot`, if it was ever saved.
    fn load(&self, slot: Slot) -> io::Result<Option<Bytes>>;

    /// Returns records with an index in `range`, in order, until their values reach `bytes_max`. Returns at least one
    /// if there is one.
    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<(u64, Bytes)>>;

    /// Stores records under their indexes, which ascend and are not in use.
    fn append(&self, records: &[(u64, Bytes)]) -> io::Result<()>;

    /// Removes the records with an index in `range`. Counts as one operation for each index.
    fn remove(&self, range: Range<u64>) -> io::Result<()>;

    /// Saves `value` in `slot`.
    fn save(&self, slot: Slot, value: &[u8]) -> io::Result<()>;

    /// Makes all previous writes durable.
    fn sync(&self) -> io::Result<()>;

    /// Allows the engine to write the formats of `level`, which FORMAT contains already. Durable on return, as far as
    /// the engine writes anything for it.
    fn raise_feature_level(&self, _level: FeatureLevel) -> io::Result<()> {
        Ok(())
    }

    /// Whether a read may block on a disk, so that an async caller should run it on a blocking thread.
    fn read_blocks(&self) -> bool;

    /// Simulated duration of a sync, for engines with a sync that does not block. A writer that runs in a task waits
    /// for this time before each unit. Zero for all other engines.
    fn sync_time(&self) -> Duration {
        Duration::ZERO
    }
}

/// Error of opening an engine.
#[derive(Debug)]
pub(crate) enum EngineOpenError {
    /// The engine found damaged files.
    Damaged(String),
    /// An error of the operating system.
    Io(io::Error),
}

/// Counts the writes since the last sync, and enforces the limits of a unit.
#[derive(Debug, Default)]
struct UnitMeter {
    operations: usize,
    bytes: usize,
}

/// Returns the function that checks whether a log directory contains data: a record, a vote or a position. A log with
/// only the identity of its owner contains none. The function reads files and changes nothing.
pub(crate) fn data_check(engine: StorageEngine) -> fn(&Path) -> io::Result<bool> {
    match engine {
        StorageEngine::Sled => sled::holds_data,
        StorageEngine::Segments => segments::holds_data,
    }
}

// === impl EngineOpenError ===

impl From<io::Error> for EngineOpenError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

// === impl UnitMeter ===

impl UnitMeter {
    /// Adds values of the given lengths, or fails if they exceed a limit.
    fn count(&mut self, value_lens: impl Iterator<Item = usize>) -> io::Result<()> {
        let mut operations = self.operations;
        let mut bytes = self.bytes;
        for len in value_lens {
            if len > VALUE_LEN_MAX {
                return Err(refused(format!(
                    "a value of {len} bytes is over the limit of {VALUE_LEN_MAX}"
                )));
            }
            operations += 1;
            bytes += len + size_of::<u64>();
        }
        if operations > UNIT_OPERATIONS_MAX || bytes > UNIT_BYTES_MAX {
            return Err(refused(format!(
                "{operations} operations of {bytes} bytes without a sync: at most {UNIT_OPERATIONS_MAX} of \
                 {UNIT_BYTES_MAX} are safe"
            )));
        }
        *self = Self { operations, bytes };
        Ok(())
    }

    fn count_removals(&mut self, range: &Range<u64>) -> io::Result<()> {
        let removals = range.end.saturating_sub(range.start);
        let removals = usize::try_from(removals)
            .unwrap_or(usize::MAX)
            .min(UNIT_OPERATIONS_MAX + 1);
        self.count(iter::repeat_n(0, removals))
    }

    fn reset(&mut self) {
        *self = Self::default();
    }
}

/// Removes and returns the entries of `range`, one after the other.
fn take_range<T>(records: &mut BTreeMap<u64, T>, range: &Range<u64>) -> impl Iterator<Item = T> {
    iter::from_fn(move || {
        if range.is_empty() {
            return None;
        }
        let index = *records.range(range.clone()).next()?.0;
        records.remove(&index)
    })
}

fn refused(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, problem)
}

/// Takes records from an ascending iterator until their values reach `bytes_max`, but at least one.
fn take_bytes<E>(
    records: impl Iterator<Item = Result<(u64, Bytes), E>>,
    bytes_max: usize,
) -> Result<Vec<(u64, Bytes)>, E> {
    let mut taken = Vec::new();
    let mut bytes = 0;
    for record in records {
        let (index, value) = record?;
        bytes += value.len();
        if bytes > bytes_max && !taken.is_empty() {
            break;
        }
        taken.push((index, value));
    }
    Ok(taken)
}
