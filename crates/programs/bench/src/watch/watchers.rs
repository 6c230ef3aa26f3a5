//! Runs all watchers: one task for each stream.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::{STREAMS_PER_CONNECTION, WatchPlan, frozen_connections};
use crate::{
    Error,
    deliveries::WatchStats,
    targets::{ReceiveWindow, WatchTarget},
};

/// Timeout until all streams are open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);

/// Streams that are opened concurrently.
const OPENING_MAX: usize = 256;

/// Interval between two checks of the statistics.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// All watchers. They stop when it is dropped.
pub(super) struct Watchers {
    stats: Arc<WatchStats>,
    _tasks: JoinSet<()>,
}

/// Watchers that never read. They stop when it is dropped.
pub(super) struct Frozen(#[expect(dead_code, reason = "dropping a stream closes it")] Vec<Box<dyn Send>>);

// === impl Watchers ===

impl Watchers {
    /// Opens all watchers of a plan, and returns once each has its first state.
    pub(super) async fn open<T: WatchTarget>(
        target: &Arc<T>,
        plan: &WatchPlan,
        stats: &Arc<WatchStats>,
    ) -> Result<Self, Error> {
        let connections = connect(&**target, plan, plan.connections.unwrap_or(1), ReceiveWindow::Large).await?;
        let opening = Arc::new(Semaphore::new(OPENING_MAX));
        let mut tasks = JoinSet::new();
        for number in 0..plan.watchers {
            let target = Arc::clone(target);
            let stats = Arc::clone(stats);
            let opening = Arc::clone(&opening);
            let connection = connections[number % connections.len()].clone();
            tasks.spawn(async move {
                let mut watcher = stats.watcher(number, opening).await;
                let problem = target.watch(connection, &mut watcher).await;
                stats.record_disconnect(problem);
            });
        }
        let opened_watchers = Self {
            stats: Arc::clone(stats),
            _tasks: tasks,
        };
        opened_watchers.wait_until_open(plan.watchers).await?;
        Ok(opened_watchers)
    }

    async fn wait_until_open(&self, watchers: usize) -> Result<(), Error> {
        let stats = &self.stats;
        let is_decided = wait_for(OPEN_TIMEOUT, || stats.disconnected() > 0 || stats.opened() == watchers).await;
        if let Some(problem) = stats.first_problem() {
            return Err(problem);
        }
        if !is_decided {
            return Err(Error::Target(format!(
                "{} of {watchers} watchers had no state after {} s; the servers may limit the streams of a connection. \
                 Use more connections",
                watchers - stats.opened(),
                OPEN_TIMEOUT.as_secs()
            )));
        }
        Ok(())
    }

    /// Waits until all connected watchers have received this change. Returns false on a timeout.
    pub(super) async fn wait_until_received(&self, sequence: u64, within: Duration) -> bool {
        wait_for(within, || self.stats.all_received(sequence)).await
    }
}

// === impl Frozen ===

impl Frozen {
    /// Opens the watchers of a plan that never read.
    pub(super) async fn open<T: WatchTarget>(target: &T, plan: &WatchPlan) -> Result<Self, Error> {
        let mut frozen = Vec::with_capacity(plan.frozen);
        let connections = connect(target, plan, frozen_connections(plan), ReceiveWindow::Small).await?;
        for number in 0..plan.frozen {
            let connection = connections[number / STREAMS_PER_CONNECTION].clone();
            let timed_out = || Error::Target(format!("frozen watcher {number} could not be opened"));
            let opened = timeout(OPEN_TIMEOUT, target.watch_without_reading(connection)).await;
            frozen.push(opened.map_err(|_| timed_out())??);
        }
        Ok(Self(frozen))
    }
}

/// Opens connections to all servers in turn.
async fn connect<T: WatchTarget>(
    target: &T,
    plan: &WatchPlan,
    count: usize,
    window: ReceiveWindow,
) -> Result<Vec<T::Connection>, Error> {
    let mut connections = Vec::with_capacity(count);
    for number in 0..count {
        connections.push(target.connect(number % plan.at.len(), window).await?);
    }
    Ok(connections)
}

/// Waits for a condition. Returns false on a timeout.
async fn wait_for(within: Duration, condition: impl Fn() -> bool) -> bool {
    let end = Instant::now() + within;
    while !condition() {
        if Instant::now() >= end {
            return false;
        }
        sleep(CHECK_INTERVAL).await;
    }
    true
}
