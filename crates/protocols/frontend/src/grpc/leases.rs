//! The lease service.

mod keep_alive;

use std::sync::Arc;

use quorate_gateway::ClientConnection;
use quorate_model::{Incarnation, InstanceKey, Lease, LeaseId, LeaseKind, LeaseTtl, Owner};
use quorate_proto::{
    convert::renewal_to_wire,
    registry::{self as pb, leases_server},
    request::{GetLease, GrantLease, LeaseSecret, ListLeases, Renew, RevokeLease},
    status::Reason,
};
use quorate_registry::{Granted, LeaseView, Registry, Renewed, WithHeader};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{Limits, admission::accept, error::status, response};
use keep_alive::KeepAliveStreams;

/// Implements the lease service.
#[derive(Debug, Clone)]
pub(super) struct LeasesService {
    streams: KeepAliveStreams,
}

// === impl LeasesService ===

impl LeasesService {
    /// Streams end when `stopping` is cancelled.
    pub(super) fn new(registry: &Registry, limits: Limits, stopping: CancellationToken) -> Self {
        let reports = Arc::clone(registry.limit_reports());
        let streams = KeepAliveStreams::new(limits, Arc::clone(registry.clock()), stopping, reports);
        Self { streams }
    }
}

#[tonic::async_trait]
impl leases_server::Leases for LeasesService {
    async fn grant_lease(
        &self,
        request: Request<pb::GrantLeaseRequest>,
    ) -> Result<Response<pb::GrantLeaseResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        if message.secret_hash >= 1 << 53 {
            let problem = "secret_hash has more than 53 bits: send only the first 53 bits of the SHA-256 hash";
            return Err(Reason::InvalidArgument.status(problem));
        }
        let secret_hash = Incarnation::try_from(message.secret_hash).ok();
        let GrantLease {
            owner,
            incarnation,
            ttl,
            remove_after,
        } = message.try_into()?;
        if let Some(hash) = secret_hash {
            let call =
                registry
                    .leases()
                    .grant_lease_with_secret((owner, incarnation), (ttl, remove_after), hash, time_left);
            return Ok(granted(Box::pin(call).await.map_err(status)?));
        }
        let call = registry
            .leases()
            .grant_lease(owner, incarnation, ttl, remove_after, time_left);
        Ok(granted(call.await.map_err(status)?))
    }

    async fn grant_unguarded_lease(
        &self,
        request: Request<pb::GrantLeaseRequest>,
    ) -> Result<Response<pb::GrantLeaseResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let grant = GrantLease::try_from(message)?;
        let holder = (grant.owner, grant.incarnation);
        let call = registry
            .leases()
            .grant_unguarded_lease(holder, grant.ttl, grant.remove_after, time_left);
        Ok(granted(call.await.map_err(status)?))
    }

    type KeepAliveStream = keep_alive::Responses;

    async fn keep_alive(
        &self,
        request: Request<Streaming<pb::KeepAliveRequest>>,
    ) -> Result<Response<Self::KeepAliveStream>, Status> {
        let connection = request.extensions().get::<ClientConnection>().cloned();
        let (registry, frames, _) = accept(request);
        let caller = registry.caller_key();
        let mut arrivals = keep_alive::Arrivals::default();
        let respond = move |frames| keep_alive::renew(registry.clone(), frames, arrivals.note_batch());
        let responses = self.streams.open(caller, connection.as_ref(), frames, respond)?;
        Ok(Response::new(responses))
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::RenewResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let Renew { leases } = message.try_into()?;
        let call = registry.leases().renew_leases(leases.into_vec(), time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::RenewResponse {
            header: Some(response::header(result.header)),
            renewed: result.value.into_iter().map(renewed).collect(),
        }))
    }

    async fn list_leases(
        &self,
        request: Request<pb::ListLeasesRequest>,
    ) -> Result<Response<pb::ListLeasesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListLeases {
            lapsed_only,
            token,
            consistency,
            page,
        } = message.try_into()?;
        let call = registry
            .leases()
            .list_leases(lapsed_only, token, &page, consistency, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::ListLeasesResponse {
            header: Some(response::header(result.header)),
            leases: result.value.leases.iter().map(lease).collect(),
            next_page_token: result.value.next.as_ref().map_or_default(LeaseId::to_string),
        }))
    }

    async fn revoke_lease(
        &self,
        request: Request<pb::RevokeLeaseRequest>,
    ) -> Result<Response<pb::RevokeLeaseResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let RevokeLease { id } = message.try_into()?;
        let result = registry.leases().revoke_lease(id, time_left).await.map_err(status)?;
        Ok(Response::new(pb::RevokeLeaseResponse {
            header: Some(response::header(result.header)),
            existed: result.value,
        }))
    }

    async fn report_denial(
        &self,
        request: Request<pb::ReportDenialRequest>,
    ) -> Result<Response<pb::ReportDenialResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let stops = message.stops;
        let named = (message.lease_id != 0).then_some(LeaseId::new(message.lease_id));
        let secret = LeaseSecret::try_from(message)?;
        let hashes = (secret.incarnation(), secret.stored_hash());
        let call = registry
            .leases()
            .report_denial(secret.owner(), hashes, named, stops, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::ReportDenialResponse {
            header: Some(response::header(result.header)),
            found: result.value,
        }))
    }

    async fn get_lease(&self, request: Request<pb::GetLeaseRequest>) -> Result<Response<pb::GetLeaseResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let GetLease { id, consistency } = message.try_into()?;
        let result = registry
            .leases()
            .get_lease(id, consistency, time_left)
            .await
            .map_err(status)?;
        Ok(Response::new(pb::GetLeaseResponse {
            header: Some(response::header(result.header)),
            lease: Some(lease(&result.value)),
        }))
    }
}

pub(super) fn granted(WithHeader { header, value }: WithHeader<Granted>) -> Response<pb::GrantLeaseResponse> {
    Response::new(pb::GrantLeaseResponse {
        header: Some(response::header(header)),
        lease_id: value.id.get(),
        ttl_ms: value.ttl.as_ms(),
        created: response::changed(value.effect),
        remove_after_ms: value.remove_after.as_ms(),
        renew_after_ms: response::ms(value.renew_after),
    })
}

fn lease(view: &LeaseView) -> pb::Lease {
    let LeaseView {
        record,
        token,
        instances,
        timing,
    } = view;
    let lapsed = record.lapsed().is_some();
    let Lease {
        id,
        owner,
        incarnation,
        ttl,
        remove_after,
        kind,
        granted_at_ms,
    } = record.lease();
    let remaining_ms = timing.map(|timing| response::ms(timing.remaining));
    pb::Lease {
        id: id.get(),
        owner: owner.as_ref().map_or_default(Owner::to_string),
        incarnation: incarnation.get(),
        ttl_ms: ttl.as_ms(),
        granted_at_ms: *granted_at_ms,
        window_start: record.window_start().get(),
        outcomes: record.retained_outcome_count() as u64,
        remove_after_ms: remove_after.as_ms(),
        lapsed,
        changed_revision: record.changed_at().get(),
        instances: instances.iter().map(leased_instance).collect(),
        renewed_ago_ms: timing.map(|timing| response::ms(timing.renewed_ago)),
        remaining_ms: if lapsed { Some(0) } else { remaining_ms },
        own: *kind == LeaseKind::Own,
        strict: record.strict().is_some(),
        locks: response::count(record.key_count()),
        never_lapses: record.lapses_after_ms().is_none(),
        unguarded: record.is_unguarded(),
        token_id: token.as_ref().map_or_default(ToString::to_string),
    }
}

fn leased_instance(key: &InstanceKey) -> pb::lease::Kept {
    pb::lease::Kept {
        namespace: key.namespace.to_string(),
        service: key.service.to_string(),
        id: key.id.to_string(),
    }
}

fn renewed(renewed: Renewed) -> pb::Renewed {
    pb::Renewed {
        lease_id: renewed.id.get(),
        state: renewal_to_wire(renewed.renewal).into(),
        ttl_ms: renewed.ttl.map_or(0, LeaseTtl::as_ms),
        renew_after_ms: response::ms(renewed.renew_after),
    }
}
