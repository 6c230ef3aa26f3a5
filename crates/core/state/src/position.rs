//! Metadata of a log entry.

use quorate_model::{Leadership, LogIndex, LogTime};

/// Position of a log entry, with the leadership and the timestamp under which it was proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryPosition {
    /// Index in the log.
    pub index: LogIndex,
    /// Timestamp of the leader that proposed it.
    pub time: LogTime,
    /// The leadership in which it was proposed.
    pub leadership: Leadership,
}
