//! The steps of a watch benchmark: open watchers, make changes, wait for deliveries, evaluate.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{task::JoinSet, time::Instant};

use super::{
    WatchFigures, WatchPlan, changes,
    watchers::{Frozen, Watchers},
    writer::{WriteSchedule, WriteStats, WriterThread},
};
use crate::{
    Error,
    deliveries::{DeliveryStats, WatchStats},
    processes::{Usage, listening_at, rss_bytes},
    targets::{ServerWork, UNRELATED_CALLERS, WatchTarget},
};

/// Changes before the measurement, which fill caches and open connections.
const WARM_UP: WriteSchedule = WriteSchedule {
    count: 5,
    interval: Duration::from_millis(20),
    within: Duration::from_secs(30),
};

/// How long a delivery may take after the last change.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A watch benchmark.
pub(super) struct WatchRun<T> {
    target: Arc<T>,
    plan: WatchPlan,
    /// Processes of the watched servers on this machine.
    watched_pids: Vec<u32>,
    stats: Arc<WatchStats>,
    notes: Vec<String>,
}

/// Results of the measured changes.
struct MeasuredChanges {
    written: WriteStats,
    work: Option<ServerWork>,
    server_cpu_seconds: Option<f64>,
    bench_cpu_seconds: f64,
}

/// Results of the changes to unwatched data.
#[derive(Debug, Clone, Copy, Default)]
struct Unrelated {
    writes: u64,
    work: Option<ServerWork>,
}

/// Cost of opening the watchers.
struct Opened {
    seconds: f64,
    rss_per_watcher_bytes: Option<u64>,
}

// === impl WatchRun ===

impl<T: WatchTarget> WatchRun<T> {
    pub(super) fn new(target: Arc<T>, plan: WatchPlan) -> Self {
        let stats = Arc::new(WatchStats::new(plan.watchers, changes(&plan) + WARM_UP.count + 1));
        Self {
            target,
            watched_pids: plan.pids.clone(),
            plan,
            stats,
            notes: Vec::new(),
        }
    }

    /// Runs the benchmark until `stop` completes, and removes its data.
    pub(super) async fn run(mut self, stop: impl Future<Output = ()>) -> Result<WatchFigures, Error> {
        // Fail at once if a process does not exist.
        Usage::of(&self.plan.pids)?;
        let version = self.target.version().await?;
        self.find_processes().await;
        let writer = WriterThread::new(Arc::clone(&self.target), Arc::clone(&self.stats));
        let figures = tokio::select! {
            figures = self.measure(version, &writer) => figures,
            () = stop => Err(Error::Stopped),
        };
        writer.stop().await;
        self.target.clean_up().await;
        figures
    }

    /// Finds the server processes, unless the plan names them. They are listening, because they have answered already.
    async fn find_processes(&mut self) {
        if self.plan.pids.is_empty() {
            self.plan.pids = listening_at(&self.plan.endpoints).await;
            self.watched_pids = listening_at(&self.plan.at).await;
        }
        if self.plan.pids.is_empty() || self.watched_pids.is_empty() {
            let note = "no visible process on this machine listens at the endpoints: processor time and memory are \
                        unknown; use --pid";
            self.notes.push(note.to_owned());
        }
    }

    /// Converts an error into a note. A server may have died, which affects only the results that depend on it.
    fn ok_or_note<F>(&mut self, found: Result<F, Error>) -> Option<F> {
        let problem = match found {
            Ok(found) => return Some(found),
            Err(problem) => problem.to_string(),
        };
        if !self.notes.contains(&problem) {
            self.notes.push(problem);
        }
        None
    }

    /// Work of the watched servers so far, if all of them report it.
    async fn work(&mut self) -> Option<ServerWork> {
        let work = self.target.work().await;
        self.ok_or_note(work).flatten()
    }

    async fn measure(&mut self, version: String, writer: &WriterThread) -> Result<WatchFigures, Error> {
        self.target.prepare().await?;
        let (watchers, opened) = self.open(writer).await?;
        let frozen = Frozen::open(&*self.target, &self.plan).await?;
        let unrelated = self.write_unrelated().await?;
        let measured = self.write(writer, &watchers).await?;
        drop((watchers, frozen));
        if let Some(problem) = self.stats.first_problem() {
            self.notes.push(problem.to_string());
        }
        let deliveries = self.stats.finish(measured.written.last);
        Ok(self.figures(version, &opened, unrelated, &measured, &deliveries))
    }

    async fn open(&mut self, writer: &WriterThread) -> Result<(Watchers, Opened), Error> {
        let rss_before = rss_bytes(&self.watched_pids);
        let began = Instant::now();
        let watchers = Watchers::open(&self.target, &self.plan, &self.stats).await?;
        let seconds = began.elapsed().as_secs_f64();
        let written = writer.write(WARM_UP).await?;
        if !watchers
            .wait_until_received(written.last_acknowledged, DELIVERY_TIMEOUT)
            .await
        {
            self.notes
                .push("not all watchers received the first changes".to_owned());
        }
        let rss = rss_before.and_then(|before| Ok(rss_bytes(&self.watched_pids)?.saturating_sub(before)));
        let rss = self.ok_or_note(rss).filter(|_| !self.watched_pids.is_empty());
        let opened = Opened {
            seconds,
            rss_per_watcher_bytes: rss.map(|rss| rss / self.plan.watchers as u64),
        };
        Ok((watchers, opened))
    }

    /// Changes the watched data, and waits until all watchers have received the changes.
    async fn write(&mut self, writer: &WriterThread, watchers: &Watchers) -> Result<MeasuredChanges, Error> {
        let mut schedule = WriteSchedule {
            count: changes(&self.plan),
            interval: self.plan.interval,
            within: self.plan.time,
        };
        if self.plan.unrelated > 0 {
            schedule.count = 1;
        }
        let own_pid = [std::process::id()];
        let work = self.work().await;
        let usage = Usage::of(&self.plan.pids);
        let own_usage = Usage::of(&own_pid)?;
        self.stats.count_from(WARM_UP.count + 1);
        let written = writer.write(schedule).await?;
        // Missing deliveries are counted as lost.
        let _all = watchers
            .wait_until_received(written.last_acknowledged, DELIVERY_TIMEOUT)
            .await;
        let server_cpu_seconds = usage.and_then(|usage| Ok(Usage::of(&self.plan.pids)?.seconds_since(&usage)));
        Ok(MeasuredChanges {
            work: work_since(self.work().await, work),
            server_cpu_seconds: self
                .ok_or_note(server_cpu_seconds)
                .filter(|_| !self.plan.pids.is_empty()),
            bench_cpu_seconds: Usage::of(&own_pid)?.seconds_since(&own_usage),
            written,
        })
    }

    /// Changes unwatched data as fast as possible.
    async fn write_unrelated(&mut self) -> Result<Unrelated, Error> {
        let count = self.plan.unrelated;
        if count == 0 {
            return Ok(Unrelated::default());
        }
        let before = self.work().await;
        let next = Arc::new(AtomicU64::new(1));
        let mut callers = JoinSet::new();
        for caller in 0..UNRELATED_CALLERS {
            let target = Arc::clone(&self.target);
            let next = Arc::clone(&next);
            callers.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number > count {
                        return Ok(());
                    }
                    target.change_unrelated(caller, number).await?;
                }
            });
        }
        while let Some(ended) = callers.join_next().await {
            let ended: Result<(), String> = ended.map_err(|error| Error::Target(error.to_string()))?;
            ended.map_err(|problem| Error::Target(format!("an unrelated change failed: {problem}")))?;
        }
        Ok(Unrelated {
            writes: count,
            work: work_since(self.work().await, before),
        })
    }

    fn figures(
        &self,
        version: String,
        opened: &Opened,
        unrelated: Unrelated,
        measured: &MeasuredChanges,
        deliveries: &DeliveryStats,
    ) -> WatchFigures {
        let plan = &self.plan;
        let written = &measured.written;
        let faults = deliveries.faults;
        let per_change = |count: fn(ServerWork) -> u64| {
            let made = written.acknowledged * plan.at.len() as u64;
            measured.work.map(|work| ratio(count(work), made))
        };
        WatchFigures {
            version,
            watchers: plan.watchers,
            frozen: plan.frozen,
            seconds: plan.time.as_secs_f64(),
            interval_ms: ms(plan.interval),
            connections: plan.connections.unwrap_or_default(),
            changes: written.acknowledged,
            failed_changes: written.failed,
            deliveries: deliveries.called.count(),
            lost: faults.lost,
            repeated: faults.repeated,
            reordered: faults.reordered,
            resets: faults.resets,
            covered_by_resets: faults.covered,
            broken: self.stats.disconnected(),
            p50_ms: ms(deliveries.acknowledged.quantile(500)),
            p99_ms: ms(deliveries.acknowledged.quantile(990)),
            max_ms: ms(deliveries.acknowledged.longest()),
            call_p50_ms: ms(deliveries.called.quantile(500)),
            call_p99_ms: ms(deliveries.called.quantile(990)),
            register_p50_ms: ms(written.latencies.quantile(500)),
            register_p99_ms: ms(written.latencies.quantile(990)),
            encodes_per_change: per_change(|work| work.encodes),
            evaluations_per_change: per_change(|work| work.evaluations),
            wakes: if plan.unrelated > 0 {
                unrelated.work
            } else {
                measured.work
            }
            .map(|work| work.wakes),
            unrelated_writes: unrelated.writes,
            rss_per_watcher_bytes: opened.rss_per_watcher_bytes,
            server_cpu_seconds: measured.server_cpu_seconds,
            bench_cpu_seconds: measured.bench_cpu_seconds,
            open_seconds: opened.seconds,
            notes: self.notes.clone(),
        }
    }
}

fn work_since(after: Option<ServerWork>, before: Option<ServerWork>) -> Option<ServerWork> {
    Some(after?.since(before?))
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

#[expect(clippy::cast_precision_loss, reason = "a rounded result")]
fn ratio(count: u64, of: u64) -> f64 {
    count as f64 / of.max(1) as f64
}
