//! The service for mirrors and their copies.

use quorate_model::claim::ClaimRole;
use quorate_proto::{
    cluster::{self as pb, mirrors_server},
    request::{AwaitCopies, ClaimOrigin, ListCopies, RenewCopies, WriteCopies},
};
use quorate_registry::{OriginStatus, WithHeader, WrittenScope};
use tonic::{Request, Response, Status};

use super::{
    admission::{accept, accept_call},
    error::status,
    limits::Limits,
    propagation::PropagationWait,
    response,
};

/// Implements the service.
#[derive(Debug, Clone)]
pub(super) struct MirrorsService {
    pub(super) limits: Limits,
}

#[tonic::async_trait]
impl mirrors_server::Mirrors for MirrorsService {
    async fn write_copies(
        &self,
        request: Request<pb::WriteCopiesRequest>,
    ) -> Result<Response<pb::WriteCopiesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let write = WriteCopies::try_from(message)?;
        let call =
            registry
                .mirrors()
                .write_copies(write.origin, write.namespace, write.changes, write.process, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let refused = value.into_iter().map(|(change, error)| pb::RefusedCopy {
            service: change.service.into(),
            id: change.id.into(),
            message: error.to_string(),
        });
        Ok(Response::new(pb::WriteCopiesResponse {
            header: Some(response::header(header)),
            refused: refused.collect(),
        }))
    }

    async fn list_copies(
        &self,
        request: Request<pb::ListCopiesRequest>,
    ) -> Result<Response<pb::ListCopiesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListCopies {
            origin,
            namespace,
            after,
        } = message.try_into()?;
        let call = registry
            .mirrors()
            .list_copies(&origin, &namespace, after.as_ref(), time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let (value, total) = value;
        let (copies, cut) = response::page(&value.instances, self.limits.page_len_max);
        let last = cut.and(value.instances[..copies.len()].last());
        let next = last.map(|last| last.key().clone()).or(value.next);
        Ok(Response::new(pb::ListCopiesResponse {
            header: Some(response::header(header)),
            copies,
            total: total.try_into().ok(),
            next_page_token: next.map_or_default(|key| key.to_string()),
        }))
    }

    async fn renew_copies(
        &self,
        request: Request<pb::RenewCopiesRequest>,
    ) -> Result<Response<pb::RenewCopiesResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let RenewCopies { origin, namespace } = message.try_into()?;
        let result = registry.mirrors().renew_copies(&origin, &namespace, time_left).await;
        let header = Some(response::header(result.map_err(status)?));
        Ok(Response::new(pb::RenewCopiesResponse { header }))
    }

    async fn claim_origin(
        &self,
        request: Request<pb::ClaimOriginRequest>,
    ) -> Result<Response<pb::ClaimOriginResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let parsed = ClaimOrigin::try_from(message)?;
        let call = registry
            .mirrors()
            .claim_origin(parsed.origin, parsed.namespace, parsed.claim, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let role = match value.role {
            ClaimRole::Vacant => pb::ClaimRole::Vacant,
            ClaimRole::Holder => pb::ClaimRole::Holder,
            ClaimRole::Released => pb::ClaimRole::Released,
            ClaimRole::Spare => pb::ClaimRole::Spare,
            ClaimRole::Refused => pb::ClaimRole::Refused,
        };
        Ok(Response::new(pb::ClaimOriginResponse {
            header: Some(response::header(header)),
            role: role.into(),
            served: value.is_served,
            spare_waits: value.has_spare,
        }))
    }

    async fn await_copies(
        &self,
        request: Request<pb::AwaitCopiesRequest>,
    ) -> Result<Response<pb::AwaitCopiesResponse>, Status> {
        let (call, message) = accept_call(request);
        let copies = AwaitCopies::try_from(message)?;
        let time_left = call.time_left();
        let wait = PropagationWait::new(&call, Some(copies.propagate));
        let scope = WrittenScope::Copies(copies.service.clone());
        let found =
            (call.registry())
                .mirrors()
                .find_written_copies(copies.origin, copies.service, copies.written, time_left);
        let header = found.await.map_err(status)?;
        Ok(Response::new(pb::AwaitCopiesResponse {
            propagation: wait.finish(scope, &header).await,
            header: Some(response::header(header)),
        }))
    }

    async fn list_origins(
        &self,
        request: Request<pb::ListOriginsRequest>,
    ) -> Result<Response<pb::ListOriginsResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.mirrors().list_origins(time_left).await.map_err(status)?;
        Ok(Response::new(pb::ListOriginsResponse {
            header: Some(response::header(header)),
            origins: value.into_iter().map(origin).collect(),
        }))
    }
}

fn origin(status: OriginStatus) -> pb::OriginStatus {
    pb::OriginStatus {
        name: status.name.to_string(),
        namespace: status.namespace.into(),
        copies: response::count(status.copies),
        standby: response::count(status.standby),
        suspect: response::count(status.suspect),
        renewed_ago_ms: status.renewed_ago.map(response::ms),
    }
}
