//! Measures throughput, latency and server load of calls.

use std::{sync::Arc, time::Duration};

use serde::Serialize;

use crate::{
    Error, LoadPlan, Workload,
    targets::{LoadTarget, QuorateCluster, QuorateLoadTarget, RenewalTarget, run_name},
};

mod callers;
mod run;

use run::LoadRun;

/// Most callers. Each always has a call in flight.
pub const CALLERS_MAX: usize = 10_000;

/// Callers that share a connection, unless the plan sets the number of connections.
const CALLERS_PER_CONNECTION: usize = 16;

/// Results of a load benchmark.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadFigures {
    /// Version of the servers.
    pub version: String,
    /// The workload.
    pub workload: Workload,
    /// Number of callers.
    pub callers: usize,
    /// Number of connections.
    pub connections: usize,
    /// Calls answered during the measurement.
    pub calls: u64,
    /// Calls that failed.
    pub failed: u64,
    /// Answered calls a second.
    pub calls_per_second: f64,
    /// Median latency in milliseconds. With a rate, it is measured from when a call was due.
    pub p50_ms: f64,
    /// 99th percentile of the latency.
    pub p99_ms: f64,
    /// Longest latency.
    pub max_ms: f64,
    /// Processor time of the servers for 1,000 calls, in seconds; absent if none of their processes runs on this
    /// machine.
    pub server_cpu_seconds_per_1000: Option<f64>,
    /// Processor time of this process for 1,000 calls, in seconds.
    pub bench_cpu_seconds_per_1000: f64,
    /// Memory of the servers at the end, in MiB; absent if none of their processes runs on this machine.
    pub rss_mib: Option<f64>,
    /// Remarks, such as why calls failed.
    pub notes: Vec<String>,
}

/// Runs a workload for the time of the plan, and removes its instances.
///
/// # Errors
///
/// [`Error::Plan`] if the plan is invalid, [`Error::Target`] if the servers cannot be reached, [`Error::Process`] if a
/// process cannot be inspected. Failed calls are no error, but part of the result. [`Error::Stopped`] if `stop`
/// completes before the run. The registrations are removed then, too.
pub async fn load(plan: &LoadPlan, stop: impl Future<Output = ()>) -> Result<LoadFigures, Error> {
    let plan = plan.checked()?;
    if plan.workload.renews() {
        let target = QuorateCluster::new(&plan.endpoints).map_err(Error::Target)?;
        run_load(RenewalTarget::new(target, &plan), plan, stop).await
    } else {
        run_load(QuorateLoadTarget::new(&plan, &run_name())?, plan, stop).await
    }
}

/// Runs a workload against any target.
pub async fn run_load<T: LoadTarget>(
    target: T,
    plan: LoadPlan,
    stop: impl Future<Output = ()>,
) -> Result<LoadFigures, Error> {
    LoadRun::new(Arc::new(target), plan).run(stop).await
}

// === impl LoadPlan ===

impl LoadPlan {
    /// Validates the plan, and sets its number of connections.
    pub fn checked(&self) -> Result<Self, Error> {
        let refused = |problem: &str| Err(Error::Plan(problem.to_owned()));
        if self.endpoints.is_empty() {
            return refused("the endpoints of all servers are required");
        }
        if self.callers == 0 || self.callers > CALLERS_MAX {
            return Err(Error::Plan(format!(
                "the number of callers must be 1 to {CALLERS_MAX}, not {}",
                self.callers
            )));
        }
        if self.time < Duration::from_secs(1) {
            return refused("the duration must be at least 1 s");
        }
        if self.rate == Some(0) {
            return refused("the rate must be at least 1 call a second");
        }
        let least = self.endpoints.len().min(self.callers);
        let connections = self
            .connections
            .unwrap_or(self.callers.div_ceil(CALLERS_PER_CONNECTION));
        Ok(Self {
            connections: Some(connections.clamp(least, self.callers)),
            ..self.clone()
        })
    }
}
