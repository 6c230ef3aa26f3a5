//! Measures when watchers receive changes, and whether they miss any.

use std::{sync::Arc, time::Duration};

use quorate_model::{MemberAddress, limits::INSTANCES_PER_SERVICE_MAX};
use serde::Serialize;

use crate::{
    Error,
    files::allow_connections,
    targets::{QuorateWatchTarget, WatchTarget},
};

mod run;
mod watchers;
mod writer;

use run::WatchRun;

/// Most watchers, and most frozen watchers: ten times the streams that a member accepts.
pub const WATCHERS_MAX: usize = 100_000;

/// Most changes of a run. Each needs 8 bytes of memory.
const CHANGES_MAX: u64 = 10_000_000;

/// Streams that share a connection, unless the plan sets the number of connections.
const STREAMS_PER_CONNECTION: usize = 100;

/// Parameters of a watch benchmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchPlan {
    /// Addresses of all servers.
    pub endpoints: Vec<MemberAddress>,
    /// Servers with watchers. If empty, all.
    pub at: Vec<MemberAddress>,
    /// Number of watchers, each with a stream of its own: 1 to [`WATCHERS_MAX`].
    pub watchers: usize,
    /// Number of additional watchers that never read from their stream: up to [`WATCHERS_MAX`].
    pub frozen: usize,
    /// Connections that the watchers share. By default one for every 100 watchers.
    pub connections: Option<usize>,
    /// Number of watched instances, one of which is changed.
    pub instances: usize,
    /// Duration of the changes.
    pub time: Duration,
    /// Interval between two changes.
    pub interval: Duration,
    /// Number of changes to unwatched data, made while the watched data stays the same. A single watched change
    /// follows, to prove that the watchers work. 0 for none.
    pub unrelated: u64,
    /// Ids of the server processes to measure. If empty, all processes on this machine that listen at the endpoints.
    pub pids: Vec<u32>,
}

/// Results of a watch benchmark.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WatchFigures {
    /// Version of the product.
    pub version: String,
    /// Number of watchers.
    pub watchers: usize,
    /// Number of watchers that never read.
    pub frozen: usize,
    /// Planned duration of the changes, in seconds.
    pub seconds: f64,
    /// Planned interval between two changes, in milliseconds.
    pub interval_ms: f64,
    /// Connections that the watchers shared.
    pub connections: usize,
    /// Changes that were acknowledged during the measurement.
    pub changes: u64,
    /// Failed changes. It is unknown whether they took effect, so that no watcher has to receive them.
    pub failed_changes: u64,
    /// Deliveries of a change to a watcher during the measurement.
    pub deliveries: u64,
    /// Missing deliveries, from the first state of each watcher on.
    pub lost: u64,
    /// Deliveries of a change that the watcher already had.
    pub repeated: u64,
    /// Deliveries of a change after a later one.
    pub reordered: u64,
    /// Full states in place of changes, other than the first.
    pub resets: u64,
    /// Changes that these states covered.
    pub covered_by_resets: u64,
    /// Watchers with a stream that ended before the end of the run. Their missing deliveries count as lost.
    pub broken: usize,
    /// Median time from the acknowledgement of a change to its delivery, in milliseconds; zero for a delivery before
    /// the acknowledgement.
    pub p50_ms: f64,
    /// 99th percentile of this time.
    pub p99_ms: f64,
    /// Longest time.
    pub max_ms: f64,
    /// Median time from the sending of a change to its delivery.
    pub call_p50_ms: f64,
    /// 99th percentile of this time.
    pub call_p99_ms: f64,
    /// Median time from the sending of a change to its acknowledgement.
    pub register_p50_ms: f64,
    /// 99th percentile of this time.
    pub register_p99_ms: f64,
    /// How often each watched server encoded a change, on average; absent if the servers do not report it.
    pub encodes_per_change: Option<f64>,
    /// How often each watched server evaluated a filter for a change, on average; absent if the servers do not report
    /// it.
    pub evaluations_per_change: Option<f64>,
    /// Sessions woken by all changes, or by the unrelated changes if there were any; absent if the servers do not
    /// report it.
    pub wakes: Option<u64>,
    /// Changes to unwatched data.
    pub unrelated_writes: u64,
    /// Memory of the watched servers for each watcher, in bytes; absent if none of their processes runs on this
    /// machine.
    pub rss_per_watcher_bytes: Option<u64>,
    /// Processor time of the servers during the measurement, in seconds; absent if none of their processes runs on this
    /// machine.
    pub server_cpu_seconds: Option<f64>,
    /// Processor time of this process, in seconds.
    pub bench_cpu_seconds: f64,
    /// Time until all watchers had their first state, in seconds.
    pub open_seconds: f64,
    /// Remarks, such as why a result is absent.
    pub notes: Vec<String>,
}

/// Opens watchers evenly on all servers, changes the watched data, and checks that each watcher receives every change
/// once and in order.
///
/// # Errors
///
/// [`Error::Plan`] if the plan is invalid, [`Error::Target`] if the servers cannot be reached, [`Error::Refused`] if
/// they reject watches, [`Error::Process`] if a process cannot be inspected. Missing deliveries are no error, but part
/// of the result. [`Error::Stopped`] if `stop` completes before the run. The data is removed then, too.
pub async fn watch(plan: &WatchPlan, stop: impl Future<Output = ()>) -> Result<WatchFigures, Error> {
    watch_with(plan, stop, QuorateWatchTarget::new).await
}

/// Like [`watch`], with the target that `connect` creates for all servers, the watched servers and the number of
/// instances.
pub async fn watch_with<T: WatchTarget>(
    plan: &WatchPlan,
    stop: impl Future<Output = ()>,
    connect: impl FnOnce(&[MemberAddress], &[MemberAddress], usize) -> Result<T, Error>,
) -> Result<WatchFigures, Error> {
    check(plan)?;
    let mut plan = plan.clone();
    if plan.at.is_empty() {
        plan.at.clone_from(&plan.endpoints);
    }
    plan.connections = Some(connections(&plan));
    allow_connections(plan.connections.unwrap_or_default() + frozen_connections(&plan))?;
    let target = connect(&plan.endpoints, &plan.at, plan.instances)?;
    WatchRun::new(Arc::new(target), plan).run(stop).await
}

/// Connections for the watchers: those of the plan, or as many for each server as its watchers need.
fn connections(plan: &WatchPlan) -> usize {
    let servers = plan.at.len().max(1);
    let default = plan.watchers.div_ceil(servers).div_ceil(STREAMS_PER_CONNECTION) * servers;
    plan.connections.unwrap_or(default).min(plan.watchers)
}

/// Connections for the watchers that never read.
fn frozen_connections(plan: &WatchPlan) -> usize {
    plan.frozen.div_ceil(STREAMS_PER_CONNECTION)
}

/// Most changes that the plan allows.
fn changes(plan: &WatchPlan) -> u64 {
    let changes = plan.time.as_nanos().div_ceil(plan.interval.as_nanos().max(1));
    u64::try_from(changes).unwrap_or(u64::MAX)
}

fn check(plan: &WatchPlan) -> Result<(), Error> {
    let refused = |problem: String| Err(Error::Plan(problem));
    if plan.watchers == 0 {
        return refused("at least 1 watcher is required".to_owned());
    }
    if plan.watchers > WATCHERS_MAX || plan.frozen > WATCHERS_MAX {
        return refused(format!("the limit is {WATCHERS_MAX} watchers"));
    }
    if plan.connections == Some(0) {
        return refused("at least 1 connection is required".to_owned());
    }
    if !(1..=INSTANCES_PER_SERVICE_MAX).contains(&plan.instances) {
        return refused(format!("a service has 1 to {INSTANCES_PER_SERVICE_MAX} instances"));
    }
    if plan.time.is_zero() || plan.interval.is_zero() {
        return refused("duration and interval must not be 0".to_owned());
    }
    if changes(plan) > CHANGES_MAX {
        return refused(format!(
            "{} changes exceed the limit of {CHANGES_MAX}; use a shorter duration or a longer interval",
            changes(plan)
        ));
    }
    if plan.endpoints.is_empty() {
        return refused("the endpoints of all servers are required".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests;
