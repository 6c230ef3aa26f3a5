//! The operator service.

use quorate_model::{AnyOverrideTarget, WatchScope};
use quorate_proto::{
    cluster::{self as pb, operator_server},
    convert,
    request::{
        ClearOverride, ClearVersionOverride, DropGuard, GetServiceSettings, ListGuards, ListOverrides, RaiseGuard,
        SetOverride, SetServiceSettings, SetVersionOverride,
    },
};
use quorate_registry::OverridePage;
use tonic::{Request, Response, Status};

use super::{
    admission::{accept, accept_call},
    error::status,
    propagation::PropagationWait,
    response,
};

/// Implements the operator service.
#[derive(Debug, Clone)]
pub(super) struct OperatorService;

#[tonic::async_trait]
impl operator_server::Operator for OperatorService {
    async fn set_override(
        &self,
        request: Request<pb::SetOverrideRequest>,
    ) -> Result<Response<pb::SetOverrideResponse>, Status> {
        let (admitted, message) = accept_call(request);
        let (registry, time_left) = (admitted.registry(), admitted.time_left());
        let (wait, scope, result) = if convert::is_version_target(message.target.as_ref()) {
            let SetVersionOverride {
                spec,
                expires_after,
                propagate,
                force,
            } = message.try_into()?;
            let wait = PropagationWait::new(&admitted, propagate);
            let scope = WatchScope::Service(spec.target().service.clone());
            (
                wait,
                scope,
                registry
                    .set_version_override(spec, expires_after, force, time_left)
                    .await,
            )
        } else {
            let SetOverride {
                spec,
                expires_after,
                propagate,
                force,
            } = message.try_into()?;
            let wait = PropagationWait::new(&admitted, propagate);
            let scope = WatchScope::from(spec.target());
            (
                wait,
                scope,
                registry.set_override(spec, expires_after, force, time_left).await,
            )
        };
        let result = result.map_err(|error| status(&error))?;
        let propagation = wait.finish(scope, &result.header).await;
        Ok(Response::new(pb::SetOverrideResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
            propagation,
        }))
    }

    async fn clear_override(
        &self,
        request: Request<pb::ClearOverrideRequest>,
    ) -> Result<Response<pb::ClearOverrideResponse>, Status> {
        let (admitted, message) = accept_call(request);
        let (registry, time_left) = (admitted.registry(), admitted.time_left());
        let force = message.force;
        let (propagate, scope, target) = if convert::is_version_target(message.target.as_ref()) {
            let ClearVersionOverride { target, propagate } = message.try_into()?;
            (
                propagate,
                WatchScope::Service(target.service.clone()),
                AnyOverrideTarget::Version(target),
            )
        } else {
            let ClearOverride { target, propagate } = message.try_into()?;
            (
                propagate,
                WatchScope::from(&target),
                AnyOverrideTarget::InstanceOrZone(target),
            )
        };
        let wait = PropagationWait::new(&admitted, propagate);
        let result = registry.clear_override(target, force, time_left).await;
        let result = result.map_err(|error| status(&error))?;
        let propagation = wait.finish(scope, &result.header).await;
        Ok(Response::new(pb::ClearOverrideResponse {
            header: Some(response::header(result.header)),
            existed: result.value,
            propagation,
        }))
    }

    async fn list_overrides(
        &self,
        request: Request<pb::ListOverridesRequest>,
    ) -> Result<Response<pb::ListOverridesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListOverrides {
            namespace,
            service,
            consistency,
            page,
        } = message.try_into()?;
        let call = registry.list_overrides(&namespace, service.as_ref(), &page, consistency, time_left);
        let result = call.await.map_err(|error| status(&error))?;
        let OverridePage {
            overrides,
            versions,
            now,
            next,
        } = result.value;
        let versions = versions
            .iter()
            .map(|current| convert::version_override_to_wire(current, now));
        let overrides = overrides.iter().map(|current| convert::override_to_wire(current, now));
        Ok(Response::new(pb::ListOverridesResponse {
            header: Some(response::header(result.header)),
            overrides: overrides.collect(),
            version_overrides: versions.collect(),
            next_page_token: next.as_ref().map(convert::override_target_to_token).unwrap_or_default(),
        }))
    }

    async fn set_service_settings(
        &self,
        request: Request<pb::SetServiceSettingsRequest>,
    ) -> Result<Response<pb::SetServiceSettingsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let SetServiceSettings {
            service,
            patch,
            min_available,
            reset,
        } = message.try_into()?;
        let call = registry.set_service_settings(service, (patch, min_available), reset, time_left);
        let result = call.await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::SetServiceSettingsResponse {
            header: Some(response::header(result.header)),
            settings: Some(convert::settings_to_wire(
                result.value.settings,
                result.value.min_available,
            )),
            available: result.value.available,
            changed: response::changed(result.value.effect),
        }))
    }

    async fn get_service_settings(
        &self,
        request: Request<pb::GetServiceSettingsRequest>,
    ) -> Result<Response<pb::GetServiceSettingsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let GetServiceSettings { service, consistency } = message.try_into()?;
        let call = registry.get_service_settings(&service, consistency, time_left);
        let result = call.await.map_err(|error| status(&error))?;
        let (settings, min_available) = result.value;
        Ok(Response::new(pb::GetServiceSettingsResponse {
            header: Some(response::header(result.header)),
            settings: Some(convert::settings_to_wire(settings, min_available)),
            customized: settings.is_customized() || min_available.is_set(),
        }))
    }

    async fn list_guards(
        &self,
        request: Request<pb::ListGuardsRequest>,
    ) -> Result<Response<pb::ListGuardsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListGuards { consistency } = message.try_into()?;
        let call = registry.list_guards(consistency, time_left);
        let result = call.await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::ListGuardsResponse {
            header: Some(response::header(result.header)),
            guards: response::guards(&result.value),
        }))
    }

    async fn raise_guard(
        &self,
        request: Request<pb::RaiseGuardRequest>,
    ) -> Result<Response<pb::RaiseGuardResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let RaiseGuard { scope, lasts } = message.try_into()?;
        let call = registry.raise_guard(scope, lasts, time_left);
        let result = call.await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::RaiseGuardResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }

    async fn drop_guard(
        &self,
        request: Request<pb::DropGuardRequest>,
    ) -> Result<Response<pb::DropGuardResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let DropGuard { scope } = message.try_into()?;
        let call = registry.drop_guard(scope, time_left);
        let result = call.await.map_err(|error| status(&error))?;
        Ok(Response::new(pb::DropGuardResponse {
            header: Some(response::header(result.header)),
            existed: result.value,
        }))
    }
}
