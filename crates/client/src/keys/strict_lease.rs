//! The grant of strict leases.

use std::time::Duration;

use quorate_model::{LeaseId, LeaseTtl, Owner, keys::LockDelay};
use quorate_proto::registry::{self as pb, locks_client::LocksClient};
use tokio::time::Instant;

use crate::{Client, ClusterResponse, Error, LeaseGranted, rpc::RequestKind, watch_multiplexer::unavailable};

/// A strict lease that was granted.
#[derive(Debug, Clone, Copy)]
pub(super) struct StrictLease {
    pub(super) id: LeaseId,
    pub(super) ttl: Duration,
    /// When the first attempt of the grant was sent. The lease does not lapse within its TTL from then on.
    pub(super) requested_at: Instant,
}

impl StrictLease {
    /// Grants a lease. Its default owner is the id of the client.
    pub(super) async fn grant(
        client: &Client,
        owner: Option<&Owner>,
        ttl: LeaseTtl,
        lock_delay: LockDelay,
    ) -> Result<Self, Error> {
        let owner = owner.or(client.watches.options.client_id.as_ref());
        let request = pb::GrantStrictLeaseRequest {
            owner: owner.map_or_default(ToString::to_string),
            incarnation: client.rpc.random_id().get(),
            ttl_ms: ttl.as_ms(),
            lock_delay_ms: lock_delay.as_ms(),
        };
        let send = |channel, request| async move { LocksClient::new(channel).grant_strict_lease(request).await };
        let requested_at = Instant::now();
        // The incarnation makes the request idempotent.
        let result: Result<ClusterResponse<LeaseGranted>, _> =
            client.rpc.call(RequestKind::IdempotentWrite, request, send).await;
        match result {
            Ok(granted) => Ok(Self {
                id: granted.value.lease,
                ttl: granted.value.ttl.into(),
                requested_at,
            }),
            // An unused lease lapses, and the request that needs it was not sent. So the advice of the member is dropped.
            Err(Error::OutcomeUnknown { message }) => {
                let problem = message.split(": the write may").next().unwrap_or_default();
                Err(unavailable(&format!(
                    "it needs a lease, and none was granted: {problem}"
                )))
            }
            Err(error) => Err(error),
        }
    }
}
