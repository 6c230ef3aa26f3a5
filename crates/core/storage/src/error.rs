//! Errors of the raft log.

use std::{io, sync::Arc};

use quorate_model::FeatureLevel;

use crate::{ENTRY_LEN_MAX, record::RecordError};

/// The log has failed permanently: writes that were not acknowledged may be lost.
///
/// A failed fsync cannot be retried, because the kernel may have dropped the pages. The only safe reaction to any disk
/// error is to stop the process and to open the directory again.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the raft log failed for good and the process must stop: {problem}")]
pub struct FatalError {
    problem: Arc<str>,
}

/// Error of a call to an open log.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// The log has failed, in this call or earlier.
    #[error(transparent)]
    Fatal(#[from] FatalError),
    /// The log was closed.
    #[error("the raft log was closed: open the data directory again")]
    Closed,
    /// An entry is longer than the engine can store safely. No entry of the call was appended.
    #[error("an entry of {len} bytes is over the limit of {ENTRY_LEN_MAX}: split the command")]
    EntryTooLong {
        /// Length of the encoded entry, in bytes.
        len: usize,
    },
    /// The feature level is higher than this version supports. Nothing was changed.
    #[error(
        "feature level {level} is not supported, this version supports up to {}: run a newer version",
        FeatureLevel::NEWEST
    )]
    FeatureLevel {
        /// The requested level.
        level: FeatureLevel,
    },
    /// The call would leave a gap in the log, or write entries that are already purged. Nothing was changed.
    #[error("the log continues at index {expected}, not at {found}")]
    Position {
        /// The index at which the log can continue.
        expected: u64,
        /// The index in the call.
        found: u64,
    },
}

/// Damage of a stored log.
///
/// Damage is never repaired: a member that may have lost an acknowledged entry or vote must not take part again under
/// its old id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The log contains no identity, or that of another owner: it was emptied or replaced.
    #[error("the identity in the log is missing, or differs from that of the directory")]
    Identity,
    /// A record is damaged.
    #[error("record {index}: {error}")]
    Record {
        /// Index under which the record is stored.
        index: u64,
        /// The problem.
        error: RecordError,
    },
    /// Records are missing.
    #[error("record {expected} is missing: the next one has index {found}")]
    Gap {
        /// The expected next index.
        expected: u64,
        /// The next index in the log.
        found: u64,
    },
    /// The checksum chain is broken: a record does not follow the previous one.
    #[error("record {index} does not continue the record before it")]
    Chain {
        /// Index of the record.
        index: u64,
    },
    /// The vote, the committed position or the purged position is damaged.
    #[error("the {slot} is damaged: {problem}")]
    Slot {
        /// The name of the slot.
        slot: &'static str,
        /// The problem.
        problem: String,
    },
    /// The watermark, which is stored beside the log, is missing or damaged.
    #[error("watermark: {0}")]
    Watermark(String),
    /// The log lacks a position that was once durable, or has another record there.
    #[error("the log has lost entries: it was durable up to index {watermark}")]
    DurableEntriesLost {
        /// The last index that was durable for certain.
        watermark: u64,
    },
}

/// Error of opening a stored log.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// The engine could not be read or written.
    #[error("the raft log cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The log is damaged.
    #[error("the raft log is damaged: {0}")]
    Damaged(#[from] Damage),
}

// === impl FatalError ===

impl FatalError {
    pub(crate) fn new(problem: impl Into<Arc<str>>) -> Self {
        Self {
            problem: problem.into(),
        }
    }
}

// === impl LogError ===

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        let kind = match &error {
            LogError::EntryTooLong { .. } | LogError::FeatureLevel { .. } | LogError::Position { .. } => {
                io::ErrorKind::InvalidInput
            }
            LogError::Fatal(_) | LogError::Closed => io::ErrorKind::BrokenPipe,
        };
        io::Error::new(kind, error)
    }
}
