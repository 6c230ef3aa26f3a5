//! Sessions: their writes take effect exactly once.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;
use prost::Message;
use quorate_model::{Holder, InstanceSpec, LeaseId, LeaseTtl, Load, Owner, Propagate, RemoveAfter, RequestKey};
use quorate_proto::convert::InvalidField;
use tokio::{sync::watch, time::Instant};
use tonic::{Request, Response, Status};

use crate::{
    Client, ClusterResponse, Error, KeepAliveState, LeaseOptions, LeaseSecret, Reason, RegisterOptions,
    lease_keeper::LeaseHandle,
    rpc::{Deadline, MemberService, RequestKind},
};

mod batch;
mod batch_outcome;
#[cfg(test)]
mod tests;
mod window;
mod writes;

pub(crate) use window::Window;

/// Options of a new session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionOptions {
    /// The owner, by a name that survives restarts, such as the name of a pod.
    pub owner: Option<Owner>,
    /// The time to live of its lease without a renewal.
    pub ttl: LeaseTtl,
    /// The time from the lapse of its lease to its expiry. Twice the TTL, if absent.
    pub remove_after: Option<RemoveAfter>,
    /// Whether the client renews the lease until the last clone of the session is dropped. The default is `true`. With
    /// `false`, the lease lapses after its TTL unless the application [renews](Client::renew) it.
    pub keep_alive: bool,
}

/// A session with a lease. Its writes take effect exactly once.
///
/// When the response to a write of a [`Client`] is lost, the caller gets [`Error::OutcomeUnknown`]. A session numbers
/// its writes, and the cluster retains their outcomes. The session can therefore send a write again, through other
/// members, until one responds or the deadline passes. It always gets the outcome of the first execution.
///
/// ```no_run
/// # use quorate_client::{Client, Error, RegisterOptions, SessionOptions, model::{InstanceId, ServiceName}};
/// # async fn example(client: Client, service: ServiceName, id: InstanceId, registration: RegisterOptions) -> Result<(), Error> {
/// let session = client.open_session(SessionOptions::default()).await?;
/// let registered = session.register(&service, &id, registration).await?;
/// // ... and when the process ends:
/// session.deregister(&service, &id, Some(registered.value.generation)).await?;
/// session.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// Cheap to clone, and safe for concurrent use. At most 1,024 writes are in flight, and others wait. If the future of a
/// write is dropped, the write may still take effect, once, but its outcome is discarded.
///
/// The client renews the lease, together with those of its other sessions and registrations, through any member that
/// responds; see [`keep_alive_state`](Self::keep_alive_state). A session that is dropped without [`close`](Self::close)
/// leaves its lease to lapse and expire. Without the lease, every write fails with [`Error::SessionLost`].
#[derive(Debug, Clone)]
pub struct Session {
    client: Client,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    lease: LeaseId,
    holder: Holder,
    secret: LeaseSecret,
    window: Window,
    is_lost: AtomicBool,
    /// Absent if the lease is not renewed, or not any more.
    lease_handle: Mutex<Option<LeaseHandle>>,
}

// === impl SessionOptions ===

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            owner: None,
            ttl: LeaseTtl::default(),
            remove_after: None,
            keep_alive: true,
        }
    }
}

// === impl Client ===

impl Client {
    /// Opens a session. The cluster grants it a lease, which is the only write that this requires.
    ///
    /// # Errors
    ///
    /// After [`Error::OutcomeUnknown`] there may be an unused lease, which lapses and expires. It is safe to retry.
    pub async fn open_session(&self, options: SessionOptions) -> Result<Session, Error> {
        let secret = LeaseSecret::new(options.owner.clone(), self.rpc.secret_seed().as_bytes());
        self.open_session_as(options, secret).await
    }

    /// If the secret still has a lease, the session repeats the request keys of its predecessor.
    pub(crate) async fn open_session_as(&self, options: SessionOptions, secret: LeaseSecret) -> Result<Session, Error> {
        let SessionOptions {
            owner,
            ttl,
            remove_after,
            keep_alive,
        } = options;
        let lease = LeaseOptions {
            owner: owner.clone(),
            ttl,
            remove_after,
        };
        let incarnation = secret.incarnation();
        let requested_at = Instant::now();
        let granted = self.grant(lease, incarnation).await?.value;
        let lease_handle = keep_alive.then(|| self.lease_keeper.keep(&self.rpc, granted, secret.clone(), requested_at));
        Ok(Session {
            client: self.clone(),
            shared: Arc::new(Shared {
                lease: granted.lease,
                holder: Holder {
                    owner,
                    incarnation: Some(incarnation),
                },
                secret,
                window: Window::default(),
                is_lost: AtomicBool::new(false),
                lease_handle: Mutex::new(lease_handle),
            }),
        })
    }
}

// === impl Session ===

impl Session {
    /// Returns the id of the lease.
    pub fn lease(&self) -> LeaseId {
        self.shared.lease
    }

    /// Returns the holder of its registrations: the configured owner, with the incarnation of the lease.
    pub fn holder(&self) -> &Holder {
        &self.shared.holder
    }

    pub(crate) fn secret(&self) -> LeaseSecret {
        self.shared.secret.clone()
    }

    /// Returns the client that opened the session.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the session with a propagation barrier for [`deregister`](Self::deregister),
    /// [`set_availability`](Self::set_availability) and [`drain`](Self::drain), see [`Client::with_propagation`].
    #[must_use]
    pub fn with_propagation(&self, propagate: Propagate) -> Self {
        Self {
            client: self.client.with_propagation(propagate),
            shared: Arc::clone(&self.shared),
        }
    }

    /// Returns the state of the lease. Absent if the lease is not renewed, or not any more.
    pub fn keep_alive_state(&self) -> Option<watch::Receiver<KeepAliveState>> {
        let lease_handle = self.shared.lease_handle.lock();
        lease_handle.as_ref().map(LeaseHandle::state)
    }

    /// Reports the current load of the holder, for [`Policy::LeastLoad`](quorate_model::Policy::LeastLoad). It applies
    /// to all instances of the session's lease until the next report, or until the lease lapses. Call it on every
    /// change. A changed load is sent with an early renewal, but at most once a second.
    ///
    /// Has no effect for a session that does not renew its lease: see [`Client::renew_with_loads`].
    pub fn report_load(&self, load: Load) {
        let lease_handle = self.shared.lease_handle.lock();
        if let Some(lease_handle) = lease_handle.as_ref() {
            lease_handle.report_load(load);
        }
    }

    /// Ends the session. The cluster revokes its lease, deregisters the instances of the lease, and discards the
    /// retained outcomes. Other registrations stay. Wait for writes in flight first, because they would fail.
    ///
    /// # Errors
    ///
    /// After [`Error::OutcomeUnknown`] and [`Error::Unavailable`] the lease may still exist. It is safe to call this
    /// again.
    pub async fn close(&self) -> Result<(), Error> {
        self.client.revoke_lease(self.shared.lease).await?;
        self.shared.is_lost.store(true, Ordering::Relaxed);
        let lease_handle = self.shared.lease_handle.lock().take();
        drop(lease_handle);
        Ok(())
    }

    /// Whether the lease is known to be gone.
    pub(crate) fn is_lost(&self) -> bool {
        let is_gone = |state: watch::Receiver<KeepAliveState>| *state.borrow() == KeepAliveState::Gone;
        self.shared.is_lost.load(Ordering::Relaxed) || self.keep_alive_state().is_some_and(is_gone)
    }

    /// Sends a write with the next request key until a member responds or the deadline passes.
    async fn write<Q, M, T, F, R>(
        &self,
        request: impl FnOnce(RequestKey) -> Q,
        send: F,
    ) -> Result<ClusterResponse<T>, Error>
    where
        Q: Message + Clone,
        T: Send + 'static,
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, Status>> + Send,
    {
        self.write_until(self.client.rpc.deadline().into(), request, send).await
    }

    /// As [`write`](Self::write), with the given deadline.
    async fn write_until<Q, M, T, F, R>(
        &self,
        deadline: Deadline,
        request: impl FnOnce(RequestKey) -> Q,
        send: F,
    ) -> Result<ClusterResponse<T>, Error>
    where
        Q: Message + Clone,
        T: Send + 'static,
        ClusterResponse<T>: TryFrom<M, Error = InvalidField>,
        F: Fn(MemberService, Request<Q>) -> R + Sync,
        R: Future<Output = Result<Response<M>, Status>> + Send,
    {
        let slot = self.reserve_sequence(deadline.at()).await?;
        let request = request(slot.key(self.shared.lease));
        let response = self
            .client
            .rpc
            .call_until(deadline, RequestKind::IdempotentWrite, &request, &send)
            .await;
        response.map_err(|error| self.record_error(error))
    }

    /// Reserves the next sequence for a write.
    async fn reserve_sequence(&self, deadline: Instant) -> Result<window::SequenceSlot<'_>, Error> {
        if self.is_lost() {
            return Err(Error::SessionLost {
                message: format!("lease {} was revoked or has expired", self.shared.lease),
            });
        }
        let reserved = tokio::time::timeout_at(deadline, self.shared.window.reserve()).await;
        reserved.map_err(|_| Error::Unavailable {
            reason: None,
            message: "too many writes of this session are in flight; this one was not sent".to_owned(),
        })
    }

    /// Records whether the lease is gone. Then all later writes fail, too.
    fn record_error(&self, error: Error) -> Error {
        if error.reason() != Some(Reason::LeaseNotFound) {
            return error;
        }
        self.shared.is_lost.store(true, Ordering::Relaxed);
        Error::SessionLost {
            message: error.to_string(),
        }
    }

    /// Sets the holder of the session in a registration without one.
    fn add_holder(&self, registration: &mut RegisterOptions) -> Result<(), Error> {
        if *registration.spec.holder() != Holder::default() {
            return Ok(());
        }
        let mut parts = registration.spec.clone().into_parts();
        parts.holder = self.shared.holder.clone();
        registration.spec = InstanceSpec::new(parts).map_err(Error::invalid_argument)?;
        Ok(())
    }
}
