//! Runs a comparison.

use std::{collections::BTreeSet, time::Duration};

use futures::{TryStreamExt as _, stream::FuturesUnordered};
use quorate_bench::{Error, LoadFigures, LoadPlan, WatchFigures, WatchPlan, Workload};
use quorate_model::MemberAddress;
use tokio::sync::{Mutex, MutexGuard};

use super::{
    ComparePlan, Comparison, Stage, churn,
    cluster::Cluster,
    failover, fleet, idle,
    journal::{Journal, Window, WindowResult},
    keys, memory,
    network::Firewall,
    partial, preload, restart,
    stage::{CallTarget, Measurement},
};
use crate::{
    Peer,
    targets::{watch, watch_key},
};

/// Longest duration of the first window of each product in a stage, which is discarded: heaps and files grow in it, and
/// the JVM compiles its hot paths. Calls also warm up for a moment before each window.
const WARM_UP: Duration = Duration::from_secs(5);

/// Shorter windows are trials, which need neither a discarded window nor idle servers.
const WARM_UP_FROM: Duration = Duration::from_secs(2);

/// Interval between the changes that watchers receive.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);

/// Calls that may fail, in percent. A busy machine can cause a leader change, but a product that rejects calls is not
/// measured.
const FAILED_PERCENT_MAX: u64 = 10;

/// Measures all windows that the directory of the plan does not contain yet, and returns the comparison.
///
/// `progress` is called with a line of text for each step. Fails with [`Error::Plan`] if a product is not installed or
/// the directory contains the results of another plan, and with [`Error::Target`] if a cluster fails.
pub(crate) async fn run(plan: &ComparePlan, progress: impl Fn(String)) -> Result<Comparison, Error> {
    let mut journal = Journal::open(plan)?;
    let mut shared = Vec::new();
    for &stage in &plan.stages {
        let missing = journal.missing(plan, stage);
        let record = |window: Window| {
            progress(format!("{} {}: {:.1}", window.stage, window.peer, window.value));
            journal.add(window)
        };
        if stage.shares_clusters() {
            run_shared(plan, stage, missing, &mut shared, record, &progress).await?;
        } else if !missing.is_empty() {
            shared.clear();
            run_fresh(plan, stage, missing, record, &progress).await?;
        }
    }
    Ok(Comparison::of(&plan.stages, journal.windows()))
}

/// Measures windows with the shared clusters, and starts those that do not run yet.
async fn run_shared(
    plan: &ComparePlan,
    stage: Stage,
    windows: Vec<(u32, Peer)>,
    clusters: &mut Vec<Cluster>,
    mut record: impl FnMut(Window) -> Result<(), Error>,
    progress: &impl Fn(String),
) -> Result<(), Error> {
    let mut warm = BTreeSet::new();
    for (run, peer) in windows {
        let position = clusters.iter().position(|cluster| cluster.peer() == peer);
        let position = position.unwrap_or(clusters.len());
        if position == clusters.len() {
            clusters.push(start(plan, stage, peer, progress).await?);
        }
        let cluster = &mut clusters[position];
        if plan.window >= WARM_UP_FROM && warm.insert(peer) {
            measure(plan, stage, cluster, WARM_UP.min(plan.window), &mut None).await?;
            cluster.wait_until_idle().await?;
        }
        let measured = measure(plan, stage, cluster, plan.window, &mut None).await?;
        record(Window::new(plan, stage, cluster, run, measured))?;
        if plan.window >= WARM_UP_FROM && !cluster.wait_until_idle().await? {
            progress(format!("{} is still busy, and slows the next window down", peer.name()));
        }
    }
    Ok(())
}

/// Measures each window with a fresh cluster. The windows take turns, so that only one of them loads the machine.
async fn run_fresh(
    plan: &ComparePlan,
    stage: Stage,
    windows: Vec<(u32, Peer)>,
    mut record: impl FnMut(Window) -> Result<(), Error>,
    progress: &impl Fn(String),
) -> Result<(), Error> {
    let machine = &Mutex::new(());
    let windows = windows.into_iter().map(|(run, peer)| async move {
        let mut turn = Some(machine.lock().await);
        let plan = ComparePlan {
            directory: plan.directory.join(format!("{}-{run}", stage.name())),
            ..plan.clone()
        };
        let mut cluster = start(&plan, stage, peer, progress).await?;
        let measured = measure(&plan, stage, &mut cluster, plan.window, &mut turn).await?;
        let window = Window::new(&plan, stage, &cluster, run, measured);
        cluster.remove().await.map(|()| window)
    });
    let mut windows: FuturesUnordered<_> = windows.collect();
    while let Some(window) = windows.try_next().await? {
        record(window)?;
    }
    Ok(())
}

/// Starts a cluster with the idle instances of the plan.
async fn start(plan: &ComparePlan, stage: Stage, peer: Peer, progress: &impl Fn(String)) -> Result<Cluster, Error> {
    progress(format!("starting {}", peer.name()));
    let firewall = stage.is_partial().then(|| Firewall::new(plan.members)).transpose()?;
    let mut cluster = Cluster::start(peer, plan, stage, firewall).await?;
    // A restart stage registers its instances at a time of its choice.
    if plan.loaded > 0 && !matches!(stage.measurement(), Measurement::Restart(_)) {
        progress(format!("registering {} instances with {}", plan.loaded, peer.name()));
        let preload = preload::preload(peer, cluster.addresses(), Workload::RegisterBatch, plan.loaded).await?;
        cluster.keep_preload(preload);
    }
    Ok(cluster)
}

/// Measures a window. `turn` keeps other windows from using the machine, and is released when only waiting remains.
async fn measure(
    plan: &ComparePlan,
    stage: Stage,
    cluster: &mut Cluster,
    time: Duration,
    turn: &mut Option<MutexGuard<'_, ()>>,
) -> Result<WindowResult, Error> {
    match stage.measurement() {
        Measurement::Calls {
            workload,
            callers,
            instances,
            at: call_target,
        } => {
            let endpoints = addresses(cluster, call_target).await?;
            let plan = LoadPlan {
                endpoints,
                workload,
                callers,
                connections: None,
                rate: None,
                instances,
                time,
                pids: Vec::new(),
            };
            result_of_calls(cluster, &cluster.run_load(&keys::balanced(plan)?).await?)
        }
        Measurement::Idle => idle::measure(cluster, time).await,
        Measurement::Watch { watchers } => measure_watchers(cluster, watchers, time, watch).await,
        Measurement::Memory { leases } => {
            memory::fill(cluster, leases).await?;
            *turn = None;
            memory::measure(cluster).await
        }
        Measurement::Failover(failure) => failover::measure(cluster, failure).await,
        Measurement::Partial(fault) => partial::measure(cluster, fault, time).await,
        Measurement::Restart(written) => restart::measure(cluster, stage.preloaded(plan.loaded), written).await,
        Measurement::KeyCalls { call, callers } => keys::measure_calls(cluster, call, callers, time).await,
        Measurement::KeyWatch { watchers } => measure_watchers(cluster, watchers, time, watch_key).await,
        Measurement::KeyMemory { keys } => {
            keys::fill(cluster, keys).await?;
            *turn = None;
            memory::measure(cluster).await
        }
        Measurement::BesideLargeValues => keys::measure_beside_large_values(cluster, time).await,
        Measurement::Overwrites { puts } => keys::measure_overwrites(cluster, puts).await,
        Measurement::Churn => churn::measure(cluster, plan.clients, time).await,
        Measurement::Fleet { learners } => Box::pin(fleet::measure(cluster, plan, learners)).await,
    }
}

/// Addresses that the callers use.
async fn addresses(cluster: &Cluster, call_target: CallTarget) -> Result<Vec<MemberAddress>, Error> {
    let addresses = cluster.addresses();
    if call_target == CallTarget::All || addresses.len() < 2 {
        return Ok(addresses.to_vec());
    }
    let (leader, followers) = cluster.leader_and_followers().await?;
    Ok(match call_target {
        CallTarget::Leader => vec![leader],
        CallTarget::All | CallTarget::Follower => followers.into_iter().take(1).collect(),
    })
}

/// Returns the rate of the calls, or an error if too many have failed.
pub(super) fn result_of_calls(cluster: &Cluster, figures: &LoadFigures) -> Result<WindowResult, Error> {
    if figures.failed * 100 > (figures.calls + figures.failed) * FAILED_PERCENT_MAX || figures.calls == 0 {
        let (name, notes) = (cluster.peer().name(), figures.notes.join("; "));
        return Err(Error::Target(format!(
            "{name} answered {} calls and failed {}: {notes}",
            figures.calls, figures.failed
        )));
    }
    #[expect(clippy::cast_precision_loss, reason = "it is at most a few hundred")]
    let items = figures.workload.items() as f64;
    Ok(WindowResult {
        p50_ms: Some(figures.p50_ms),
        p99_ms: Some(figures.p99_ms),
        cpu_seconds_per_1000: figures.server_cpu_seconds_per_1000.map(|seconds| seconds / items),
        ..WindowResult::only(figures.calls_per_second * items)
    })
}

/// Measures the time from a change to its delivery to all watchers.
async fn measure_watchers(
    cluster: &Cluster,
    watchers: usize,
    time: Duration,
    watch: impl AsyncFn(Peer, &WatchPlan) -> Result<WatchFigures, Error>,
) -> Result<WindowResult, Error> {
    let plan = WatchPlan {
        endpoints: cluster.addresses().to_vec(),
        at: Vec::new(),
        watchers,
        frozen: 0,
        connections: None,
        instances: 1,
        time,
        interval: CHANGE_INTERVAL,
        unrelated: 0,
        pids: Vec::new(),
    };
    let figures = watch(cluster.peer(), &plan).await?;
    // Blocking queries skip changes.
    let has_lost = figures.lost > 0 && cluster.peer() != Peer::Consul;
    if has_lost || figures.broken > 0 || figures.deliveries == 0 {
        let (name, notes) = (cluster.peer().name(), figures.notes.join("; "));
        return Err(Error::Target(format!("watchers of {name} have failed: {notes}")));
    }
    #[expect(clippy::cast_precision_loss, reason = "a rounded result")]
    let thousands = figures.deliveries as f64 / 1_000.0;
    Ok(WindowResult {
        p50_ms: Some(figures.call_p50_ms),
        p99_ms: Some(figures.call_p99_ms),
        cpu_seconds_per_1000: figures.server_cpu_seconds.map(|seconds| seconds / thousands),
        ..WindowResult::only(figures.call_p99_ms)
    })
}
