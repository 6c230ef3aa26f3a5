//! The identity of a cluster, and the position of an entry in its log.

use quorate_model::{ClusterId, Epoch, Revision};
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
/// The identity of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cluster {
    /// Its permanent id.
    pub id: ClusterId,
    /// Its current epoch.
    pub epoch: Epoch,
    /// Offset between log indexes and revisions.
    pub base: Revision,
}
