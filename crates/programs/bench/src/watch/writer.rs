//! Changes the watched data on a separate thread, so that busy watchers do not delay the timestamp of an
//! acknowledgement.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    task::{JoinHandle, spawn_blocking},
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    Error,
    deliveries::{ChangeMarker, WatchStats},
    latencies::Latencies,
    targets::{WatchTarget, Writer},
};

/// Consecutive failures after which the run is aborted.
const FAILURES_MAX: u64 = 10;

/// Schedule of changes: one in each interval.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteSchedule {
    /// Most changes.
    pub(super) count: u64,
    pub(super) interval: Duration,
    /// No change begins later than this.
    pub(super) within: Duration,
}

/// Results of a schedule.
#[derive(Debug, Default)]
pub(super) struct WriteStats {
    /// Last change of all schedules.
    pub(super) last: u64,
    /// Last acknowledged change. All watchers have to receive it.
    pub(super) last_acknowledged: u64,
    /// Acknowledged changes of this schedule.
    pub(super) acknowledged: u64,
    /// Failed changes of this schedule. It is unknown whether they took effect.
    pub(super) failed: u64,
    /// Latency of the acknowledged changes.
    pub(super) latencies: Latencies,
}

type Reply = oneshot::Sender<Result<WriteStats, Error>>;

/// The thread that changes the watched data.
pub(super) struct WriterThread {
    schedules: mpsc::UnboundedSender<(WriteSchedule, Reply)>,
    thread: JoinHandle<()>,
}

// === impl WriterThread ===

impl WriterThread {
    /// Starts the thread.
    pub(super) fn new<T: WatchTarget>(target: Arc<T>, stats: Arc<WatchStats>) -> Self {
        let (schedules, receiver) = mpsc::unbounded_channel();
        let thread = spawn_blocking(move || run_thread(&*target, &stats, receiver));
        Self { schedules, thread }
    }

    /// Waits until the thread has exited. It aborts a schedule if the caller does not wait for it any more.
    pub(super) async fn stop(self) {
        drop(self.schedules);
        // A thread that has panicked makes no changes either.
        let _ended = self.thread.await;
    }

    /// Runs a schedule.
    pub(super) async fn write(&self, schedule: WriteSchedule) -> Result<WriteStats, Error> {
        let exited = || Error::Target("the thread that makes the changes has ended".to_owned());
        let (reply, written) = oneshot::channel();
        self.schedules.send((schedule, reply)).map_err(|_| exited())?;
        written.await.map_err(|_| exited())?
    }
}

fn run_thread<T: WatchTarget>(
    target: &T,
    stats: &WatchStats,
    mut schedules: mpsc::UnboundedReceiver<(WriteSchedule, Reply)>,
) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .build();
    // Without a runtime, callers receive the error that the thread has ended.
    let Ok(runtime) = runtime else { return };
    runtime.block_on(async {
        let mut writer = target.writer();
        let mut last = 0;
        while let Some((schedule, mut reply)) = schedules.recv().await {
            let written = match &mut writer {
                Ok(writer) => write(writer, stats, schedule, last, &mut reply).await,
                Err(error) => Err(error.clone()),
            };
            last = written.as_ref().map_or(last, |written| written.last);
            // If the caller does not wait any more, no schedule follows.
            let _no_receiver = reply.send(written);
        }
    });
}

async fn write<W: Writer>(
    writer: &mut W,
    stats: &WatchStats,
    schedule: WriteSchedule,
    last: u64,
    reply: &mut Reply,
) -> Result<WriteStats, Error> {
    let mut written = WriteStats {
        last,
        ..WriteStats::default()
    };
    let began = Instant::now();
    let mut failures = 0;
    let mut ticks = interval(schedule.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for _ in 0..schedule.count {
        tokio::select! {
            _ = ticks.tick() => {}
            () = reply.closed() => break,
        }
        if began.elapsed() > schedule.within || written.last >= stats.ack_times.capacity() {
            break;
        }
        written.last += 1;
        let marker = ChangeMarker {
            sequence: written.last,
            called_us: stats.ack_times.now_us(),
        };
        let called = Instant::now();
        match writer.change(marker).await {
            Ok(()) => {
                stats.ack_times.acknowledged(marker.sequence, stats.ack_times.now_us());
                written.latencies.record(called.elapsed(), 1);
                written.last_acknowledged = marker.sequence;
                written.acknowledged += 1;
                failures = 0;
            }
            Err(problem) => {
                stats.ack_times.failed(marker.sequence);
                written.failed += 1;
                failures += 1;
                if failures >= FAILURES_MAX {
                    return Err(Error::Target(format!("{failures} changes in a row failed: {problem}")));
                }
            }
        }
    }
    Ok(written)
}
