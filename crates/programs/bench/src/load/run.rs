//! The steps of a load benchmark: prepare, warm up, measure, clean up.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{
    LoadFigures, LoadPlan,
    callers::{CallStats, Callers, Phase},
};
use crate::{
    Error,
    processes::{Usage, listening_at, rss_mib},
    targets::LoadTarget,
};

/// Time before the measurement, in which connections are opened and caches are filled.
const WARM_UP: Duration = Duration::from_secs(1);

/// A load benchmark.
pub(super) struct LoadRun<T> {
    target: Arc<T>,
    plan: LoadPlan,
}

/// Resources used during the measurement.
struct ResourceUsage {
    seconds: f64,
    server_cpu_seconds: Option<f64>,
    bench_cpu_seconds: f64,
    rss_mib: Option<f64>,
}

// === impl LoadRun ===

impl<T: LoadTarget> LoadRun<T> {
    pub(super) fn new(target: Arc<T>, plan: LoadPlan) -> Self {
        Self { target, plan }
    }

    /// Runs the benchmark until `stop` completes, and removes its instances.
    pub(super) async fn run(mut self, stop: impl Future<Output = ()>) -> Result<LoadFigures, Error> {
        // Fail at once if a process does not exist.
        Usage::of(&self.plan.pids)?;
        let version = self.target.version().await?;
        if self.plan.pids.is_empty() {
            self.plan.pids = listening_at(&self.plan.endpoints).await;
        }
        // If the run is stopped, dropping the callers cancels their calls.
        let measure = tokio::select! {
            measure = self.measure() => measure,
            () = stop => Err(Error::Stopped),
        };
        self.target.clean_up().await;
        let (stats, usage) = measure?;
        Ok(self.figures(version, &stats, &usage))
    }

    async fn measure(&self) -> Result<(CallStats, ResourceUsage), Error> {
        self.target.prepare().await?;
        let callers: Result<Vec<_>, Error> = (0..self.plan.callers)
            .map(|number| self.target.caller(number))
            .collect();
        let callers = Callers::start(callers?, self.plan.rate).await;
        sleep_until(Instant::now() + WARM_UP).await;
        callers.enter(Phase::Measuring);
        let usage = self.usage().await;
        let stats = callers.end().await;
        Ok((stats, usage?))
    }

    async fn usage(&self) -> Result<ResourceUsage, Error> {
        let pids = &self.plan.pids;
        let own_pid = [std::process::id()];
        let has_pids = !pids.is_empty();
        let began = Instant::now();
        let usage = Usage::of(pids)?;
        let own_usage = Usage::of(&own_pid)?;
        sleep_until(began + self.plan.time).await;
        let after = Usage::of(pids)?;
        let own_after = Usage::of(&own_pid)?;
        Ok(ResourceUsage {
            seconds: began.elapsed().as_secs_f64(),
            server_cpu_seconds: has_pids.then(|| after.seconds_since(&usage)),
            bench_cpu_seconds: own_after.seconds_since(&own_usage),
            rss_mib: has_pids.then(|| rss_mib(pids)).transpose()?,
        })
    }

    #[expect(clippy::cast_precision_loss, reason = "rounded results")]
    fn figures(&self, version: String, stats: &CallStats, usage: &ResourceUsage) -> LoadFigures {
        let plan = &self.plan;
        let latencies = &stats.latencies;
        let calls = latencies.count();
        let per_1000 = |seconds: f64| seconds * 1_000.0 / (calls.max(1) as f64);
        let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
        // Callers made no calls while they prepared one.
        let preparing = stats.preparing.as_secs_f64() / plan.callers as f64;
        LoadFigures {
            version,
            workload: plan.workload,
            callers: plan.callers,
            connections: plan.connections.unwrap_or_default(),
            calls,
            failed: stats.failed,
            calls_per_second: calls as f64 / (usage.seconds - preparing).max(f64::EPSILON),
            p50_ms: ms(latencies.quantile(500)),
            p99_ms: ms(latencies.quantile(990)),
            max_ms: ms(latencies.longest()),
            server_cpu_seconds_per_1000: usage.server_cpu_seconds.map(per_1000),
            bench_cpu_seconds_per_1000: per_1000(usage.bench_cpu_seconds),
            rss_mib: usage.rss_mib,
            notes: stats
                .problem
                .iter()
                .map(|problem| format!("a call failed: {problem}"))
                .collect(),
        }
    }
}
