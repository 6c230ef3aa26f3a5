//! Monitors free disk space: shrinks the timeline, reports a shortage, and manages the ballast file.

use std::{io, sync::Arc, time::Duration};

use quorate_consensus::{Consensus, DiskSpace, Shortage, runtime::sleep_to_tick};
use quorate_storage::{Ballast, DataDir, MemoryDisk};
use quorate_timeline::Store;
use tokio::{task::spawn_blocking, time::timeout};

use super::{DiskHandle, OpenDisk};
use crate::{config::DiskReserve, node::timeline};

/// The interval between two samples. At a write rate of 1 GB/s, part of the reserve is left when a shortage is
/// detected.
const INTERVAL: Duration = Duration::from_millis(250);

/// The interval while the reserve is several seconds of such writes away.
const AMPLE_INTERVAL: Duration = Duration::from_secs(1);
const AMPLE_BYTES: u64 = 4 << 30;

/// The ballast is deleted when less than this is free. The log grows by 8 MiB at a time, and a snapshot needs
/// additional space.
const CRITICAL_FREE_BYTES: u64 = 32 << 20;

/// Fewer free inodes are a shortage. Each long record of the log is a file, so they last for 64 MiB at least.
const FREE_INODES_MIN: u64 = 1_000;

/// Monitors the free space of a disk.
pub(in crate::node) struct DiskMonitor {
    disk: Arc<MonitoredDisk>,
    reserve: DiskReserve,
    consensus: Consensus,
    timeline: Option<Store>,
    /// Whether the timeline has had to give way. It is logged once.
    has_shrunk_timeline: bool,
    /// Whether space was low in the last sample.
    low: bool,
    /// Whether a failure to create the ballast was logged. It is logged once.
    failure_logged: bool,
}

/// The monitored disk.
enum MonitoredDisk {
    /// A directory. Sampled on a thread that may block.
    Directory { directory: Arc<DataDir>, ballast: Ballast },
    /// A simulated disk in memory. It needs no ballast.
    Memory(MemoryDisk),
}

/// A sample of the free space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DiskSpaceSample {
    free: u64,
    /// The allocated size of the ballast.
    ballast: u64,
    /// Absent if the file system has no limit.
    free_inodes: Option<u64>,
}

/// What to do with the ballast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BallastAction {
    Keep,
    Delete,
    Create,
}

// === impl DiskMonitor ===

impl DiskMonitor {
    /// Returns `None` if the disk has no known limit.
    pub(in crate::node) fn new(disk: &OpenDisk, reserve: DiskReserve, consensus: Consensus) -> Option<Self> {
        Some(Self {
            disk: Arc::new(MonitoredDisk::new(&disk.handle, reserve)?),
            reserve,
            consensus,
            timeline: disk.timeline_store(),
            has_shrunk_timeline: false,
            low: false,
            failure_logged: false,
        })
    }

    pub(in crate::node) async fn run(mut self) {
        loop {
            let mut interval = INTERVAL;
            match self.sample().await {
                Ok(sample) => {
                    self.apply(sample).await;
                    if self.reserve.usable_bytes(sample) > self.reserve.floor_bytes.saturating_add(AMPLE_BYTES) {
                        interval = AMPLE_INTERVAL;
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot determine the free disk space"),
            }
            sleep_to_tick(interval).await;
        }
    }

    /// Samples the free space that remains after the timeline has given way.
    async fn sample(&mut self) -> io::Result<DiskSpaceSample> {
        let sample = self.blocking(MonitoredDisk::sample).await?;
        let excess = self.reserve.timeline_excess(sample);
        let Some(store) = self.timeline.as_ref().filter(|_| excess > 0) else {
            return Ok(sample);
        };
        let has_files = store.stats().bytes > 0;
        store.give_way(excess);
        if !has_files {
            return Ok(sample);
        }
        if !std::mem::replace(&mut self.has_shrunk_timeline, true) {
            tracing::warn!(
                free_bytes = sample.free,
                "the disk is filling up: deleting the oldest events of the timeline"
            );
        }
        // A hanging timeline must not hold up the report of a shortage.
        let _has_timed_out = timeout(INTERVAL, store.flush()).await;
        self.blocking(MonitoredDisk::sample).await
    }

    async fn apply(&mut self, sample: DiskSpaceSample) {
        self.report(sample);
        match self.reserve.ballast_action(sample, self.low) {
            BallastAction::Keep => {}
            BallastAction::Delete => self.delete_ballast(sample.free).await,
            BallastAction::Create => self.create_ballast().await,
        }
    }

    /// Reports the free space to the cluster, which logs a shortage as a problem.
    fn report(&mut self, sample: DiskSpaceSample) {
        let space = self.reserve.space(sample, self.low);
        self.low = space.shortage.is_some();
        self.consensus.monitoring().report_disk(space);
    }

    async fn delete_ballast(&mut self, free_bytes: u64) {
        match self.blocking(MonitoredDisk::delete_ballast).await {
            Ok(()) => tracing::warn!(free_bytes, "the disk is almost full: deleted the ballast file"),
            Err(error) => tracing::error!(%error, "the disk is almost full: cannot delete the ballast file"),
        }
    }

    async fn create_ballast(&mut self) {
        match self.blocking(MonitoredDisk::create_ballast).await {
            Ok(()) => {
                self.failure_logged = false;
                tracing::info!(bytes = self.reserve.ballast_bytes, "created the ballast file");
            }
            Err(error) if !self.failure_logged => {
                self.failure_logged = true;
                tracing::warn!(%error, "cannot create the ballast file: a full disk may need manual cleanup");
            }
            Err(_) => {}
        }
    }

    /// Runs `work` where it may block, because a file system may be slow.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&MonitoredDisk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        run_blocking(&self.disk, work).await
    }
}

// === impl MonitoredDisk ===

impl MonitoredDisk {
    /// Returns `None` if the disk has no known limit.
    fn new(disk: &DiskHandle, reserve: DiskReserve) -> Option<Self> {
        match disk {
            DiskHandle::Directory(directory) => Some(Self::Directory {
                directory: Arc::clone(directory),
                ballast: directory.ballast(reserve.ballast_bytes),
            }),
            DiskHandle::Memory(disk) => disk.free_bytes().map(|_| Self::Memory(disk.clone())),
        }
    }

    fn sample(&self) -> io::Result<DiskSpaceSample> {
        match self {
            Self::Directory { directory, ballast } => Ok(DiskSpaceSample {
                free: directory.free_bytes()?,
                ballast: ballast.reserved_len()?,
                free_inodes: directory.free_inodes()?,
            }),
            Self::Memory(disk) => Ok(DiskSpaceSample {
                free: disk.free_bytes().unwrap_or(u64::MAX),
                ballast: 0,
                free_inodes: None,
            }),
        }
    }

    fn delete_ballast(&self) -> io::Result<()> {
        match self {
            Self::Directory { ballast, .. } => ballast.release(),
            Self::Memory(_) => Ok(()),
        }
    }

    fn create_ballast(&self) -> io::Result<()> {
        match self {
            Self::Directory { ballast, .. } => ballast.reserve(),
            Self::Memory(_) => Ok(()),
        }
    }
}

/// Runs `work` where it may block.
async fn run_blocking<T: Send + 'static>(
    disk: &Arc<MonitoredDisk>,
    work: impl FnOnce(&MonitoredDisk) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match &**disk {
        MonitoredDisk::Memory(_) => work(disk),
        MonitoredDisk::Directory { .. } => {
            let disk = Arc::clone(disk);
            spawn_blocking(move || work(&disk)).await.map_err(io::Error::other)?
        }
    }
}

/// The space of a disk, based on a single sample.
pub(in crate::node) async fn measure(disk: &DiskHandle, reserve: DiskReserve) -> Option<DiskSpace> {
    let disk = Arc::new(MonitoredDisk::new(disk, reserve)?);
    let sample = run_blocking(&disk, MonitoredDisk::sample).await.ok()?;
    Some(reserve.space(sample, false))
}

/// Deletes files of the timeline, and then the ballast, if the disk is too full to open the log.
pub(in crate::node) fn free_space_if_full(directory: &DataDir, reserve: DiskReserve) {
    if directory.free_bytes().is_ok_and(|free| free < CRITICAL_FREE_BYTES) {
        timeline::delete_files(directory.path(), CRITICAL_FREE_BYTES);
    }
    let ballast = directory.ballast(reserve.ballast_bytes);
    let deleted = directory.free_bytes().and_then(|free| {
        let sample = DiskSpaceSample {
            free,
            ballast: ballast.reserved_len()?,
            free_inodes: None,
        };
        if !sample.is_critical() {
            return Ok(());
        }
        tracing::warn!(
            free_bytes = free,
            "the disk is almost full: deleting the ballast file before opening the log"
        );
        ballast.release()
    });
    if let Err(error) = deleted {
        tracing::warn!(%error, "cannot delete the ballast file");
    }
}

// === impl DiskReserve ===

impl DiskReserve {
    /// The free space that remains if the whole ballast is allocated.
    fn usable_bytes(self, sample: DiskSpaceSample) -> u64 {
        sample
            .free
            .saturating_sub(self.ballast_bytes.saturating_sub(sample.ballast))
    }

    /// Whether space is low. Once it is low, somewhat more than the minimum is required to end that state, so that the
    /// node does not alternate between the two.
    fn is_low(self, sample: DiskSpaceSample, was_low: bool) -> bool {
        let required = if was_low {
            self.recovery_bytes()
        } else {
            self.floor_bytes
        };
        self.usable_bytes(sample) < required
    }

    /// Inodes have the same margin as bytes, and a floor of 0 bytes turns both checks off.
    fn space(self, sample: DiskSpaceSample, was_low: bool) -> DiskSpace {
        let inodes_min = FREE_INODES_MIN + if was_low { FREE_INODES_MIN / 8 } else { 0 };
        let shortage = if self.is_low(sample, was_low) {
            Some(Shortage::Bytes)
        } else if self.floor_bytes > 0 && sample.free_inodes.is_some_and(|free| free < inodes_min) {
            Some(Shortage::Inodes)
        } else {
            None
        };
        DiskSpace {
            free_bytes: Some(sample.free),
            shortage,
        }
    }

    fn recovery_bytes(self) -> u64 {
        self.floor_bytes.saturating_add(self.floor_bytes / 8)
    }

    /// The bytes that the timeline has to free, so that the cluster stays writable and the ballast stays.
    fn timeline_excess(self, sample: DiskSpaceSample) -> u64 {
        let required = self.recovery_bytes().max(CRITICAL_FREE_BYTES);
        required.saturating_sub(self.usable_bytes(sample))
    }

    fn ballast_action(self, sample: DiskSpaceSample, low: bool) -> BallastAction {
        if sample.is_critical() {
            return BallastAction::Delete;
        }
        // Creating the ballast must not cause its immediate deletion.
        let required = self.recovery_bytes().max(2 * CRITICAL_FREE_BYTES);
        if !low && sample.ballast < self.ballast_bytes && self.usable_bytes(sample) >= required {
            return BallastAction::Create;
        }
        BallastAction::Keep
    }
}

// === impl DiskSpaceSample ===

impl DiskSpaceSample {
    fn is_critical(self) -> bool {
        self.ballast > 0 && self.free < CRITICAL_FREE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn sample(free_mib: u64, ballast_mib: u64) -> DiskSpaceSample {
        DiskSpaceSample {
            free: free_mib * MIB,
            ballast: ballast_mib * MIB,
            free_inodes: None,
        }
    }

    fn reserve(floor_mib: u64, ballast_mib: u64) -> DiskReserve {
        DiskReserve {
            floor_bytes: floor_mib * MIB,
            ballast_bytes: ballast_mib * MIB,
        }
    }

    #[test]
    fn disk_is_low_until_free_space_clearly_exceeds_the_minimum() {
        let reserve = reserve(800, 0);
        assert!(!reserve.is_low(sample(800, 0), false));
        assert!(reserve.is_low(sample(799, 0), false));
        assert!(reserve.is_low(sample(899, 0), true));
        assert!(!reserve.is_low(sample(900, 0), true));
        let most = DiskReserve {
            floor_bytes: u64::MAX,
            ballast_bytes: 0,
        };
        assert!(
            most.is_low(sample(1, 0), true),
            "the largest floor overflows when the recovery margin is added"
        );
    }

    #[test]
    fn few_inodes_are_a_shortage_unless_the_check_is_off() {
        let shortage = |floor_mib, free_inodes, was_low| {
            let sample = DiskSpaceSample {
                free_inodes,
                ..sample(10_000, 0)
            };
            reserve(floor_mib, 0).space(sample, was_low).shortage
        };
        assert_eq!(shortage(256, Some(999), false), Some(Shortage::Inodes));
        assert_eq!(shortage(256, Some(1_000), false), None);
        assert_eq!(shortage(256, Some(1_000), true), Some(Shortage::Inodes));
        assert_eq!(shortage(256, None, true), None);
        assert_eq!(shortage(0, Some(0), false), None);
    }

    #[test]
    fn timeline_gives_way_before_a_shortage_and_before_the_ballast() {
        assert_eq!(reserve(256, 64).timeline_excess(sample(288, 64)), 0);
        assert_eq!(reserve(256, 64).timeline_excess(sample(280, 64)), 8 * MIB);
        assert_eq!(reserve(256, 64).timeline_excess(sample(288, 0)), 64 * MIB);
        assert_eq!(reserve(0, 64).timeline_excess(sample(31, 64)), MIB);
    }

    #[test]
    fn deleting_the_ballast_does_not_end_a_shortage() {
        let reserve = reserve(256, 64);
        assert!(reserve.is_low(sample(255, 64), false));
        assert!(reserve.is_low(sample(255 + 64, 0), false));
        assert!(!reserve.is_low(sample(256 + 64, 0), false));
    }

    #[test]
    fn ballast_is_deleted_when_the_disk_is_full_and_created_when_space_is_free() {
        let reserve = reserve(256, 64);
        assert_eq!(reserve.ballast_action(sample(32, 64), true), BallastAction::Keep);
        assert_eq!(reserve.ballast_action(sample(31, 64), true), BallastAction::Delete);
        assert_eq!(
            reserve.ballast_action(sample(31, 0), true),
            BallastAction::Keep,
            "there is none to delete"
        );
        assert_eq!(
            reserve.ballast_action(sample(10_000, 0), true),
            BallastAction::Keep,
            "not while it is low"
        );
        assert_eq!(reserve.ballast_action(sample(10_000, 0), false), BallastAction::Create);
        assert_eq!(reserve.ballast_action(sample(10_000, 64), false), BallastAction::Keep);
    }

    #[test]
    fn new_ballast_is_not_deleted_immediately() {
        for floor in [0, 1, 40, 256] {
            let reserve = reserve(floor, 64);
            for free in 0..1_000 {
                if reserve.ballast_action(sample(free, 0), false) == BallastAction::Create {
                    assert_eq!(
                        reserve.ballast_action(sample(free - 64, 64), false),
                        BallastAction::Keep,
                        "{floor} {free}"
                    );
                    assert!(!reserve.is_low(sample(free - 64, 64), true), "{floor} {free}");
                }
            }
        }
    }
}
