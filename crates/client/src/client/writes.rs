//! Requests that change the catalog.

use quorate_model::{
    Availability, CheckName, CheckOutput, DrainTime, Generation, InstanceId, InstancePatch, ServiceName, Verdict,
};
use quorate_proto::{
    registry as pb,
    request::{Conditional as _, Deregister, Keyed, Register, ReportCheck, SetAvailability, Update, WithPropagation},
};

use super::Client;
use crate::{
    CheckReported, ClusterResponse, Deregistered, Error, InstanceUpdated, RegisterOptions, Registered,
    rpc::{RequestKind, registry_client},
};

// === impl Client ===

impl Client {
    /// Registers an instance.
    ///
    /// A repeated registration by the same owner and incarnation changes nothing, or updates the content within the
    /// same generation. Another incarnation starts a new generation.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::model::{Endpoint, InstanceSpec, SpecParts};
    ///
    /// let endpoint = Endpoint { address: "10.0.0.1".parse()?, port: "8080".parse()?, protocol: None };
    /// let mut parts = SpecParts::new(endpoint.into());
    /// parts.version = Some("1.4.0".parse()?);
    /// let spec = InstanceSpec::new(parts)?;
    /// let registered = client.register(&"payments".parse()?, &"payments-1".parse()?, spec.into()).await?;
    /// println!("generation {}", registered.value.generation);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ALREADY_EXISTS` if another owner holds the id and takeover is not allowed, or with
    /// `LIMIT_EXCEEDED` if there are too many instances. [`Error::Unavailable`] with `READ_ONLY` while the cluster is
    /// short of disk space.
    pub async fn register(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        registration: RegisterOptions,
    ) -> Result<ClusterResponse<Registered>, Error> {
        let write = self.to_register(service, id, registration);
        let request = pb::RegisterRequest::from(Keyed::unkeyed(write)).with_condition(self.condition);
        let send = |channel, request| async move { registry_client(channel).register(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Updates parts of an instance. With a `generation`, only if it is the current one.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if there is no such instance, or with `STALE_GENERATION` if its generation
    /// has changed.
    pub async fn update(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
        patch: InstancePatch,
    ) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let write = self.to_update(service, id, generation, patch);
        let request = pb::UpdateRequest::from(Keyed::unkeyed(write)).with_condition(self.condition);
        let send = |channel, request| async move { registry_client(channel).update(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Deregisters an instance. With a `generation`, only if it is the current one. Succeeds if the instance does not
    /// exist.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `STALE_GENERATION` if its generation has changed.
    pub async fn deregister(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
    ) -> Result<ClusterResponse<Deregistered>, Error> {
        let write = self.to_deregister(service, id, generation);
        let request = pb::DeregisterRequest::from(Keyed::unkeyed(write)).with_condition(self.condition);
        let send = |channel, request| async move { registry_client(channel).deregister(request).await };
        let deadline = self.propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Write, &request, &send).await
    }

    /// Sets whether an instance should receive traffic. With a `generation`, only if it is the current one.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if there is no such instance, or with `STALE_GENERATION` if its generation
    /// has changed. Without a generation, [`Error::BelowMinimum`] if the service would fall below its minimum, unless
    /// the client is [`forced`](Self::forced).
    pub async fn set_availability(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
        availability: Availability,
    ) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let write = self.to_set_availability(service, id, generation, availability, None);
        let request = pb::SetAvailabilityRequest::from(Keyed::unkeyed(write)).with_condition(self.condition);
        let send = |channel, request| async move { registry_client(channel).set_availability(request).await };
        let deadline = self.propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Write, &request, &send).await
    }

    /// Drains an instance: it finishes its requests and gets no new ones. After `time`, in log time, it is disabled. To
    /// drain without a limit, use [`set_availability`](Self::set_availability). With a `generation`, only if it is the
    /// current one.
    ///
    /// # Errors
    ///
    /// Those of [`set_availability`](Self::set_availability).
    pub async fn drain(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
        time: DrainTime,
    ) -> Result<ClusterResponse<InstanceUpdated>, Error> {
        let write = self.to_set_availability(service, id, generation, Availability::Draining, Some(time));
        let request = pb::SetAvailabilityRequest::from(Keyed::unkeyed(write)).with_condition(self.condition);
        let send = |channel, request| async move { registry_client(channel).set_availability(request).await };
        let deadline = self.propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Write, &request, &send).await
    }

    /// Reports the result of a check that the members do not run themselves, with an optional output for humans.
    /// Reporting the current result again changes nothing. With a `generation`, only if it is the current one.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if there is no such instance or check, with `STALE_GENERATION` if the
    /// generation has changed, or with `INVALID_ARGUMENT` if the members run this check.
    pub async fn report_check(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
        check: &CheckName,
        (verdict, output): (Verdict, CheckOutput),
    ) -> Result<ClusterResponse<CheckReported>, Error> {
        let request = pb::ReportCheckRequest::from(ReportCheck {
            key: self.key(service, id),
            generation,
            check: check.clone(),
            verdict,
            output,
        });
        let request = request.with_condition(self.condition);
        let send = |channel, request| async move { registry_client(channel).report_check(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    pub(crate) fn to_register(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        registration: RegisterOptions,
    ) -> Register {
        let key = self.key(service, id);
        let RegisterOptions {
            spec,
            takeover,
            lifetime,
        } = registration;
        Register {
            key,
            spec,
            takeover,
            lifetime,
        }
    }

    pub(crate) fn to_update(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
        patch: InstancePatch,
    ) -> Update {
        let key = self.key(service, id);
        Update { key, generation, patch }
    }

    pub(crate) fn to_deregister(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
    ) -> WithPropagation<Deregister> {
        let key = self.key(service, id);
        WithPropagation {
            write: Deregister { key, generation },
            propagate: self.propagate,
        }
    }

    pub(crate) fn to_set_availability(
        &self,
        service: &ServiceName,
        id: &InstanceId,
        generation: Option<Generation>,
        availability: Availability,
        drain: Option<DrainTime>,
    ) -> WithPropagation<SetAvailability> {
        let key = self.key(service, id);
        WithPropagation {
            write: SetAvailability {
                key,
                generation,
                availability,
                drain,
                force: self.force,
            },
            propagate: self.propagate,
        }
    }
}
