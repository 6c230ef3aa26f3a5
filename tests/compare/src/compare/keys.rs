//! The stages with keys.

use std::{collections::BTreeMap, fs, future::pending, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use quorate_bench::{Error, LoadFigures, LoadPlan, Workload, adapter::run_load};

use super::{cluster::Cluster, journal::WindowResult, memory, run::result_of_calls};
use crate::targets::{KeyCall, KeyLoadTarget, VALUE_LEN};

/// Keys that are put or read in turn.
pub(super) const KEYS: u64 = 1_000;

/// Keys of the stages with large values and with many overwrites.
const FEW_KEYS: u64 = 100;

/// The longest value of Quorate, in bytes.
const LARGE_LEN: usize = 512 << 10;

/// Large values a second.
const LARGE_RATE: u32 = 10;

/// Registrations a second beside the large values.
const REGISTER_RATE: u32 = 200;

/// Callers of a load with a rate: enough that a slow call does not delay the next one.
const PACED_CALLERS: usize = 48;

/// Overwrites are reported in this number of equal parts.
const PARTS: u64 = 4;

/// Memory and disk are sampled this often in each part: several times between two snapshots.
const SAMPLES_PER_PART: u64 = 50;

/// The unit of the blocks of a file, in bytes.
const BLOCK_LEN: u64 = 512;

/// Measures the rate of puts or gets.
pub(super) async fn measure_calls(
    cluster: &Cluster,
    call: KeyCall,
    callers: usize,
    time: Duration,
) -> Result<WindowResult, Error> {
    let figures = run_calls(cluster, call, KEYS, plan(cluster, callers, None, time)?).await?;
    result_of_calls(cluster, &figures)
}

/// Measures the 99th percentile of registrations while large values are written.
pub(super) async fn measure_beside_large_values(cluster: &Cluster, time: Duration) -> Result<WindowResult, Error> {
    let registrations = LoadPlan {
        workload: Workload::Register,
        ..plan(cluster, PACED_CALLERS, Some(REGISTER_RATE), time)?
    };
    // One caller for each put of a second, because callers end only when their next call is due.
    let puts = plan(cluster, LARGE_RATE as usize, Some(LARGE_RATE), time)?;
    let puts = run_calls(cluster, KeyCall::Put { len: LARGE_LEN }, FEW_KEYS, puts);
    let (registrations, puts) = tokio::try_join!(cluster.run_load(&registrations), puts)?;
    let details = [
        ("max", registrations.max_ms),
        ("puts", result_of_calls(cluster, &puts)?.value),
    ];
    Ok(WindowResult {
        value: registrations.p99_ms,
        cpu_seconds_per_1000: None,
        details: details.map(|(name, value)| (name.to_owned(), value)).into(),
        ..result_of_calls(cluster, &registrations)?
    })
}

/// Creates keys with a put for each.
pub(super) async fn fill(cluster: &Cluster, keys: u64) -> Result<(), Error> {
    writer(cluster, keys)?.put_all(0..keys).await
}

/// Overwrites few keys, and returns the highest memory. The details have the highest memory and disk usage of each
/// part: a single sample would depend on the time since the last snapshot.
pub(super) async fn measure_overwrites(cluster: &Cluster, puts: u64) -> Result<WindowResult, Error> {
    let (writer, members) = (writer(cluster, FEW_KEYS)?, cluster.processes().await?);
    let step = puts / PARTS / SAMPLES_PER_PART;
    let (mut details, mut highest) = (BTreeMap::new(), 0_f64);
    for part in 0..PARTS {
        let (mut resident, mut disk) = (0_f64, 0);
        for sample in part * SAMPLES_PER_PART..(part + 1) * SAMPLES_PER_PART {
            writer.put_all(sample * step..(sample + 1) * step).await?;
            resident = resident.max(memory::resident_mib(&members)?);
            disk = disk.max(disk_bytes(cluster.directory()));
        }
        let written = (part + 1) * SAMPLES_PER_PART * step;
        details.insert(format!("memory-{written}"), resident);
        details.insert(format!("disk-{written}"), memory::mib(disk));
        highest = highest.max(resident);
    }
    Ok(WindowResult {
        details,
        ..WindowResult::only(highest)
    })
}

fn plan(cluster: &Cluster, callers: usize, rate: Option<u32>, time: Duration) -> Result<LoadPlan, Error> {
    let plan = LoadPlan {
        endpoints: cluster.addresses().to_vec(),
        // A target with keys has its own call. Like this workload, it handles one item.
        workload: Workload::RegisterPersistent,
        callers,
        connections: None,
        rate,
        instances: 0,
        time,
        pids: Vec::new(),
    };
    balanced(plan)
}

/// The plan with the same number of connections to each member.
pub(super) fn balanced(plan: LoadPlan) -> Result<LoadPlan, Error> {
    if plan.endpoints.is_empty() {
        return Ok(plan);
    }
    let connections = plan.checked()?.connections;
    Ok(LoadPlan {
        connections: connections.map(|count| count.next_multiple_of(plan.endpoints.len())),
        ..plan
    })
}

async fn run_calls(cluster: &Cluster, call: KeyCall, keys: u64, plan: LoadPlan) -> Result<LoadFigures, Error> {
    run_load(KeyLoadTarget::new(cluster.peer(), &plan, call, keys)?, plan, pending()).await
}

/// A target for a fixed number of puts, with one connection to each member.
pub(super) fn writer(cluster: &Cluster, keys: u64) -> Result<KeyLoadTarget, Error> {
    let plan = plan(cluster, 1, None, Duration::MAX)?;
    KeyLoadTarget::new(cluster.peer(), &plan, KeyCall::Put { len: VALUE_LEN }, keys)
}

/// The disk space of all files below a directory. Files that a server removes meanwhile are skipped.
pub(super) fn disk_bytes(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * BLOCK_LEN,
        Err(_) => 0,
    });
    bytes.sum()
}
