//! Requests for operators: overrides, service settings and guards.
//!
//! These requests have no request key. A write is therefore sent again only if it was certainly not executed: a late
//! repetition could undo a newer decision of another operator. After [`Error::OutcomeUnknown`], read the current state
//! to see the outcome.

use quorate_model::{
    AnyOverrideTarget, ExpiresAfter, GuardScope, GuardTime, HostChange, MinAvailable, OverrideTarget, PageRequest,
    Propagate, ServiceKey, ServiceName, SettingsPatch, VersionTarget,
};
use quorate_proto::{
    cluster::{self as pb, operator_client::OperatorClient},
    request::{
        AwaitPropagation, ClearOverride, DropGuard, GetServiceSettings, ListGuards, ListOverrides, RaiseGuard,
        SetOverride, SetServiceSettings, WithPropagation,
    },
};

use super::Client;
use crate::{
    ClusterResponse, Error, GuardDropped, GuardRaised, GuardState, HostChanged, OverrideCleared, OverrideSet,
    Overrides, Propagation, ServiceConfig, ServiceConfigured,
    model::{OverrideSpec, VersionOverrideSpec},
    rpc::{RequestKind, operator_client},
};

// === impl Client ===

impl Client {
    /// Sets an override, and replaces the one with the same target. It stays until it expires or is cleared,
    /// independently of registrations and restarts.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::model::{ExpiresAfter, OverrideSpec, OverrideTarget};
    ///
    /// let target = OverrideTarget::ZoneOut {
    ///     namespace: "default".parse()?,
    ///     service: None,
    ///     zone: "eu-1a".parse()?,
    /// };
    /// let spec = OverrideSpec::new(target, None, "the cooling has failed".parse()?)?;
    /// client.set_override(spec, Some(ExpiresAfter::from_ms(3_600_000)?)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `LIMIT_EXCEEDED` if there are too many overrides. [`Error::Unavailable`] with
    /// `READ_ONLY` while the cluster is short of disk space. [`Error::BelowMinimum`] if a service would fall below its
    /// minimum, unless the client is [`forced`](Self::forced). [`Error::Refused`] with `NOT_FOUND` if no instance matches,
    /// unless it is set [`in_advance`](Self::in_advance).
    pub async fn set_override(
        &self,
        spec: OverrideSpec,
        expires_after: Option<ExpiresAfter>,
    ) -> Result<ClusterResponse<OverrideSet>, Error> {
        self.send_override(spec.widen(), expires_after).await
    }

    /// As [`set_override`](Self::set_override), for all instances of a service with one version, including those that
    /// register later.
    ///
    /// # Errors
    ///
    /// Those of `set_override`. [`Error::BelowMinimum`] also if no instance would remain available.
    pub async fn set_version_override(
        &self,
        spec: VersionOverrideSpec,
        expires_after: Option<ExpiresAfter>,
    ) -> Result<ClusterResponse<OverrideSet>, Error> {
        self.send_override(spec.widen(), expires_after).await
    }

    async fn send_override(
        &self,
        spec: quorate_model::OverrideSpec,
        expires_after: Option<ExpiresAfter>,
    ) -> Result<ClusterResponse<OverrideSet>, Error> {
        let request = pb::SetOverrideRequest::from(SetOverride {
            spec,
            expires_after,
            propagate: self.propagate,
            force: self.force,
            in_advance: self.in_advance,
        });
        let send = |channel, request| async move { operator_client(channel).set_override(request).await };
        let deadline = self.propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Write, &request, &send).await
    }

    /// Sets the availability of all instances of a host. Each is written separately, and has a result of its own.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `NOT_FOUND` if no instance has the address.
    pub async fn set_host_availability(&self, write: HostChange) -> Result<ClusterResponse<HostChanged>, Error> {
        let propagate = self.propagate;
        let request = pb::SetHostAvailabilityRequest::from(WithPropagation { write, propagate });
        let send = |channel, request| async move { operator_client(channel).set_host_availability(request).await };
        let deadline = self.propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Write, &request, &send).await
    }

    /// Waits until the current state of a service has propagated, and returns what still lags after `wait`.
    pub async fn await_propagation(
        &self,
        service: &ServiceName,
        wait: Propagate,
    ) -> Result<ClusterResponse<Propagation>, Error> {
        let request = pb::AwaitPropagationRequest::from(AwaitPropagation {
            service: self.service_key(service),
            propagate: wait,
        });
        let send = |channel, request| async move { operator_client(channel).await_propagation(request).await };
        let deadline = self.with_propagation(wait).propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Read, &request, &send).await
    }

    /// Clears an override. Succeeds if it is not set.
    pub async fn clear_override(&self, target: OverrideTarget) -> Result<ClusterResponse<OverrideCleared>, Error> {
        self.send_clearing(target.into()).await
    }

    /// Clears an override of a version. Succeeds if it is not set.
    pub async fn clear_version_override(
        &self,
        target: VersionTarget,
    ) -> Result<ClusterResponse<OverrideCleared>, Error> {
        self.send_clearing(target.into()).await
    }

    async fn send_clearing(&self, target: AnyOverrideTarget) -> Result<ClusterResponse<OverrideCleared>, Error> {
        let request = pb::ClearOverrideRequest::from(ClearOverride {
            target,
            force: self.force,
            propagate: self.propagate,
        });
        let send = |channel, request| async move { operator_client(channel).clear_override(request).await };
        let deadline = self.propagation_deadline();
        self.rpc.call_until(deadline, RequestKind::Write, &request, &send).await
    }

    /// Lists the overrides of the namespace, ordered by target: all of them, or those that affect `service`. Requests
    /// several pages if necessary, each with its own deadline. The header is that of the last page.
    pub async fn list_overrides(&self, service: Option<&ServiceName>) -> Result<ClusterResponse<Overrides>, Error> {
        let list = |consistency| ListOverrides {
            namespace: self.namespace.clone(),
            service: service.cloned(),
            consistency,
            page: PageRequest::default(),
        };
        let request = |consistency, page_token| pb::ListOverridesRequest {
            page_token,
            ..list(consistency).into()
        };
        let send = |channel, request| async move { OperatorClient::new(channel).list_overrides(request).await };
        self.read_pages(request, send).await
    }

    /// Sets the number of available instances that drains and overrides of operators must leave. They fail with
    /// [`Error::BelowMinimum`] otherwise. The service need not exist.
    pub async fn set_min_available(
        &self,
        service: &ServiceKey,
        minimum: MinAvailable,
    ) -> Result<ClusterResponse<ServiceConfigured>, Error> {
        let client = self.with_namespace(service.namespace.clone());
        client
            .configure_service(&service.service, SettingsPatch::default(), Some(minimum), false)
            .await
    }

    /// Changes the settings of a service, which need not exist, and its minimum of available instances. With `reset`,
    /// all of them are set to their defaults first.
    pub async fn configure_service(
        &self,
        service: &ServiceName,
        patch: SettingsPatch,
        min_available: Option<MinAvailable>,
        reset: bool,
    ) -> Result<ClusterResponse<ServiceConfigured>, Error> {
        let service = self.service_key(service);
        let request = pb::SetServiceSettingsRequest::from(SetServiceSettings {
            service,
            patch,
            min_available,
            reset,
        });
        let send = |channel, request| async move { OperatorClient::new(channel).set_service_settings(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Returns the settings of a service, defaults included, and its minimum of available instances.
    pub async fn service_config(&self, service: &ServiceName) -> Result<ClusterResponse<ServiceConfig>, Error> {
        let request = |consistency| {
            let service = self.service_key(service);
            pb::GetServiceSettingsRequest::from(GetServiceSettings { service, consistency })
        };
        let send = |channel, request| async move { OperatorClient::new(channel).get_service_settings(request).await };
        self.read(request, send).await
    }

    /// Raises a guard manually, for example before maintenance of a network. It is dropped after the given time, or by
    /// [`drop_guard`](Self::drop_guard). Raising it again restarts the time.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `LIMIT_EXCEEDED` if there are too many guards. [`Error::Unavailable`] with `READ_ONLY`
    /// while the cluster is short of disk space.
    pub async fn raise_guard(
        &self,
        scope: GuardScope,
        lasts: GuardTime,
    ) -> Result<ClusterResponse<GuardRaised>, Error> {
        let request = pb::RaiseGuardRequest::from(RaiseGuard { scope, lasts });
        let send = |channel, request| async move { OperatorClient::new(channel).raise_guard(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Drops a guard. Its suspect instances leave default responses. Succeeds if the guard is not raised.
    pub async fn drop_guard(&self, scope: GuardScope) -> Result<ClusterResponse<GuardDropped>, Error> {
        let request = pb::DropGuardRequest::from(DropGuard { scope });
        let send = |channel, request| async move { OperatorClient::new(channel).drop_guard(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Lists the raised guards of the whole cluster, ordered by scope.
    pub async fn list_guards(&self) -> Result<ClusterResponse<Vec<GuardState>>, Error> {
        let request = |consistency| pb::ListGuardsRequest::from(ListGuards { consistency });
        let send = |channel, request| async move { OperatorClient::new(channel).list_guards(request).await };
        self.read(request, send).await
    }
}
