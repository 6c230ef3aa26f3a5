//! Grants and revokes many leases concurrently.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use quorate_model::LeaseTtl;
use tokio::{sync::mpsc, task::JoinSet};

use super::LeaseTarget;

/// Requests in flight to each server.
const IN_FLIGHT: usize = 64;

/// Maximum number of leases per registration request.
const BATCH_MAX: usize = 500;

/// Retries of a failed grant, each at the next server.
const RETRIES_MAX: usize = 10;

/// Which leases to grant.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GrantOptions {
    pub(crate) leases: usize,
    pub(crate) ttl: LeaseTtl,
    /// Whether an instance is registered with each lease.
    pub(crate) register: bool,
}

/// Grants leases evenly on all servers, and sends each to the renewal queue of its server. Returns all leases, sorted.
pub(crate) async fn grant_all<T: LeaseTarget>(
    target: &Arc<T>,
    options: GrantOptions,
    queues: &[mpsc::UnboundedSender<u64>],
) -> Result<Vec<u64>, String> {
    let mut tasks = JoinSet::new();
    for (server, queue) in queues.iter().enumerate() {
        let next = Arc::new(AtomicUsize::new(options.leases * server / queues.len()));
        for _ in 0..IN_FLIGHT {
            let worker = Worker {
                target: Arc::clone(target),
                options,
                next: Arc::clone(&next),
                end: options.leases * (server + 1) / queues.len(),
                server,
                queue: queue.clone(),
            };
            tasks.spawn(worker.run());
        }
    }
    let mut leases = Vec::with_capacity(options.leases);
    while let Some(granted) = tasks.join_next().await {
        leases.extend(granted.map_err(|error| error.to_string())??);
    }
    leases.sort_unstable();
    Ok(leases)
}

/// Revokes leases. Errors are ignored: the leases expire anyway.
pub async fn revoke_all<T: LeaseTarget>(target: &Arc<T>, leases: &[u64]) {
    let workers = IN_FLIGHT * target.server_count();
    let mut tasks = JoinSet::new();
    for share in leases.chunks(leases.len().div_ceil(workers).max(1)) {
        let target = Arc::clone(target);
        let share = share.to_vec();
        let server = tasks.len() % target.server_count();
        tasks.spawn(async move {
            for lease in share {
                target.revoke(server, lease).await;
            }
        });
    }
    tasks.join_all().await;
}

/// Grants a part of the leases on one server.
struct Worker<T> {
    target: Arc<T>,
    options: GrantOptions,
    /// Number of the next lease on this server, shared by its workers.
    next: Arc<AtomicUsize>,
    /// End of the numbers of this server.
    end: usize,
    server: usize,
    queue: mpsc::UnboundedSender<u64>,
}

// === impl Worker ===

impl<T: LeaseTarget> Worker<T> {
    async fn run(self) -> Result<Vec<u64>, String> {
        let mut all = Vec::new();
        // Leases are granted one at a time, but their instances are registered in batches.
        let share = self.options.leases / self.target.server_count() / IN_FLIGHT;
        let step = if self.options.register {
            share.clamp(1, BATCH_MAX)
        } else {
            1
        };
        loop {
            let offset = self.next.fetch_add(step, Ordering::Relaxed);
            let count = step.min(self.end.saturating_sub(offset));
            if count == 0 {
                return Ok(all);
            }
            let first = all.len();
            for _ in 0..count {
                let lease = self.grant().await?;
                // The queue is closed if the benchmark has ended, or if the callers renew the leases.
                let _closed = self.queue.send(lease);
                all.push(lease);
            }
            if self.options.register {
                self.target.register(self.server, offset, &all[first..]).await?;
            }
        }
    }

    async fn grant(&self) -> Result<u64, String> {
        let mut retries = 0;
        loop {
            let server = (self.server + retries) % self.target.server_count();
            match self.target.grant(server, self.options.ttl).await {
                Ok(lease) => return Ok(lease),
                Err(_) if retries < RETRIES_MAX => retries += 1,
                Err(problem) => return Err(format!("a lease could not be granted: {problem}")),
            }
        }
    }
}
