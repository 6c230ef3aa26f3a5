//! The limits of a member, each with its reason.

use std::time::Duration;

use quorate_model::limits;

/// Limits on concurrent operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The cost of all writes in flight, in ordinary writes: as many as a fleet needs to start with slow disks.
    pub writes_in_flight_max: usize,
    /// The same for one caller while others write as well. Every write waits for all earlier log entries, and 128 of
    /// them use most of the capacity of a cluster.
    pub caller_writes_busy_max: usize,
    /// The time for which a write waits for its admission: longer than a full load of writes takes. Clients that are
    /// rejected earlier only retry, which causes more work.
    pub write_wait: Duration,
    /// The retry delay after an overload: longer than a full load of writes takes.
    pub overload_retry_after: Duration,
    /// Bytes of one command: one log entry.
    pub command_len_max: usize,
    /// Linearizable reads that wait for the next read index. They share it, and each costs only memory.
    pub reads_waiting_max: usize,
    /// Writes of a caller that wait for their propagation: each checks the watch sessions whenever some acknowledge.
    pub propagating_writes_max: usize,
    /// Concurrent snapshot streams: each retains an old state in memory while the catalog changes.
    pub snapshot_streams_max: usize,
    /// The retry delay when the limit of snapshot streams is reached: about as long as a snapshot of a common catalog
    /// takes.
    pub snapshot_retry_after: Duration,
    /// Entries of one page of a list: its response stays far below the maximum message length.
    pub page_size_max: usize,
}

// === impl Limits ===

impl Default for Limits {
    fn default() -> Self {
        Self {
            writes_in_flight_max: 4_096,
            caller_writes_busy_max: 128,
            write_wait: Duration::from_secs(2),
            overload_retry_after: Duration::from_millis(100),
            command_len_max: limits::LOG_ENTRY_LEN_MAX,
            reads_waiting_max: 16_384,
            propagating_writes_max: 64,
            snapshot_streams_max: 2,
            snapshot_retry_after: Duration::from_secs(2),
            page_size_max: 1_000,
        }
    }
}
