//! `Registry.Resolve`, the most frequent call.
//!
//! Responses without a filter are the same for all clients of a service. They are encoded once, and cached until the
//! service changes: encoding takes most of the time of a resolve.

use std::sync::Arc;

use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message as _;
use quorate_gateway::{Call, ResponseCache};
use quorate_model::{Filter, ServiceKey};
use quorate_proto::{
    registry as pb,
    request::{Resolve, ResolvePage},
};
use quorate_registry::{AvailableInstances, ServiceState, ServiceVersion, WithHeader};
use tonic::Status;

use super::{RegistryService, response, status};
use crate::grpc::admission::unary_response;

/// Bytes of cached responses: about ten thousand services with ten instances each, or two of the longest.
const CACHE_LEN_MAX: usize = 33 << 20;

/// Handles `Registry.Resolve`.
#[derive(Debug, Clone)]
pub(in crate::grpc) struct ResolveService {
    resolver: Arc<Resolver>,
}

#[derive(Debug)]
struct Resolver {
    service: RegistryService,
    cache: ResponseCache<ServiceKey, ServiceVersion, Bytes>,
}

/// A response in two parts: fields for one request, and fields that all responses for a service share.
#[derive(Debug, Default)]
struct SplitResponse {
    own: pb::ResolveResponse,
    /// More fields of the same message, encoded.
    shared: Bytes,
}

// === impl ResolveService ===

impl ResolveService {
    pub(in crate::grpc) fn new(service: RegistryService) -> Self {
        let resolver = Resolver {
            service,
            cache: ResponseCache::new(CACHE_LEN_MAX),
        };
        Self {
            resolver: Arc::new(resolver),
        }
    }

    /// `len_max` is the longest response that the client accepts, in bytes.
    pub(in crate::grpc) fn respond<'a>(
        &'a self,
        call: &'a Call,
        message: pb::ResolveRequest,
        len_max: usize,
    ) -> BoxFuture<'a, Result<Response, Status>> {
        Box::pin(async move {
            let request = Resolve::try_from(message)?;
            let SplitResponse { own, shared } = self.resolver.resolve(call, request, len_max).await?;
            Ok(unary_response(call, &own, shared, len_max))
        })
    }
}

// === impl Resolver ===

impl Resolver {
    async fn resolve(&self, call: &Call, request: Resolve, len_max: usize) -> Result<SplitResponse, Status> {
        let registry = call.registry();
        let time_left = call.time_left();
        if request.filter != Filter::default() || request.page != ResolvePage::default() {
            let page = Box::pin(self.service.resolve_page(registry, request, len_max, time_left));
            return Ok(page.await?.into());
        }
        let service = &request.service;
        let consistency = request.consistency;
        let available = registry.reads().find_available(service, consistency, time_left).await;
        let WithHeader { header, value } = available.map_err(status)?;
        let state = match value {
            AvailableInstances::Uncacheable(page) => return Ok(self.service.page(header, page, None, len_max)?.into()),
            AvailableInstances::Cacheable(state) => state,
        };
        let shared = self.shared_fields(call, service, &state)?;
        if shared.len() + response::HEADROOM_LEN > len_max {
            let page = Box::pin(self.service.resolve_page(registry, request, len_max, time_left));
            return Ok(page.await?.into());
        }
        let own = pb::ResolveResponse {
            header: Some(response::header(header)),
            ..pb::ResolveResponse::default()
        };
        Ok(SplitResponse { own, shared })
    }

    /// The fields that all responses for this state of a service share.
    fn shared_fields(&self, call: &Call, service: &ServiceKey, state: &ServiceState) -> Result<Bytes, Status> {
        if let Some(cached) = self.cache.get(service, |version| state.has_version(version)) {
            return Ok(cached);
        }
        let instances = call.registry().reads().available_instances(state);
        let message = pb::ResolveResponse {
            service_known: true,
            instances: response::all_instances(&instances, self.service.limits.resolve_len_max)?,
            ..pb::ResolveResponse::default()
        };
        let shared = Bytes::from(message.encode_to_vec());
        self.cache
            .insert(service.clone(), state.version(), shared.clone(), shared.len());
        Ok(shared)
    }
}

// === impl SplitResponse ===

impl From<pb::ResolveResponse> for SplitResponse {
    fn from(own: pb::ResolveResponse) -> Self {
        let shared = Bytes::new();
        Self { own, shared }
    }
}
