//! Memory and disk of Quorate while keys are overwritten and instances are replaced at constant rates.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    time::Duration,
};

use futures::future::{join_all, try_join_all};
use quorate_bench::{
    Error,
    adapter::{LeaseTarget as _, QuorateCluster},
};
use quorate_model::LeaseTtl;
use tokio::time::{Instant, interval};

use super::{cluster::Cluster, journal::WindowResult, keys, memory};

/// Interval between steps. Each step ends with a sample.
const STEP: Duration = Duration::from_millis(100);

const PUTS_PER_STEP: u32 = 100;
const REPLACED_PER_STEP: u32 = 10;

/// Failed steps that end the run. An election makes one or two fail, which must not cost an hour.
const FAILED_STEPS_MAX: u32 = 10;

/// Longer than the life of an instance, so that leases need no renewal.
const TTL: Duration = Duration::from_secs(3_600);

/// Returns the highest memory. The details have the highest memory and disk usage of each quarter, and its rates.
pub(super) async fn measure(cluster: &Cluster, instances: u32, time: Duration) -> Result<WindowResult, Error> {
    let (writer, members) = (keys::writer(cluster, keys::KEYS)?, cluster.processes().await?);
    let registry = QuorateCluster::new(cluster.addresses()).map_err(Error::Target)?;
    let (mut leases, mut step, mut failed) = (VecDeque::new(), instances / REPLACED_PER_STEP, 0);
    let numbers = |step: u32, count: u32| step * count..(step + 1) * count;
    for step in 0..step {
        leases.extend(register(&registry, numbers(step, REPLACED_PER_STEP)).await?);
    }
    let (mut ticks, mut details, mut highest) = (interval(STEP), BTreeMap::new(), 0_f64);
    for quarter in 1..=4 {
        let (began, mut steps, mut resident, mut disk) = (Instant::now(), 0, 0_f64, 0);
        let mut timeline = 0;
        while began.elapsed() < time / 4 {
            ticks.tick().await;
            let puts = numbers(step, PUTS_PER_STEP);
            let (written, added) = tokio::join!(
                writer.put_all(puts.start.into()..puts.end.into()),
                register(&registry, numbers(step, REPLACED_PER_STEP)),
            );
            match written.and(added.map(|added| leases.extend(added))) {
                Ok(()) => steps += 1,
                Err(_) if failed < FAILED_STEPS_MAX => failed += 1,
                Err(error) => return Err(error),
            }
            let oldest = leases.drain(..leases.len() - instances as usize);
            join_all(oldest.map(|lease| registry.revoke(0, lease))).await;
            step += 1;
            resident = resident.max(memory::resident_mib(&members)?);
            let events = timeline_bytes(cluster);
            timeline = timeline.max(events);
            disk = disk.max(keys::disk_bytes(cluster.directory()).saturating_sub(events));
        }
        let rate = f64::from(steps * PUTS_PER_STEP) / began.elapsed().as_secs_f64();
        let figures = [
            ("memory", resident),
            ("disk", memory::mib(disk)),
            ("timeline", memory::mib(timeline)),
            ("puts", rate),
        ];
        eprintln!("quarter {quarter}: {figures:.1?}, {failed} failed steps so far");
        details.extend(figures.map(|(name, value)| (format!("{name}-{quarter}"), value)));
        highest = highest.max(resident);
    }
    Ok(WindowResult {
        details,
        ..WindowResult::only(highest)
    })
}

/// The timeline is a history, and is meant to grow up to its limit.
fn timeline_bytes(cluster: &Cluster) -> u64 {
    let directory = |member| cluster.directory().join(format!("member-{member}/snapshots/timeline"));
    (1..=cluster.members())
        .map(|member| keys::disk_bytes(&directory(member)))
        .sum()
}

/// Registers each instance with a lease of its own, and returns the leases.
async fn register(registry: &QuorateCluster, numbers: Range<u32>) -> Result<Vec<u64>, Error> {
    let ttl = LeaseTtl::try_from(TTL).expect("it is less than a day");
    let leases = numbers.map(|number| async move {
        let server = number as usize % registry.server_count();
        let lease = registry.grant(server, ttl).await?;
        registry
            .register(server, number as usize, &[lease])
            .await
            .map(|()| lease)
    });
    try_join_all(leases).await.map_err(Error::Target)
}
