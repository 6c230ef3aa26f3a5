//! Resource limits of a node.

use std::{num::NonZeroUsize, thread::available_parallelism};

use super::{ConfigError, layers::Layers, settings::Settings};

/// Each open connection needs a file descriptor and some memory. A higher value is a mistake.
const CLIENT_CONNECTIONS_MAX: u32 = 1_000_000;

/// The number of processors of the largest machines. More threads only compete for them.
const CLIENT_THREADS_MAX: u32 = 1_024;

/// Each stream needs some KiB of memory.
const WATCH_STREAMS_MAX: u32 = 1_000_000;

/// Retaining more changes costs more than sending the complete state to clients that resume.
const WATCH_RING_CHANGES_MAX: u32 = 10_000_000;

/// More memory than a member can spare for the history of watches.
const WATCH_RING_BYTES_MAX: u64 = 4 << 30;

/// More than the size of a log and two snapshots of the largest catalog.
const DISK_BALLAST_BYTES_MAX: u64 = 16 << 30;

/// Resource limits of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    client_connections_max: usize,
    client_threads: Option<NonZeroUsize>,
    disk_reserve: DiskReserve,
    watches: quorate_watch::Limits,
}

/// The disk space that a node keeps free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskReserve {
    /// The node is short of space while less than this is free, in bytes. 0 disables the check.
    pub floor_bytes: u64,
    /// The size of the ballast file, which is deleted when the disk is full. 0 for none.
    pub ballast_bytes: u64,
}

// === impl Limits ===

impl Limits {
    pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<Self, ConfigError> {
        let connections = settings.client_connections_max;
        if connections == 0 || connections > CLIENT_CONNECTIONS_MAX {
            let problem = format!("{connections} is not in the range 1–{CLIENT_CONNECTIONS_MAX}");
            return Err(layers.invalid_value("client_connections_max", problem));
        }
        let threads = settings.client_threads;
        if threads > CLIENT_THREADS_MAX {
            let problem = format!("{threads} is not in the range 1–{CLIENT_THREADS_MAX}; 0 selects the default");
            return Err(layers.invalid_value("client_threads", problem));
        }
        Ok(Self {
            client_connections_max: connections as usize,
            client_threads: NonZeroUsize::new(threads as usize),
            disk_reserve: DiskReserve::parse(settings, layers)?,
            watches: watch_limits(settings, layers)?,
        })
    }

    /// The largest number of open client connections. Requests on further connections fail with `OVERLOADED`.
    pub fn client_connections_max(self) -> usize {
        self.client_connections_max
    }

    /// The number of threads that serve clients.
    pub fn client_threads(self) -> NonZeroUsize {
        self.client_threads.unwrap_or_else(client_threads_default)
    }

    /// Limits for the history and the streams of watches.
    pub fn watches(self) -> quorate_watch::Limits {
        self.watches
    }

    /// The disk space that the node keeps free.
    pub fn disk_reserve(self) -> DiskReserve {
        self.disk_reserve
    }
}

/// The default number of threads that serve clients: one less than the number of processors. Raft has its own thread,
/// and more threads than processors fall idle and are woken more often, which costs most on virtual machines.
pub fn client_threads_default() -> NonZeroUsize {
    let processors = available_parallelism().map_or(1, NonZeroUsize::get);
    NonZeroUsize::new(processors - 1).unwrap_or(NonZeroUsize::MIN)
}

/// Parses the limits for watches.
fn watch_limits(settings: &Settings, layers: &Layers) -> Result<quorate_watch::Limits, ConfigError> {
    let checked = |key: &str, value: u64, max: u64| {
        if (1..=max).contains(&value) {
            return Ok(usize::try_from(value).unwrap_or(usize::MAX));
        }
        Err(layers.invalid_value(key, format!("{value} is not in the range 1–{max}")))
    };
    let streams = settings.watch_streams_max;
    let changes = settings.watch_ring_changes_max;
    Ok(quorate_watch::Limits {
        sessions_max: checked("watch_streams_max", streams.into(), WATCH_STREAMS_MAX.into())?,
        ring_changes_max: checked("watch_ring_changes_max", changes.into(), WATCH_RING_CHANGES_MAX.into())?,
        ring_bytes_max: checked(
            "watch_ring_bytes_max",
            settings.watch_ring_bytes_max,
            WATCH_RING_BYTES_MAX,
        )?,
        ..quorate_watch::Limits::default()
    })
}

// === impl DiskReserve ===

impl DiskReserve {
    fn parse(settings: &Settings, layers: &Layers) -> Result<Self, ConfigError> {
        let ballast_bytes = settings.disk_ballast_bytes;
        if ballast_bytes > DISK_BALLAST_BYTES_MAX {
            let problem = format!("{ballast_bytes} is not in the range 0–{DISK_BALLAST_BYTES_MAX}");
            return Err(layers.invalid_value("disk_ballast_bytes", problem));
        }
        Ok(Self {
            floor_bytes: settings.min_free_disk_bytes,
            ballast_bytes,
        })
    }
}
