//! The lease of a lock, and the task that renews and ends it.
//!
//! It does not share the messages of the client's other leases. A renewal counts from the time at which it was sent, and
//! has a deadline that depends on the TTL of the lock.

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_model::{Clock, LeaseId, Renewal, Revision, keys::Key};
use quorate_proto::registry::{self as pb, locks_client::LocksClient};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout},
};

use super::validity::Validity;
use crate::{
    Client, ClusterResponse, Error,
    keys::{Written, background::Background, strict_lease::StrictLease},
    rpc::RequestKind,
    watch_multiplexer::unavailable,
};

/// The longest delay after a failed renewal, as for other leases. For short TTLs, it is a twentieth of the TTL.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(500);

/// The longest time between two readings of the clock. Timers stand still while the machine is suspended.
const CLOCK_INTERVAL: Duration = Duration::from_millis(500);

/// Renews a lease. Dropping it releases the lock and revokes the lease, in the background.
#[derive(Debug)]
pub(super) struct LockLease {
    id: LeaseId,
    validity: watch::Sender<Validity>,
    /// Dropped to stop the renewals.
    stop: oneshot::Sender<Infallible>,
    task: Background<Result<(), Error>>,
}

// === impl LockLease ===

impl LockLease {
    /// `requested_at` is the time of the grant by the clock of the client.
    pub(super) fn keep(client: Client, lease: StrictLease, requested_at: Duration, key: Key) -> Self {
        let validity = watch::Sender::new(Validity::new(Arc::clone(&client.clock), requested_at + lease.ttl));
        let (stop, mut stopped) = oneshot::channel();
        let shared = validity.clone();
        let task = Background::spawn(async move {
            tokio::select! {
                biased;
                _ = &mut stopped => {}
                () = renew(&client, lease, requested_at, &shared) => drop(stopped.await),
            }
            let token = shared.borrow().token();
            if let Some(token) = token {
                // The revocation of a lease that holds a key would delay the next holder for longer than a lapse.
                release(&client, key, lease.id, token).await?;
            }
            let _lapses_anyway = client.revoke_lease(lease.id).await;
            Ok(())
        });
        Self {
            id: lease.id,
            validity,
            stop,
            task,
        }
    }

    pub(super) fn id(&self) -> LeaseId {
        self.id
    }

    pub(super) fn is_valid(&self) -> bool {
        self.validity.borrow().valid_until().is_some()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.validity.borrow().has_ended()
    }

    /// Records the acquisition, and waits until the lease is valid. Returns false if it has ended instead.
    pub(super) async fn hold(&self, token: Revision) -> bool {
        let mut changes = self.validity.subscribe();
        loop {
            let mut is_held = false;
            self.validity.send_if_modified(|validity| {
                is_held = validity.hold(token);
                false
            });
            if is_held || self.has_ended() || changes.changed().await.is_err() {
                return is_held;
            }
        }
    }

    /// Returns the end of the validity as soon as it is after `time`, or nothing when the lease is no longer valid.
    pub(super) async fn valid_beyond(&self, time: Duration) -> Option<Duration> {
        let mut changes = self.validity.subscribe();
        loop {
            let (until, left) = {
                let validity = changes.borrow_and_update();
                (validity.valid_until()?, validity.time_left())
            };
            if until > time {
                return Some(until);
            }
            let _expired = timeout(left.min(CLOCK_INTERVAL), changes.changed()).await;
        }
    }

    /// Releases the lock if it was acquired, and revokes the lease.
    pub(super) async fn end(self) -> Result<(), Error> {
        drop(self.stop);
        let result = self.task.join().await;
        result.unwrap_or_else(|| Err(unavailable("the runtime of the lock has ended")))
    }
}

/// Renews a lease after each third of its TTL, until it has ended or its lock is lost.
async fn renew(client: &Client, lease: StrictLease, requested_at: Duration, validity: &watch::Sender<Validity>) {
    let clock = &*client.clock;
    let mut due = requested_at + lease.ttl / 3;
    loop {
        sleep_until(clock, due).await;
        if validity.borrow().has_ended() {
            return;
        }
        // The time of the first attempt: a later one that is acknowledged lasts at least as long.
        let sent_at = clock.now();
        // The deadline is shared by three members, so one that hangs costs at most a sixth of the TTL.
        let deadline = client.rpc.deadline().min(Instant::now() + lease.ttl / 2);
        let renewed = client.renew_until(vec![(lease.id, None)], deadline).await;
        let renewed = renewed.map_or_default(|response| response.value);
        match renewed.iter().find(|it| it.lease == lease.id).map(|it| it.renewal) {
            Some(Renewal::Live) => {
                validity.send_modify(|validity| validity.extend(sent_at + lease.ttl));
                due = sent_at + lease.ttl / 3;
            }
            // A lease that has lapsed has lost its keys.
            Some(Renewal::Unknown | Renewal::Revived) => return validity.send_modify(Validity::end),
            None => due = clock.now() + RETRY_DELAY_MAX.min(lease.ttl / 20),
        }
    }
}

async fn sleep_until(clock: &dyn Clock, due: Duration) {
    while let Some(left) = due.checked_sub(clock.now()).filter(|left| !left.is_zero()) {
        sleep(left.min(CLOCK_INTERVAL)).await;
    }
}

async fn release(
    client: &Client,
    key: Key,
    lease: LeaseId,
    token: Revision,
) -> Result<ClusterResponse<Written>, Error> {
    let request = pb::ReleaseLockRequest {
        namespace: key.namespace.into(),
        key: key.name.into(),
        lease_id: lease.get(),
        token: token.get(),
        ..pb::ReleaseLockRequest::default()
    };
    let send = |channel, request| async move { LocksClient::new(channel).release_lock(request).await };
    // The token makes the request idempotent.
    client.rpc.call(RequestKind::IdempotentWrite, request, send).await
}
