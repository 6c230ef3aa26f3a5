//! The state of a registration, and all operations on it.

use parking_lot::{Mutex as SyncMutex, MutexGuard};
use quorate_model::{
    Availability, Consistency, DrainTime, Generation, Holder, InstanceId, InstancePatch, InstanceSpec, Lifetime, Load,
    Propagate, ResolvedInstance, ServiceName, Takeover,
};
use tokio::sync::{Mutex, watch};

use super::{LostReason, RegistrationState};
use crate::{
    Client, ClusterResponse, Error, InstanceUpdated, KeepAliveState, Propagation, Reason, RegisterOptions, Session,
    SessionOptions,
};

/// State shared by the handle and the background task.
#[derive(Debug)]
pub(super) struct Shared {
    client: Client,
    service: ServiceName,
    id: InstanceId,
    session: SessionOptions,
    /// Locked during each operation, so that operations are sequential.
    inner: Mutex<Inner>,
    /// Locked for a moment only, so that `report_load` never waits for an operation.
    load_report: SyncMutex<LoadReport>,
    state: watch::Sender<RegistrationState>,
    /// Why the last attempt to register the instance again failed.
    failure: SyncMutex<Option<Error>>,
}

/// The content of the registration.
#[derive(Debug)]
struct Inner {
    /// The content for the case that the instance has to be registered again.
    options: RegisterOptions,
    /// The availability that the application has requested.
    desired: DesiredAvailability,
    /// The current registration. Absent once it is lost or closed.
    active: Option<ActiveRegistration>,
}

/// The load to report.
#[derive(Debug, Default)]
struct LoadReport {
    /// The last reported load.
    load: Option<Load>,
    /// The current session, which reports the load.
    session: Option<Session>,
}

/// The availability that the application has requested.
#[derive(Debug, Clone, Copy, Default)]
struct DesiredAvailability {
    availability: Availability,
    /// The limit of a drain, if it has one.
    drain: Option<DrainTime>,
}

/// One registration of the instance, with its session and generation.
#[derive(Debug, Clone)]
pub(super) struct ActiveRegistration {
    session: Session,
    generation: Generation,
}

/// Why the instance could not be registered again.
#[derive(Debug)]
pub(super) enum RegisterError {
    /// A retry may succeed.
    Retryable(Error),
    /// The registration is lost.
    Final(LostReason),
}

// === impl Shared ===

impl Shared {
    pub(super) async fn open(
        client: Client,
        service: ServiceName,
        id: InstanceId,
        options: RegisterOptions,
        session: SessionOptions,
    ) -> Result<Self, Error> {
        let (state, _) = watch::channel(RegistrationState::Registering);
        let shared = Self {
            client,
            service,
            id,
            session,
            inner: Mutex::new(Inner {
                options,
                desired: DesiredAvailability::default(),
                active: None,
            }),
            load_report: SyncMutex::default(),
            state,
            failure: SyncMutex::default(),
        };
        {
            let mut inner = shared.inner.lock().await;
            let active = shared.register(&inner.options, None).await?;
            shared.set_active(&mut inner, Some(active));
            // The takeover was meant for the previous owner only. A later owner must not be replaced.
            inner.options.takeover = Takeover::Forbidden;
            shared.publish_state(&inner, KeepAliveState::Live);
        }
        Ok(shared)
    }

    pub(super) fn state(&self) -> watch::Receiver<RegistrationState> {
        self.state.subscribe()
    }

    /// Returns why the registration cannot be maintained at the moment.
    pub(super) fn failure(&self) -> Option<Error> {
        let failure = self.failure.lock().clone();
        failure
            .or_else(|| self.client.lease_keeper.denial())
            .filter(|_| !self.is_terminated())
    }

    /// Whether the registration is lost or closed.
    pub(super) fn is_terminated(&self) -> bool {
        matches!(
            *self.state.borrow(),
            RegistrationState::Lost { .. } | RegistrationState::Closed
        )
    }

    /// Returns the state of the current lease. Absent if the registration is lost or closed.
    pub(super) async fn keep_alive_state(&self) -> Option<watch::Receiver<KeepAliveState>> {
        self.inner.lock().await.active.as_ref()?.session.keep_alive_state()
    }

    /// Publishes the state of the current lease.
    pub(super) async fn set_keep_alive_state(&self, state: KeepAliveState) {
        self.publish_state(&*self.inner.lock().await, state);
    }

    pub(super) async fn update(&self, patch: InstancePatch) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let mut inner = self.inner.lock().await;
        let spec = inner.options.spec.patched(&patch).map_err(Error::invalid_argument)?;
        let operation = async |active: &ActiveRegistration| {
            let generation = Some(active.generation);
            let updating = active
                .session
                .update(&self.service, &self.id, generation, patch.clone());
            updating.await
        };
        let response = self.run_or_reregister(&mut inner, operation).await?;
        inner.options.spec = spec;
        Ok(response)
    }

    pub(super) async fn set_availability(
        &self,
        availability: Availability,
        drain: Option<DrainTime>,
        propagate: Option<Propagate>,
    ) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let mut inner = self.inner.lock().await;
        let desired = DesiredAvailability { availability, drain };
        let operation = async |active: &ActiveRegistration| active.apply(self, desired, propagate).await;
        let response = self.run_or_reregister(&mut inner, operation).await?;
        inner.desired = desired;
        Ok(response)
    }

    /// Reports a load now, and whenever the instance is registered again.
    pub(super) fn report_load(&self, load: Load) {
        let mut load_report = self.load_report();
        load_report.load = Some(load);
        if let Some(session) = &load_report.session {
            session.report_load(load);
        }
    }

    fn load_report(&self) -> MutexGuard<'_, LoadReport> {
        self.load_report.lock()
    }

    /// Replaces the current registration, and returns the previous one.
    fn set_active(&self, inner: &mut Inner, active: Option<ActiveRegistration>) -> Option<ActiveRegistration> {
        let mut load_report = self.load_report();
        load_report.session = active.as_ref().map(|active| active.session.clone());
        if let (Some(session), Some(load)) = (&load_report.session, load_report.load) {
            session.report_load(load);
        }
        std::mem::replace(&mut inner.active, active)
    }

    /// Deregisters the instance. Returns the propagation if `propagate` is set.
    pub(super) async fn close(&self, propagate: Option<Propagate>) -> Result<Option<Propagation>, Error> {
        let mut inner = self.inner.lock().await;
        let Some(active) = self.set_active(&mut inner, None) else {
            return Ok(None);
        };
        self.state.send_replace(RegistrationState::Closed);
        let draining = DesiredAvailability {
            availability: Availability::Draining,
            drain: None,
        };
        if let Err(error @ (Error::Unavailable { .. } | Error::OutcomeUnknown { .. })) =
            active.apply(self, draining, None).await
        {
            // The following requests would fail, too.
            return Err(error);
        }
        let generation = Some(active.generation);
        let session = active.session_with(propagate);
        let deregistered = session.deregister(&self.service, &self.id, generation).await;
        let propagation = match deregistered.map_err(|error| (error.reason(), error)) {
            Ok(response) => response.value.propagation,
            // Another owner has registered the id.
            Err((Some(Reason::StaleGeneration), _)) => None,
            // The instance was deregistered with its lease.
            Err((Some(Reason::LeaseNotFound), _)) => return Ok(None),
            Err((_, error)) => return Err(error),
        };
        active.session.close().await?;
        Ok(propagation)
    }

    /// Checks whether the instance is still registered, and marks the registration as lost if not.
    pub(super) async fn verify(&self) {
        let mut inner = self.inner.lock().await;
        if let Some(active) = inner.active.clone()
            && let Some(reason) = self.find_lost_reason(&active).await
        {
            self.set_lost(&mut inner, reason);
        }
    }

    /// Registers the instance again if its lease does not exist any more.
    pub(super) async fn recover(&self) -> Result<(), RegisterError> {
        let mut inner = self.inner.lock().await;
        match &inner.active {
            Some(active) if active.session.is_lost() => self.reregister(&mut inner).await,
            Some(_) | None => Ok(()),
        }
    }

    /// Runs an operation. If the lease does not exist any more, registers the instance again and repeats the operation.
    async fn run_or_reregister<T>(
        &self,
        inner: &mut Inner,
        operation: impl AsyncFn(&ActiveRegistration) -> Result<ClusterResponse<T>, Error>,
    ) -> Result<ClusterResponse<T>, Error> {
        let active = inner.active.clone().ok_or_else(|| self.inactive_error())?;
        let error = match operation(&active).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        match error.reason() {
            Some(Reason::LeaseNotFound) => {
                if self.reregister(inner).await.is_err() {
                    return Err(error);
                }
                let active = inner.active.clone().ok_or_else(|| self.inactive_error())?;
                operation(&active).await
            }
            Some(Reason::StaleGeneration | Reason::NotFound) => {
                if let Some(reason) = self.find_lost_reason(&active).await {
                    self.set_lost(inner, reason);
                }
                Err(error)
            }
            Some(_) | None => Err(error),
        }
    }

    async fn reregister(&self, inner: &mut Inner) -> Result<(), RegisterError> {
        self.state.send_replace(RegistrationState::Registering);
        let outcome = self.try_reregister(inner).await;
        let failure = match &outcome {
            Err(RegisterError::Retryable(error)) => Some(error.clone()),
            Ok(()) | Err(RegisterError::Final(_)) => None,
        };
        *self.failure.lock() = failure;
        if let Err(RegisterError::Final(reason)) = &outcome {
            self.set_lost(inner, reason.clone());
        }
        outcome
    }

    async fn try_reregister(&self, inner: &mut Inner) -> Result<(), RegisterError> {
        let Some(previous) = inner.active.clone() else {
            return Ok(());
        };
        // Registering again would replace a later run of the same owner. The later run has priority.
        let confirmed = self.client.with_consistency(Consistency::Linearizable);
        let holder = previous.session.holder();
        match self.find_instance(&confirmed).await {
            Ok(Some(instance))
                if instance.generation() != previous.generation && instance.spec().holder() != holder =>
            {
                return Err(RegisterError::Final(previous.lost_reason(&instance)));
            }
            Ok(_) => {}
            Err(error) => return Err(RegisterError::Retryable(error)),
        }
        let active = self
            .register(&inner.options, Some(&previous.session))
            .await
            .map_err(classify_error)?;
        self.set_active(inner, Some(active.clone()));
        self.publish_state(inner, KeepAliveState::Live);
        if inner.desired.availability != Availability::Enabled {
            // If this fails, the instance gets traffic until the application drains it again. That is better than no
            // registration.
            let _best_effort = active.apply(self, inner.desired, None).await;
        }
        Ok(())
    }

    /// With the incarnation of the previous session, the cluster keeps the drain or the disable of an operator.
    async fn open_session(&self, options: &RegisterOptions, previous: Option<&Session>) -> Result<Session, Error> {
        let Some(previous) = previous else {
            return self.client.open_session(self.session.clone()).await;
        };
        match self
            .client
            .open_session_as(self.session.clone(), previous.secret())
            .await
        {
            Err(error) if matches!(error.reason(), Some(Reason::PermissionDenied | Reason::InvalidArgument)) => {}
            result => return result,
        }
        // Another token has a lease with the incarnation. A registration with a TTL of its own still gets the drain.
        let options = RegisterOptions {
            lifetime: Lifetime::Ttl(self.session.ttl),
            ..with_holder(options, previous.holder())?
        };
        self.client.register(&self.service, &self.id, options).await?;
        self.client.open_session(self.session.clone()).await
    }

    /// Opens a session, and registers the instance with its lease.
    async fn register(
        &self,
        options: &RegisterOptions,
        previous: Option<&Session>,
    ) -> Result<ActiveRegistration, Error> {
        let session = Box::pin(self.open_session(options, previous)).await?;
        let options = with_holder(options, session.holder())?;
        match session.register_with_lease(&self.service, &self.id, options).await {
            Ok(registered) => Ok(ActiveRegistration {
                session,
                generation: registered.value.generation,
            }),
            Err(error) => {
                // The lease is not needed. If it cannot be revoked, it lapses.
                if matches!(error, Error::Refused { .. } | Error::AccessDenied { .. }) {
                    let _best_effort = session.close().await;
                }
                Err(error)
            }
        }
    }

    /// Returns why the registration is lost. Returns `None` if it is not lost, or if that cannot be determined.
    async fn find_lost_reason(&self, active: &ActiveRegistration) -> Option<LostReason> {
        match self.find_instance(&self.client).await {
            // A member that lags behind may return an older generation.
            Ok(Some(instance)) if instance.generation() > active.generation => Some(active.lost_reason(&instance)),
            Ok(Some(_)) | Err(_) => None,
            // If the lease is gone as well, the background task registers the instance again.
            Ok(None) => match self.client.get_lease(active.session.lease()).await {
                Ok(_) => Some(LostReason::Deregistered),
                Err(_) => None,
            },
        }
    }

    async fn find_instance(&self, client: &Client) -> Result<Option<ResolvedInstance>, Error> {
        match client.get_instance(&self.service, &self.id).await {
            Ok(response) => Ok(Some(response.value)),
            Err(Error::Refused {
                reason: Reason::NotFound,
                ..
            }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn set_lost(&self, inner: &mut Inner, why: LostReason) {
        self.set_active(inner, None);
        self.state.send_replace(RegistrationState::Lost { why });
    }

    fn publish_state(&self, inner: &Inner, state: KeepAliveState) {
        let Some(active) = &inner.active else {
            return;
        };
        let generation = active.generation;
        let lease = active.session.lease();
        let state = match state {
            KeepAliveState::Live | KeepAliveState::Revived => RegistrationState::Registered { generation, lease },
            KeepAliveState::Late => RegistrationState::Late { generation, lease },
            KeepAliveState::Gone => RegistrationState::Registering,
        };
        self.state.send_if_modified(|current| {
            let has_changed = *current != state;
            *current = state;
            has_changed
        });
    }

    fn inactive_error(&self) -> Error {
        let why = match &*self.state.borrow() {
            RegistrationState::Lost { why } => format!("the registration of {} is lost: {why}", self.id),
            RegistrationState::Registered { .. }
            | RegistrationState::Late { .. }
            | RegistrationState::Registering
            | RegistrationState::Closed => format!("the registration of {} is closed", self.id),
        };
        Error::Refused {
            reason: Reason::StaleGeneration,
            message: why,
        }
    }
}

// === impl ActiveRegistration ===

impl ActiveRegistration {
    async fn apply(
        &self,
        shared: &Shared,
        desired: DesiredAvailability,
        propagate: Option<Propagate>,
    ) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let service = &shared.service;
        let id = &shared.id;
        let generation = Some(self.generation);
        let session = self.session_with(propagate);
        match desired.drain {
            Some(time) => session.drain(service, id, generation, time).await,
            None => {
                session
                    .set_availability(service, id, generation, desired.availability)
                    .await
            }
        }
    }

    /// Returns the session, with a propagation barrier if `propagate` is set.
    fn session_with(&self, propagate: Option<Propagate>) -> Session {
        match propagate {
            Some(propagate) => self.session.with_propagation(propagate),
            None => self.session.clone(),
        }
    }

    /// Returns why this registration is lost, if `instance` is a later one with the same id.
    fn lost_reason(&self, instance: &ResolvedInstance) -> LostReason {
        let owner = &instance.spec().holder().owner;
        if *owner == self.session.holder().owner {
            let generation = instance.generation();
            return LostReason::Superseded { generation };
        }
        LostReason::Taken { owner: owner.clone() }
    }
}

fn with_holder(options: &RegisterOptions, holder: &Holder) -> Result<RegisterOptions, Error> {
    let mut parts = options.spec.clone().into_parts();
    parts.holder = holder.clone();
    Ok(RegisterOptions {
        spec: InstanceSpec::new(parts).map_err(Error::invalid_argument)?,
        ..options.clone()
    })
}

/// Decides whether to try again.
fn classify_error(error: Error) -> RegisterError {
    let is_final = match &error {
        // There may be space later. The other reasons concern the lease, and the next attempt uses a new lease.
        Error::Refused { reason, .. } => !matches!(
            reason,
            Reason::LimitExceeded | Reason::LeaseLapsed | Reason::SequenceTooOld | Reason::KeyReused
        ),
        Error::InvalidArgument { .. } => true,
        // An operator may restore access.
        Error::AccessDenied { .. }
        | Error::BelowMinimum { .. }
        | Error::Unavailable { .. }
        | Error::Deadline { .. }
        | Error::OutcomeUnknown { .. }
        | Error::SessionLost { .. }
        | Error::WrongCluster { .. }
        | Error::BadAnswer { .. } => false,
    };
    match error.reason() {
        _ if !is_final => RegisterError::Retryable(error),
        Some(Reason::AlreadyExists) => RegisterError::Final(LostReason::Taken { owner: None }),
        Some(_) | None => RegisterError::Final(LostReason::Refused { error }),
    }
}
