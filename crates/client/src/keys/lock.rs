//! Locks with fencing tokens.

use std::time::Duration;

use quorate_model::{
    LeaseId, LeaseTtl, Owner, Revision,
    keys::{Key, KeyName, LockDelay, Value},
};
use quorate_proto::registry::{self as pb, locks_client::LocksClient};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Request;

use super::{Keys, Written, strict_lease::StrictLease};
use crate::{
    ClusterResponse, Error, Reason,
    rpc::{Deadline, RETRY_BACKOFF, RequestKind},
    watch_multiplexer::unavailable,
};

mod lease;
mod validity;

use lease::LockLease;

/// The longest wait of one request: below the usual timeout of proxies. Each request is a log entry.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(30);

/// The options of [`Keys::lock`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockOptions {
    ttl: LeaseTtl,
    lock_delay: LockDelay,
    value: Option<Value>,
    owner: Option<Owner>,
    wait: Option<Duration>,
}

/// A lock on a key, with a strict lease of its own that is renewed in the background.
///
/// The lock is lost one TTL after the client *sent* the last renewal that was acknowledged, and at once if a renewal
/// reports that the lease has ended. The cluster gives it to no other holder before that. A loss is final.
///
/// A process can be paused right after it has checked the lock. So pass the [`token`](Self::token) with each write: as a
/// [condition](quorate_model::keys::Requires::Token) of a transaction, or to a resource that refuses tokens below the
/// highest one that it has seen.
///
/// Dropping it releases the lock in the background. Call [`release`](Self::release) before the process exits, or the next
/// holder has to wait for the TTL.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    lease: LockLease,
    token: Revision,
}

// === impl LockOptions ===

impl LockOptions {
    /// Sets how long the lock lasts without a renewal. The default is 15 s.
    #[must_use]
    pub fn ttl(mut self, ttl: LeaseTtl) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how long the key cannot be acquired after the lease has lapsed. The default is 0.
    #[must_use]
    pub fn lock_delay(mut self, lock_delay: LockDelay) -> Self {
        self.lock_delay = lock_delay;
        self
    }

    /// Sets the value of the key, such as the address of a leader. By default, the key keeps its value.
    #[must_use]
    pub fn value(mut self, value: Value) -> Self {
        self.value = Some(value);
        self
    }

    /// Sets the name of the holder for operators. The default is the [id of the client](crate::Builder::client_id).
    #[must_use]
    pub fn owner(mut self, owner: Owner) -> Self {
        self.owner = Some(owner);
        self
    }

    /// Sets how long to wait for the lock. Zero means one attempt. The default, `None`, waits without a limit.
    #[must_use]
    pub fn wait(mut self, wait: Option<Duration>) -> Self {
        self.wait = wait;
        self
    }
}

// === impl Keys ===

impl Keys {
    /// Acquires the lock on a key. A key that does not exist is created, and deleted when it becomes free. Waiting
    /// clients get the lock in no particular order.
    ///
    /// Once it has its first lease, the wait continues through outages, and replaces a lease that has ended. Dropping the
    /// future ends the wait.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ALREADY_EXISTS` if the key is held or delayed at the end of the wait. After any error,
    /// the client does not hold the lock.
    pub async fn lock(&self, name: KeyName, options: LockOptions) -> Result<Lock, Error> {
        let until = options.wait.and_then(|wait| Instant::now().checked_add(wait));
        let left = || until.map_or(Duration::MAX, |until| until.duration_since(Instant::now()));
        let key = Key::new(self.namespace().clone(), name);
        let mut lease = self.lock_lease(&key, &options).await?;
        let mut backoff = RETRY_BACKOFF;
        loop {
            let wait = left().min(REQUEST_WAIT_MAX);
            let mut error = match self.acquire(&key, &lease, &options, wait).await {
                Ok(token) => return Ok(Lock { lease, token }),
                Err(error) => error,
            };
            let is_taken = error.reason() == Some(Reason::AlreadyExists);
            if wait.is_zero() || is_taken && left().is_zero() {
                return Err(give_up(lease, error).await);
            }
            if is_taken {
                backoff.reset();
            } else if error.reason() == Some(Reason::LeaseNotFound) || lease.has_ended() {
                match self.lock_lease(&key, &options).await {
                    Ok(new) => (lease, error) = (new, unavailable("the lease has ended")),
                    Err(failed) => error = failed,
                }
            }
            if !(is_taken || error.is_retryable()) {
                return Err(give_up(lease, error).await);
            }
            sleep(self.client.rpc.retry_delay(&mut backoff).min(left())).await;
        }
    }

    async fn lock_lease(&self, key: &Key, options: &LockOptions) -> Result<LockLease, Error> {
        let requested_at = self.client.clock.now();
        let granted = StrictLease::grant(&self.client, options.owner.as_ref(), options.ttl, options.lock_delay).await?;
        Ok(LockLease::keep(self.client.clone(), granted, requested_at, key.clone()))
    }

    /// Sends one request, which waits up to `wait`. Returns the fencing token once the lock is held.
    async fn acquire(
        &self,
        key: &Key,
        lease: &LockLease,
        options: &LockOptions,
        wait: Duration,
    ) -> Result<Revision, Error> {
        let request = pb::AcquireLockRequest {
            namespace: key.namespace.to_string(),
            key: key.name.as_str().to_owned(),
            lease_id: lease.id().get(),
            value: options.value.as_ref().map(|value| value.bytes().clone()),
            comment: self.comment.as_str().to_owned(),
            ..pb::AcquireLockRequest::default()
        };
        let rpc = &self.client.rpc;
        let until = Instant::now() + wait;
        let send = |channel, mut request: Request<pb::AcquireLockRequest>| async move {
            // An attempt at another member waits only for the rest of the time.
            let left_ms = until.duration_since(Instant::now()).as_micros().div_ceil(1_000);
            request.get_mut().wait_ms = u64::try_from(left_ms).unwrap_or_default();
            LocksClient::new(channel).acquire_lock(request).await
        };
        // A lease that holds the key already gets the same token, so the request is safe to repeat.
        let deadline = Deadline::with_wait(rpc.deadline(), wait);
        let kind = RequestKind::IdempotentWrite;
        let acquired: ClusterResponse<Written> = match rpc.call_until(deadline, kind, &request, &send).await {
            Err(Error::OutcomeUnknown { message }) => return Err(unavailable(&message)),
            result => result?,
        };
        let token = acquired.value.token.ok_or_else(|| Error::BadAnswer {
            endpoint: format!("member {}", acquired.header.member_id),
            problem: "the acquisition has no fencing token".to_owned(),
        })?;
        match timeout_at(rpc.deadline(), lease.hold(token)).await {
            Ok(true) => Ok(token),
            Ok(false) | Err(_) => Err(unavailable("the lease of the lock was not renewed in time")),
        }
    }
}

/// Ends the lease of a failed acquisition. Waits for that only if the cluster responds.
async fn give_up(lease: LockLease, error: Error) -> Error {
    if !error.is_retryable() {
        let _lapses_anyway = lease.end().await;
    }
    error
}

// === impl Lock ===

impl Lock {
    /// Returns the fencing token: the revision of the acquisition. Each later holder has a higher one.
    pub fn token(&self) -> Revision {
        self.token
    }

    /// Returns the strict lease.
    pub fn lease(&self) -> LeaseId {
        self.lease.id()
    }

    /// Whether the lock is still held. It reads the clock, so it is also correct right after a pause of the process,
    /// or a suspension of the machine.
    pub fn is_held(&self) -> bool {
        self.lease.is_valid()
    }

    /// Completes when the lock is lost. Cancel safe.
    pub async fn lost(&self) {
        self.valid_beyond(Duration::MAX).await;
    }

    /// Waits until the lock is valid beyond a reading of the [clock of the client](crate::Builder::clock), and returns
    /// the end of its validity. Returns `None` when the lock is lost. Cancel safe.
    ///
    /// A watchdog outside this process can use it: start with zero, and pass each result to the next call.
    pub async fn valid_beyond(&self, time: Duration) -> Option<Duration> {
        self.lease.valid_beyond(time).await
    }

    /// Releases the lock, which can then be acquired at once, and revokes its lease. Succeeds if the lock was lost.
    ///
    /// # Errors
    ///
    /// After an error, the key may stay held until the lease lapses. It is no longer renewed.
    pub async fn release(self) -> Result<(), Error> {
        self.lease.end().await
    }
}
