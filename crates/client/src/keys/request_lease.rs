//! The leases under which the cluster retains the outcomes of writes of keys.
//!
//! They are strict, because a token with only rules for keys gets no others. They are never renewed, but replaced on
//! demand. So an idle client sends nothing, and the lease of a process that has exited lapses within seconds.

use std::{sync::Arc, time::Duration};

use quorate_model::{LeaseId, LeaseTtl, keys::LockDelay};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use super::strict_lease::StrictLease;
use crate::{Client, Error, session::Window, watch_multiplexer::unavailable};

/// How long new writes use a lease. Each replacement costs two log entries.
const USED_FOR: Duration = Duration::from_secs(10);

/// The longest time for which a lease outlasts the start of a write: more than any wait for its propagation. A later
/// repetition is rejected, and the outcome is unknown.
const REPEATED_FOR_MAX: Duration = Duration::from_mins(10);

/// The current lease of a client and its clones. Locked during a grant, so that concurrent writes share it.
#[derive(Debug, Default)]
pub(crate) struct RequestLeases(Mutex<Option<Arc<RequestLease>>>);

/// A lease with the sequences of its writes.
#[derive(Debug)]
pub(super) struct RequestLease {
    pub(super) id: LeaseId,
    pub(super) window: Window,
    valid_until: Instant,
}

impl RequestLeases {
    /// Returns a lease other than `rejected` that outlasts a write which starts now. `None` if the cluster refuses it.
    pub(super) async fn get(
        &self,
        client: &Client,
        rejected: Option<LeaseId>,
    ) -> Result<Option<Arc<RequestLease>>, Error> {
        let needed = client.propagation_deadline().at().duration_since(Instant::now());
        let needed = needed.min(REPEATED_FOR_MAX);
        let locked = timeout_at(client.rpc.deadline(), self.0.lock()).await;
        let mut current = locked.map_err(|_| unavailable("no member has granted a lease for the write in time"))?;
        let is_usable =
            |lease: &&Arc<RequestLease>| Some(lease.id) != rejected && lease.valid_until >= Instant::now() + needed;
        if let Some(lease) = current.as_ref().filter(is_usable) {
            return Ok(Some(Arc::clone(lease)));
        }
        let ttl = LeaseTtl::try_from(Duration::from_secs((needed + USED_FOR).as_secs() + 1)).unwrap_or_default();
        *current = match StrictLease::grant(client, None, ttl, LockDelay::default()).await {
            Ok(lease) => Some(Arc::new(RequestLease {
                id: lease.id,
                window: Window::default(),
                valid_until: lease.requested_at + lease.ttl,
            })),
            // At the limit of leases, the write can still succeed. Otherwise its own error is more useful.
            Err(Error::Refused { .. } | Error::AccessDenied { .. }) => None,
            Err(error) => return Err(error),
        };
        Ok(current.clone())
    }
}
