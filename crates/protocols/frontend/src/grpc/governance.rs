//! The service that reports on services: callers, events and metrics.

mod parse;
mod timeline;

use std::time::Duration;

use quorate_model::{MemberId, ServiceKey, WatchScope};
use quorate_proto::{
    cluster::{self as pb, governance_server},
    request::{ListCallers, ListServiceMetrics},
};
use quorate_registry::{CallerQuery, NameSource, Observation, ServiceCaller, ServiceMetrics, WithHeader};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::{
    admission::{accept, accept_call},
    error::status,
    response,
};

/// Implements the service.
#[derive(Debug, Clone)]
pub(super) struct GovernanceService {
    /// Ends the requests that wait for events.
    pub(super) stopping: CancellationToken,
}

#[tonic::async_trait]
impl governance_server::Governance for GovernanceService {
    async fn list_callers(
        &self,
        request: Request<pb::ListCallersRequest>,
    ) -> Result<Response<pb::ListCallersResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListCallers {
            namespace,
            service,
            page,
        } = message.try_into()?;
        let lookups = registry.lookups();
        let call = lookups.list_callers(
            CallerQuery {
                namespace,
                service,
                page,
            },
            time_left,
        );
        let WithHeader { header, value } = call.await.map_err(status)?;
        let now_ms = registry.clock().wall_ms();
        let members: Vec<_> = value.members.into_iter().map(|it| observation(it, now_ms)).collect();
        // `None` is less than any time.
        let observed_ms = members.iter().map(|member| member.observed_ms).min().flatten();
        let mut callers = Vec::new();
        let mut readers = Vec::new();
        for found in value.callers {
            let is_reader = !matches!(found.record.scope, WatchScope::Service(_));
            let list = if is_reader { &mut readers } else { &mut callers };
            list.push(caller(found, now_ms));
        }
        Ok(Response::new(pb::ListCallersResponse {
            header: Some(response::header(header)),
            callers,
            readers,
            observed_ms,
            since_ms: observed_ms.map(|ms| now_ms.saturating_sub(ms)),
            members,
            next_page_token: value.next.map_or_default(|number| number.to_string()),
        }))
    }

    async fn list_events(
        &self,
        request: Request<pb::ListEventsRequest>,
    ) -> Result<Response<pb::ListEventsResponse>, Status> {
        let (call, message) = accept_call(request);
        let listed = timeline::list_events(&call, message, &self.stopping);
        listed.await.map(Response::new)
    }

    async fn resolve_at(
        &self,
        request: Request<pb::ResolveAtRequest>,
    ) -> Result<Response<pb::ResolveAtResponse>, Status> {
        let (call, message) = accept_call(request);
        timeline::resolve_at(&call, message).await.map(Response::new)
    }

    async fn get_service_chart(
        &self,
        request: Request<pb::GetServiceChartRequest>,
    ) -> Result<Response<pb::GetServiceChartResponse>, Status> {
        let (call, message) = accept_call(request);
        timeline::chart(&call, message).await.map(Response::new)
    }

    async fn list_service_metrics(
        &self,
        request: Request<pb::ListServiceMetricsRequest>,
    ) -> Result<Response<pb::ListServiceMetricsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListServiceMetrics { scope, page } = message.try_into()?;
        let call = registry.reads().service_metrics(scope.as_ref(), &page, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        Ok(Response::new(pb::ListServiceMetricsResponse {
            header: Some(response::header(header)),
            services: value.services.into_iter().map(metrics).collect(),
            next_page_token: value.next.map_or_default(|key| key.to_string()),
        }))
    }
}

fn observation((member, found): (MemberId, Option<Observation>), now_ms: u64) -> pb::MemberObservation {
    let state = match found {
        Some(_) => pb::ObservationState::Observing,
        None => pb::ObservationState::Silent,
    };
    let observed_ms = found.map(|found| response::ms(found.duration));
    pb::MemberObservation {
        member_id: member.get(),
        state: state.into(),
        observed_ms,
        since_ms: observed_ms.map(|ms| now_ms.saturating_sub(ms)),
        dropped: found.is_some_and(|found| found.has_dropped),
    }
}

fn caller(caller: ServiceCaller, now_ms: u64) -> pb::Caller {
    let record = caller.record;
    let idle_ms = response::ms(record.idle.unwrap_or(Duration::ZERO));
    let name_source = match caller.name_source {
        NameSource::Token => pb::NameSource::Token,
        NameSource::Client => pb::NameSource::Client,
        NameSource::Service => pb::NameSource::Service,
        NameSource::Address => pb::NameSource::Address,
    };
    pb::Caller {
        namespace: record.scope.namespace().to_string(),
        service: match record.scope {
            WatchScope::Service(key) => key.service.into(),
            WatchScope::Prefix(_, prefix) => prefix.to_string(),
            WatchScope::Namespace(_) => String::new(),
        },
        name: caller.name,
        name_source: name_source.into(),
        api: record.api,
        version: record.version,
        address: record.address.map_or_default(|address| address.to_string()),
        lookups: record.lookups,
        idle_ms,
        last_lookup_at_ms: now_ms.saturating_sub(idle_ms),
        watching: record.idle.is_none(),
        service_missing: caller.is_service_missing,
    }
}

fn metrics((key, metrics): (ServiceKey, ServiceMetrics)) -> pb::ServiceMetrics {
    pb::ServiceMetrics {
        namespace: key.namespace.into(),
        service: key.service.into(),
        available: metrics.available,
        suspect: metrics.suspect,
        failover: metrics.failover,
        unhealthy: metrics.unhealthy,
        lapsed: metrics.lapsed,
        draining: metrics.draining,
        disabled: metrics.disabled,
        min_available: metrics.min_available,
        load: metrics.load,
        lookups: metrics.lookups,
    }
}
