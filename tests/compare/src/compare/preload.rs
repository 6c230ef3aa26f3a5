//! Preloads idle instances.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_bench::{
    Error, LoadPlan, Workload,
    adapter::{Caller as _, LoadTarget, QuorateLoadTarget},
};
use quorate_model::{MemberAddress, limits::INSTANCES_PER_CLUSTER_MAX};
use tokio::task::JoinSet;

use crate::{
    Peer,
    targets::{ConsulLoadTarget, EtcdLoadTarget, ZooKeeperLoadTarget},
};

/// Prefix of the preloaded services. No measurement reads them.
const NAME: &str = "bench-loaded";

/// Concurrent requests.
const WRITERS: usize = 16;

/// Capacity of a Quorate cluster that is left for the instances of the measurements. The stage `register-batch` needs
/// more, and has to be left out if the maximum is preloaded.
const RESERVED: u64 = 100_000;

/// Most instances that can be preloaded.
const INSTANCES_MAX: u64 = INSTANCES_PER_CLUSTER_MAX as u64 - RESERVED;

/// Keeps the instances registered. Some products remove them when it is dropped.
pub(super) type PreloadHandle = Box<dyn Any + Send>;

/// Registers `instances` instances with this workload. The limit of Quorate applies to all products.
pub(super) async fn preload(
    peer: Peer,
    addresses: &[MemberAddress],
    workload: Workload,
    instances: u64,
) -> Result<PreloadHandle, Error> {
    let plan = LoadPlan {
        endpoints: addresses.to_vec(),
        workload,
        callers: WRITERS,
        connections: Some(addresses.len()),
        rate: None,
        instances: 0,
        time: Duration::ZERO,
        pids: Vec::new(),
    };
    let calls = instances.min(INSTANCES_MAX).div_ceil(plan.workload.items());
    match peer {
        Peer::Quorate | Peer::QuorateSegments => register(QuorateLoadTarget::new(&plan, NAME)?, calls).await,
        Peer::Etcd => register(EtcdLoadTarget::new(&plan, NAME)?, calls).await,
        Peer::ZooKeeper => register(ZooKeeperLoadTarget::new(&plan, NAME), calls).await,
        Peer::Consul => register(ConsulLoadTarget::new(&plan, NAME), calls).await,
    }
}

async fn register<T: LoadTarget>(target: T, calls: u64) -> Result<PreloadHandle, Error> {
    target.prepare().await?;
    let next = Arc::new(AtomicU64::new(0));
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (mut caller, next) = (target.caller(writer)?, Arc::clone(&next));
        writers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= calls {
                    return Ok(());
                }
                caller.call(number).await?;
            }
        });
    }
    let written: Result<Vec<()>, String> = writers.join_all().await.into_iter().collect();
    written.map_err(Error::Target)?;
    Ok(Box::new(target))
}
