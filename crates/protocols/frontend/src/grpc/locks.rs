//! The service for locks.

use quorate_proto::{
    registry::{self as pb, locks_server},
    request::{AcquireLock, GrantStrictLease},
};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::{
    admission::{accept, accept_call},
    error::status,
    keys::{Written, write, written},
    leases::granted,
};

/// Implements the service for locks.
#[derive(Debug, Clone)]
pub(super) struct LocksService {
    /// Ends the requests that wait for a lock.
    pub(super) stopping: CancellationToken,
}

#[tonic::async_trait]
impl locks_server::Locks for LocksService {
    async fn grant_strict_lease(
        &self,
        request: Request<pb::GrantStrictLeaseRequest>,
    ) -> Result<Response<pb::GrantLeaseResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let grant = GrantStrictLease::try_from(message)?;
        let result = registry
            .keys()
            .grant_strict_lease(grant.holder, grant.ttl, grant.lock_delay, time_left);
        Ok(granted(result.await.map_err(status)?))
    }

    async fn acquire_lock(&self, request: Request<pb::AcquireLockRequest>) -> Written {
        let (call, message) = accept_call(request);
        let acquire = AcquireLock::try_from(message)?;
        let registry = call.registry();
        let until = Instant::now() + acquire.wait;
        loop {
            let attempt = registry
                .keys()
                .write_keys(acquire.transaction.clone(), None, call.next_step());
            let refusal = match attempt.await {
                Ok(acquired) => return Ok(written(acquired, None)),
                Err(refusal) => refusal,
            };
            let left = until.saturating_duration_since(Instant::now());
            let free = registry.keys().lock_may_be_free(&acquire.key, acquire.lease, &refusal);
            let Some(free) = free.filter(|_| !left.is_zero()) else {
                return Err(status(refusal));
            };
            let waited = call.block(left, timeout_at(until, self.stopping.run_until_cancelled(free)));
            if waited.await? != Ok(Some(())) {
                return Err(status(refusal));
            }
        }
    }

    async fn release_lock(&self, request: Request<pb::ReleaseLockRequest>) -> Written {
        write(request).await
    }
}
