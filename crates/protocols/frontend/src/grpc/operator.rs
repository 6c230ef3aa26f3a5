//! The operator service.

use std::collections::BTreeSet;

use futures::future::OptionFuture;
use quorate_model::{Generation, HostChange, WatchScope};
use quorate_proto::{
    cluster::{self as pb, operator_server, set_host_availability_response::Change},
    convert,
    request::{
        AwaitPropagation, ClearOverride, DropGuard, GetServiceSettings, ListGuards, ListOverrides, RaiseGuard,
        SetOverride, SetServiceSettings, WithPropagation,
    },
    status::Row,
};
use quorate_registry::{InstanceChanged, OverridePage, WithHeader};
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
        let registry = admitted.registry();
        let time_left = admitted.time_left();
        let SetOverride {
            spec,
            expires_after,
            propagate,
            force,
            in_advance,
        } = message.try_into()?;
        let wait = PropagationWait::new(&admitted, propagate);
        let scope = registry.propagation().scope_of_override(spec.target());
        let target = spec.target().clone();
        if !in_advance {
            registry
                .operator()
                .require_match(&target, time_left)
                .await
                .map_err(status)?;
        }
        let result = registry
            .operator()
            .set_override(spec, expires_after, force, time_left)
            .await;
        let result = result.map_err(status)?;
        let laggard = OptionFuture::from(propagate.map(|_| registry.operator().laggard_of_zone(&target))).await;
        let propagation = wait.finish_all(vec![scope], &result.header, laggard.flatten()).await;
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
        let registry = admitted.registry();
        let time_left = admitted.time_left();
        let ClearOverride {
            target,
            force,
            propagate,
        } = message.try_into()?;
        let scope = registry.propagation().scope_of_override(&target);
        let wait = PropagationWait::new(&admitted, propagate);
        let result = registry
            .operator()
            .clear_override(target, force, time_left)
            .await
            .map_err(status)?;
        let propagation = wait.finish(scope, &result.header).await;
        Ok(Response::new(pb::ClearOverrideResponse {
            header: Some(response::header(result.header)),
            existed: result.value,
            propagation,
        }))
    }

    async fn set_host_availability(
        &self,
        request: Request<pb::SetHostAvailabilityRequest>,
    ) -> Result<Response<pb::SetHostAvailabilityResponse>, Status> {
        let (call, message) = accept_call(request);
        let WithPropagation::<HostChange> { write, propagate } = message.try_into()?;
        let time_left = call.time_left();
        let wait = PropagationWait::new(&call, propagate);
        let result = call
            .registry()
            .operator()
            .set_host_availability(&write, time_left)
            .await;
        let WithHeader { header, value } = result.map_err(status)?;
        let written = value.instances.iter().filter(|it| it.outcome.is_ok());
        let services: BTreeSet<_> = written.map(|it| it.key.service_key()).collect();
        let scopes = services.into_iter().map(|key| WatchScope::Service(key).into());
        Ok(Response::new(pb::SetHostAvailabilityResponse {
            propagation: wait.finish_all(scopes.collect(), &header, value.laggard).await,
            header: Some(response::header(header)),
            results: value.instances.into_iter().map(change).collect(),
            skipped_copies: response::count(value.skipped_copies),
            other_namespaces: response::count(value.other_namespaces),
        }))
    }

    async fn await_propagation(
        &self,
        request: Request<pb::AwaitPropagationRequest>,
    ) -> Result<Response<pb::AwaitPropagationResponse>, Status> {
        let (call, message) = accept_call(request);
        let AwaitPropagation { service, propagate } = message.try_into()?;
        let time_left = call.time_left();
        let wait = PropagationWait::new(&call, Some(propagate));
        let header = call.registry().current_header(service.clone(), time_left).await;
        let header = header.map_err(status)?;
        Ok(Response::new(pb::AwaitPropagationResponse {
            propagation: wait.finish(WatchScope::Service(service), &header).await,
            header: Some(response::header(header)),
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
        let call = registry
            .operator()
            .list_overrides(&namespace, service.as_ref(), &page, consistency, time_left);
        let result = call.await.map_err(status)?;
        let OverridePage { overrides, now, next } = result.value;
        let [overrides, version_overrides] = [false, true].map(|is_version| {
            let listed = overrides
                .iter()
                .filter(|it| it.spec.target().is_version() == is_version);
            listed.map(|current| convert::override_to_wire(current, now)).collect()
        });
        Ok(Response::new(pb::ListOverridesResponse {
            header: Some(response::header(result.header)),
            overrides,
            version_overrides,
            next_page_token: next.as_ref().map_or_default(convert::override_target_to_token),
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
        let call = registry
            .operator()
            .set_service_settings(service, (patch, min_available), reset, time_left);
        let result = call.await.map_err(status)?;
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
        let call = registry
            .operator()
            .get_service_settings(&service, consistency, time_left);
        let result = call.await.map_err(status)?;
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
        let result = registry
            .operator()
            .list_guards(consistency, time_left)
            .await
            .map_err(status)?;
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
        let result = registry
            .operator()
            .raise_guard(scope, lasts, time_left)
            .await
            .map_err(status)?;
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
        let result = registry.operator().drop_guard(scope, time_left).await.map_err(status)?;
        Ok(Response::new(pb::DropGuardResponse {
            header: Some(response::header(result.header)),
            existed: result.value,
        }))
    }
}

fn change(instance: InstanceChanged) -> Change {
    let mut change = Change {
        namespace: instance.key.namespace.into(),
        service: instance.key.service.into(),
        id: instance.key.id.into(),
        overridden: instance.is_overridden,
        ..Change::default()
    };
    match instance.outcome.map_err(status) {
        Ok(done) => {
            change.generation = done.generation.map_or(0, Generation::get);
            change.changed = response::changed(done.effect);
        }
        Err(error) => {
            Row::of(&error).word.clone_into(&mut change.reason);
            error.message().clone_into(&mut change.message);
        }
    }
    change
}
