//! Measures how many leases a cluster can keep alive.

use std::{sync::Arc, time::Duration};

use quorate_model::{LeaseTtl, MemberAddress};
use serde::Serialize;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{
    Error,
    processes::{Usage, listening_at, rss_mib},
    targets::{GrantOptions, LeaseTarget, QuorateCluster, grant_all, revoke_all},
};

mod renewal_worker;

use renewal_worker::{Phase, RenewalStats, RenewalWorker};

/// Most leases: ten times the instances of a cluster. Up to this number, the instances have unique addresses, and this
/// process needs only a few hundred MiB.
pub const LEASES_MAX: usize = 10_000_000;

/// Parameters of a lease benchmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HoldPlan {
    /// Addresses of all servers.
    pub endpoints: Vec<MemberAddress>,
    /// Number of leases: 1 to [`LEASES_MAX`].
    pub leases: usize,
    /// TTL of each lease.
    pub ttl: LeaseTtl,
    /// Duration of the measurement: at least 1 s.
    pub time: Duration,
    /// Whether an instance is registered with each lease.
    pub register: bool,
    /// Ids of the server processes to measure. If empty, all processes on this machine that listen at the endpoints.
    pub pids: Vec<u32>,
}

/// Results of a lease benchmark.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    /// Number of leases.
    pub leases: usize,
    /// Leases that lapsed although they were renewed on schedule: renewals whose lease had lapsed or was removed, from
    /// the first grant on, and leases that had lapsed at the end.
    pub false_lapses: u64,
    /// Renewals that were answered more than a sixth of the TTL after they were due, or not at all.
    pub late_renewals: u64,
    /// Answered renewals a second.
    pub renewals_per_second: f64,
    /// Log entries written during the measurement, in which there were only renewals.
    pub log_entries_from_renewals: u64,
    /// Processors that the servers kept busy; absent if none of their processes runs on this machine.
    pub server_cores: Option<f64>,
    /// Memory of the servers at the end, in MiB; absent if none of their processes runs on this machine.
    pub rss_mib: Option<f64>,
    /// Median time from when a renewal was due until its response, in milliseconds.
    pub p50_ms: f64,
    /// 99th percentile of this time.
    pub p99_ms: f64,
    /// Longest time.
    pub max_ms: f64,
    /// Time until all leases were granted, registrations included, in seconds.
    pub grant_seconds: f64,
}

/// Result of a search for the maximum number of leases.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FindMax {
    /// Results of each round. Each has twice as many leases as the previous one.
    pub rounds: Vec<Figures>,
    /// Most leases that were held without a false lapse or a late renewal; none if the first round failed.
    pub held: Option<usize>,
}

// === impl Figures ===

impl Figures {
    /// Whether every lease was renewed in time.
    pub fn is_held(&self) -> bool {
        self.false_lapses == 0 && self.late_renewals == 0
    }
}

/// Grants leases evenly on all servers, renews each every third of its TTL, and revokes them at the end. The renewals
/// are spread evenly over the servers and over time.
///
/// # Errors
///
/// [`Error::Plan`] if the plan is invalid, [`Error::Target`] if the leases cannot be granted, [`Error::Process`] if a
/// process cannot be inspected. Failed renewals are no error, but part of the result.
pub async fn hold(plan: &HoldPlan) -> Result<Figures, Error> {
    hold_with(plan, QuorateCluster::new).await
}

/// Like [`hold`], with the target that `connect` creates for the endpoints.
pub async fn hold_with<T: LeaseTarget>(
    plan: &HoldPlan,
    connect: impl FnOnce(&[MemberAddress]) -> Result<T, String>,
) -> Result<Figures, Error> {
    check(plan)?;
    let mut plan = plan.clone();
    if plan.pids.is_empty() {
        plan.pids = listening_at(&plan.endpoints).await;
    }
    // Fail at once if a process does not exist.
    Usage::of(&plan.pids)?;
    let target = connect(&plan.endpoints).map_err(Error::Target)?;
    run_hold(Arc::new(target), &plan).await
}

/// Doubles the leases of the plan until some lapse or are renewed late, but not beyond `most`. `hold` measures one
/// round.
///
/// # Errors
///
/// Those of [`hold`] in the first round. An error in a later round ends the search.
pub async fn find_max(
    plan: &HoldPlan,
    most: usize,
    hold: impl AsyncFn(&HoldPlan) -> Result<Figures, Error>,
) -> Result<FindMax, Error> {
    let mut plan = plan.clone();
    let mut found = FindMax {
        rounds: Vec::new(),
        held: None,
    };
    loop {
        match hold(&plan).await {
            Ok(figures) => {
                let is_held = figures.is_held();
                found.rounds.push(figures);
                if !is_held {
                    return Ok(found);
                }
                found.held = Some(plan.leases);
            }
            Err(error) if found.rounds.is_empty() => return Err(error),
            Err(_) => return Ok(found),
        }
        plan.leases *= 2;
        if plan.leases > most.min(LEASES_MAX) {
            return Ok(found);
        }
    }
}

fn check(plan: &HoldPlan) -> Result<(), Error> {
    let refused = |problem: &str| Err(Error::Plan(problem.to_owned()));
    if plan.leases == 0 {
        return refused("at least 1 lease is required");
    }
    if plan.leases > LEASES_MAX {
        return Err(Error::Plan(format!(
            "{} leases exceed the limit of {LEASES_MAX}",
            plan.leases
        )));
    }
    if plan.time < Duration::from_secs(1) {
        return refused("the duration must be at least 1 s");
    }
    if plan.endpoints.is_empty() {
        return refused("the endpoints of all servers are required");
    }
    Ok(())
}

async fn run_hold<T: LeaseTarget>(target: Arc<T>, plan: &HoldPlan) -> Result<Figures, Error> {
    let (phase, _) = watch::channel(Phase::Granting);
    let mut workers = JoinSet::new();
    let mut queues = Vec::new();
    for server in 0..target.server_count() {
        let (worker, inbox) = RenewalWorker::new(Arc::clone(&target), server, plan.ttl, phase.subscribe());
        workers.spawn(worker.run());
        queues.push(inbox);
    }
    let options = GrantOptions {
        leases: plan.leases,
        ttl: plan.ttl,
        register: plan.register,
    };
    let began = Instant::now();
    let granted = grant_all(&target, options, &queues).await;
    let grant_seconds = began.elapsed().as_secs_f64();
    let measured = match &granted {
        Ok(leases) => measure(&*target, plan, &phase, leases).await,
        Err(problem) => Err(Error::Target(problem.clone())),
    };
    phase.send_replace(Phase::Over);
    let mut stats = RenewalStats::default();
    while let Some(worker) = workers.join_next().await {
        stats.add(&worker.map_err(|error| Error::Target(error.to_string()))?);
    }
    if let Ok(leases) = granted {
        revoke_all(&target, &leases).await;
    }
    let measured = measured?;
    let seconds = plan.time.as_secs_f64();
    #[expect(clippy::cast_precision_loss, reason = "a rounded result")]
    let renewals_per_second = stats.latencies.count() as f64 / seconds;
    Ok(Figures {
        leases: plan.leases,
        false_lapses: stats.lapsed + measured.lapsed_at_end,
        late_renewals: stats.late,
        renewals_per_second,
        log_entries_from_renewals: measured.log_entries,
        server_cores: measured.server_cores,
        rss_mib: measured.rss_mib,
        p50_ms: ms(stats.latencies.quantile(500)),
        p99_ms: ms(stats.latencies.quantile(990)),
        max_ms: ms(stats.latencies.longest()),
        grant_seconds,
    })
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// Resource usage and state of the servers.
struct ServerUsage {
    log_entries: u64,
    lapsed_at_end: u64,
    server_cores: Option<f64>,
    rss_mib: Option<f64>,
}

async fn measure<T: LeaseTarget>(
    target: &T,
    plan: &HoldPlan,
    phase: &watch::Sender<Phase>,
    leases: &[u64],
) -> Result<ServerUsage, Error> {
    // Each lease is renewed once before the measurement begins, so that the servers have settled.
    sleep_until(Instant::now() + Duration::from(plan.ttl) / 3).await;
    let log_index = target.log_index().await.map_err(Error::Target)?;
    let usage = Usage::of(&plan.pids)?;
    phase.send_replace(Phase::Measuring);
    sleep_until(Instant::now() + plan.time).await;
    phase.send_replace(Phase::Draining);
    let has_pids = !plan.pids.is_empty();
    let after = Usage::of(&plan.pids)?;
    let server_cores = has_pids.then(|| after.cores_since(&usage));
    let rss_mib = has_pids.then(|| rss_mib(&plan.pids)).transpose()?;
    let log_after = target.log_index().await.map_err(Error::Target)?;
    // Requests in flight may still be answered in time.
    sleep_until(Instant::now() + Duration::from(plan.ttl) / 6).await;
    Ok(ServerUsage {
        log_entries: log_after.saturating_sub(log_index),
        lapsed_at_end: target.lapsed(leases).await.map_err(Error::Target)?,
        server_cores,
        rss_mib,
    })
}

#[cfg(test)]
mod tests;
