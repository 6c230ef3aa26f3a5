//! Registrations that last as long as the process.

use std::{mem, sync::Arc};

use quorate_model::{
    Availability, DrainTime, Generation, InstanceId, InstancePatch, LeaseId, LeaseTtl, Load, Owner, Propagate,
    RemoveAfter, ServiceName,
};
use tokio::{runtime::Handle, sync::watch, task::JoinSet};

use crate::{Client, ClusterResponse, Error, InstanceUpdated, Propagation, RegisterOptions, SessionOptions};

mod shared;
mod supervision;
#[cfg(test)]
mod tests;

use shared::Shared;

/// Configures a [`Registration`]. Created by [`Client::registration`].
#[derive(Debug, Clone)]
pub struct RegistrationBuilder {
    client: Client,
    service: ServiceName,
    id: InstanceId,
    options: RegisterOptions,
    owner: Option<Owner>,
    ttl: LeaseTtl,
    remove_after: Option<RemoveAfter>,
}

/// An instance that stays registered until this handle is dropped.
///
/// The registration has its own lease, which is renewed in the background. If the process dies, the instance leaves
/// default responses soon afterwards. Renewals continue through elections, restarts of all members, and membership
/// changes. If the lease expires nevertheless, because no member could be reached for too long, the instance is
/// registered again: with its last content, by the same owner, in a new generation. The drain or disable of an
/// operator stays in effect.
///
/// ```no_run
/// # use quorate_client::{Client, RegisterOptions, model::InstanceSpec};
/// # async fn example(client: Client, spec: InstanceSpec) -> Result<(), Box<dyn std::error::Error>> {
/// let registration = client
///     .registration("payments".parse()?, "payments-1".parse()?, spec.into())
///     .owner("pod-7".parse()?)
///     .open()
///     .await?;
/// let mut state = registration.state();
/// println!("{:?}", *state.borrow_and_update());
/// // ... and on shutdown:
/// registration.close().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Fencing
///
/// All operations apply to the generation of this registration only. If another owner, or a later run of the same
/// owner, has registered the id, this registration ends permanently with [`RegistrationState::Lost`]. It detects this
/// on writes, when its lease is gone or was revived, and otherwise once a minute. Set an owner: all processes without
/// one count as runs of the same owner.
///
/// # Shutdown
///
/// [`close`](Self::close) deregisters the instance and returns the result. Dropping the handle also deregisters it in
/// the background, if the runtime continues long enough. Otherwise the lease lapses.
#[derive(Debug)]
#[must_use = "the instance is deregistered when this is dropped"]
pub struct Registration {
    shared: Arc<Shared>,
    /// Aborts the task when dropped.
    supervision: JoinSet<()>,
}

/// The state of a [`Registration`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RegistrationState {
    /// The instance is registered, and its lease is live.
    Registered {
        /// Its generation.
        generation: Generation,
        /// Its lease.
        lease: LeaseId,
    },
    /// No member has renewed the lease within its TTL, so the instance may have left default responses. The client
    /// continues to renew it, and the instance returns when a member responds.
    Late {
        /// Its generation.
        generation: Generation,
        /// Its lease.
        lease: LeaseId,
    },
    /// The lease does not exist any more. The client retries until the instance is registered again.
    Registering,
    /// The instance is no longer registered by this handle, which has no effect any more.
    Lost {
        /// The reason.
        why: LostReason,
    },
    /// The registration was closed.
    Closed,
}

/// Why a [`Registration`] was lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LostReason {
    /// Another owner has registered the id.
    #[error("the id belongs to {}", .owner.as_ref().map_or("another owner", Owner::as_str))]
    Taken {
        /// The owner, if known.
        owner: Option<Owner>,
    },
    /// A later run of the same owner has registered the id.
    #[error("a later run of the same owner has registered the id, generation {generation}")]
    Superseded {
        /// The generation of the later registration.
        generation: Generation,
    },
    /// The instance was deregistered by another client.
    #[error("another client has deregistered the instance")]
    Deregistered,
    /// The cluster refuses to register the instance again.
    #[error("the cluster refuses to register the instance again: {error}")]
    Refused {
        /// The error of the cluster.
        error: Error,
    },
}

// === impl Client ===

impl Client {
    /// Starts to configure a [`Registration`]. The instance is registered until the handle is dropped: the lifetime in
    /// `options` is ignored.
    #[must_use]
    pub fn registration(&self, service: ServiceName, id: InstanceId, options: RegisterOptions) -> RegistrationBuilder {
        RegistrationBuilder {
            client: self.without_write_options(),
            service,
            id,
            owner: options.spec.holder().owner.clone(),
            options,
            ttl: LeaseTtl::default(),
            remove_after: None,
        }
    }
}

// === impl RegistrationBuilder ===

impl RegistrationBuilder {
    /// The owner, by a name that survives restarts, such as the name of a pod. Replaces the one in the options.
    #[must_use]
    pub fn owner(mut self, owner: Owner) -> Self {
        self.owner = Some(owner);
        self
    }

    /// How long the instance stays in default responses after the process has died. The default is 15 s.
    #[must_use]
    pub fn ttl(mut self, ttl: LeaseTtl) -> Self {
        self.ttl = ttl;
        self
    }

    /// How long the instance can recover after its lease has lapsed, without a new registration. The default is twice
    /// the TTL.
    #[must_use]
    pub fn remove_after(mut self, remove_after: RemoveAfter) -> Self {
        self.remove_after = Some(remove_after);
        self
    }

    /// Registers the instance, and starts to renew its lease.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ALREADY_EXISTS` if another owner holds the id and takeover is not allowed, or with
    /// `LIMIT_EXCEEDED` if there are too many instances. After [`Error::OutcomeUnknown`] the instance may be registered
    /// until its lease has expired. It is safe to retry.
    pub async fn open(self) -> Result<Registration, Error> {
        let session = SessionOptions {
            owner: self.owner,
            ttl: self.ttl,
            remove_after: self.remove_after,
            keep_alive: true,
        };
        let shared = Shared::open(self.client, self.service, self.id, self.options, session).await?;
        let shared = Arc::new(shared);
        let mut supervision = JoinSet::new();
        supervision.spawn(supervision::supervise(Arc::clone(&shared)));
        Ok(Registration { shared, supervision })
    }
}

// === impl Registration ===

impl Registration {
    /// Returns the state, and notifies of changes.
    pub fn state(&self) -> watch::Receiver<RegistrationState> {
        self.shared.state()
    }

    /// Returns why the lease is not renewed, or the instance not registered again, at the moment. With
    /// [`Error::AccessDenied`] the client needs another token or role. It continues to try, at least every 10 s, and
    /// recovers when access is restored. `None` if there is no known problem.
    pub fn failure(&self) -> Option<Error> {
        self.shared.failure()
    }

    /// Updates parts of the instance. Updates are preserved if the instance has to be registered again.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `STALE_GENERATION` or `NOT_FOUND` if the registration is lost, see
    /// [`state`](Self::state). Otherwise those of [`Client::update`].
    pub async fn update(&self, patch: InstancePatch) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        self.shared.update(patch).await
    }

    /// Drains the instance: it finishes its requests and gets no new ones. Without a `time` this has no limit.
    /// Otherwise the instance is disabled after this time, in log time.
    ///
    /// # Errors
    ///
    /// Those of [`update`](Self::update).
    pub async fn drain(&self, time: Option<DrainTime>) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        self.shared.set_availability(Availability::Draining, time, None).await
    }

    /// As [`drain`](Self::drain), with a propagation barrier, see [`Client::with_propagation`]. Other operations on the
    /// registration wait until it returns. Renewals of the lease continue.
    ///
    /// # Errors
    ///
    /// Those of [`update`](Self::update).
    pub async fn drain_propagated(
        &self,
        time: Option<DrainTime>,
        propagate: Propagate,
    ) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let draining = Availability::Draining;
        self.shared.set_availability(draining, time, Some(propagate)).await
    }

    /// Enables the instance again after a drain.
    ///
    /// # Errors
    ///
    /// Those of [`update`](Self::update).
    pub async fn enable(&self) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        self.shared.set_availability(Availability::Enabled, None, None).await
    }

    /// Reports the current load of the instance, such as its number of requests in flight, for
    /// [`Policy::LeastLoad`](quorate_model::Policy::LeastLoad). Call it on every change. A changed load is sent with an
    /// early renewal, but at most once a second. It is preserved if the instance has to be registered again.
    pub fn report_load(&self, load: Load) {
        self.shared.report_load(load);
    }

    /// Deregisters the instance and revokes its lease. The instance is drained first, so that it gets no new requests
    /// even if the rest fails. Succeeds if the registration is lost.
    ///
    /// # Errors
    ///
    /// After [`Error::Unavailable`] and [`Error::OutcomeUnknown`] the instance may still be registered. It leaves
    /// default responses when its lease lapses, and is deregistered when the lease expires.
    pub async fn close(mut self) -> Result<(), Error> {
        self.supervision.shutdown().await;
        self.shared.close(None).await.map(|_| ())
    }

    /// As [`close`](Self::close), with a propagation barrier before the lease is revoked, see
    /// [`Client::with_propagation`]. Returns `None` if the registration was already lost.
    ///
    /// # Errors
    ///
    /// Those of [`close`](Self::close).
    pub async fn close_propagated(mut self, propagate: Propagate) -> Result<Option<Propagation>, Error> {
        self.supervision.shutdown().await;
        self.shared.close(Some(propagate)).await
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if self.shared.is_terminated() {
            return;
        }
        // Without a runtime, nothing can be sent. The lease lapses.
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let shared = Arc::clone(&self.shared);
        let mut supervision = mem::take(&mut self.supervision);
        // The result does not matter to the application. This takes at most a few request deadlines.
        drop(runtime.spawn(async move {
            supervision.shutdown().await;
            let _result = shared.close(None).await;
        }));
    }
}
