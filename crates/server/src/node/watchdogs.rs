//! Watchdogs for failures that no request would reveal.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{Consensus, runtime::sleep_to_tick};
use quorate_model::Clock;
use quorate_registry::{TaskPolicy, Tasks};
use quorate_storage::Watchdog;

use super::disk::OpenDisk;
use crate::{config::DiskReserve, node::disk::space::DiskMonitor};

/// The interval between two checks of the log writer.
const WRITER_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the watchdogs of `disk`.
pub(super) fn start(
    disk: &OpenDisk,
    consensus: &Consensus,
    clock: Arc<dyn Clock>,
    reserve: DiskReserve,
    tasks: &Tasks,
) {
    let watchdog = Watchdog::new(disk.log.clone(), clock);
    tasks.spawn("log-watchdog", TaskPolicy::Expendable, check_writer(watchdog));
    if let Some(monitor) = DiskMonitor::new(disk, reserve, consensus.clone()) {
        tasks.spawn("disk-watch", TaskPolicy::Essential, monitor.run());
    }
}

/// Checks whether the writer makes progress. If not, the log fails, and the node with it.
async fn check_writer(mut watchdog: Watchdog) {
    while watchdog.check().is_ok() {
        sleep_to_tick(WRITER_INTERVAL).await;
    }
}
