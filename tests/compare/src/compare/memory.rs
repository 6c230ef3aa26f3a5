//! Measures the memory of a fresh cluster with leased instances.

use std::time::Duration;

use futures::future::try_join_all;
use quorate_bench::{
    Error,
    adapter::{LeaseTarget, QuorateCluster},
};
use quorate_model::LeaseTtl;
use tokio::time::sleep;

use super::{cluster::Cluster, journal::WindowResult, member::Member};
use crate::{Peer, targets::EtcdCluster};

/// TTL of the leases: longer than the measurement, so that they need no renewal.
const TTL: Duration = Duration::from_secs(3_600);

/// Concurrent writers.
const WRITERS: usize = 200;

/// Leases that a writer grants one at a time, before it registers their instances together.
const BATCH_LEN: usize = 500;

/// Time after the last write, in which the servers can return unused memory to the kernel.
const SETTLE: Duration = Duration::from_secs(40);

const BYTES_PER_MIB: f64 = 1_048_576.0;

/// Registers instances, each with a lease of its own.
pub(super) async fn fill(cluster: &Cluster, leases: usize) -> Result<(), Error> {
    let (peer, addresses) = (cluster.peer(), cluster.addresses());
    let filled = match peer {
        Peer::Quorate | Peer::QuorateSegments => {
            register(&QuorateCluster::new(addresses).map_err(Error::Target)?, leases).await
        }
        Peer::Etcd => register(&EtcdCluster::new(addresses).map_err(Error::Target)?, leases).await,
        Peer::ZooKeeper | Peer::Consul => return Err(peer.unsupported()),
    };
    filled.map_err(Error::Target)
}

async fn register(target: &impl LeaseTarget, leases: usize) -> Result<(), String> {
    let ttl = LeaseTtl::try_from(TTL).expect("it is less than a day");
    let writers = (0..WRITERS).map(|writer| async move {
        let server = writer % target.server_count();
        for first in (writer * BATCH_LEN..leases).step_by(WRITERS * BATCH_LEN) {
            let mut granted = Vec::new();
            for _ in first..leases.min(first + BATCH_LEN) {
                granted.push(target.grant(server, ttl).await?);
            }
            target.register(server, first, &granted).await?;
        }
        Ok(())
    });
    try_join_all(writers).await.map(drop)
}

/// Waits until the servers have settled, and returns their resident memory.
pub(super) async fn measure(cluster: &Cluster) -> Result<WindowResult, Error> {
    sleep(SETTLE).await;
    Ok(WindowResult::only(resident_mib(&cluster.processes().await?)?))
}

/// The resident memory of these members together.
pub(super) fn resident_mib(members: &[Member]) -> Result<f64, Error> {
    let pages: Result<u64, Error> = members.iter().map(|member| Ok(member.stat()?.rss)).sum();
    Ok(mib(pages? * procfs::page_size()))
}

#[expect(clippy::cast_precision_loss, reason = "a rounded result")]
pub(super) fn mib(bytes: u64) -> f64 {
    bytes as f64 / BYTES_PER_MIB
}
