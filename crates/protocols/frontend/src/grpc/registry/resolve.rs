//! `Registry.Resolve`, the most frequent call.
//!
//! Responses without a filter are the same for all clients of a service. They are encoded once, and cached until the
//! service changes: encoding takes most of the time of a resolve.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use futures::future::BoxFuture;
use http::{Request, Response};
use prost::Message as _;
use quorate_gateway::{Call, ResponseCache};
use quorate_model::{Filter, ServiceKey};
use quorate_proto::{
    codec::{self, MessageDecoder},
    registry as pb,
    request::{Resolve, ResolvePage},
};
use quorate_registry::{AvailableInstances, ServiceState, ServiceVersion, WithHeader};
use tonic::{
    Status,
    body::Body,
    codec::{BufferSettings, Codec, EncodeBuf, Encoder},
    server::{Grpc, UnaryService},
};

use super::{RegistryService, response, status};
use crate::grpc::admission::{SharedFields, len_max};

/// The path of the method.
pub(in crate::grpc) const RESOLVE_PATH: &str = "/quorate.registry.v1.Registry/Resolve";

/// Shared bytes up to this length are copied into the response, because separate frames would cost more.
const COPIED_LEN_MAX: usize = 16 << 10;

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

/// One call.
struct ResolveCall {
    call: Call,
    resolver: Arc<Resolver>,
    /// The longest response that the client accepts, in bytes.
    len_max: usize,
}

/// A response in two parts: fields for one request, and fields that all responses for a service share.
#[derive(Debug, Default)]
struct SplitResponse {
    own: pb::ResolveResponse,
    /// More fields of the same message, encoded.
    shared: Bytes,
}

/// Encodes split responses and decodes requests.
#[derive(Debug, Clone, Copy, Default)]
struct ResolveCodec;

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

    pub(in crate::grpc) fn respond(
        self,
        call: Call,
        request: Request<axum::body::Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        let resolver = self.resolver;
        Box::pin(async move {
            let request_len_max = resolver.service.limits.request_len_max;
            let mut grpc = Grpc::new(ResolveCodec).apply_max_message_size_config(Some(request_len_max), None);
            let len_max = len_max(request.headers());
            grpc.unary(
                ResolveCall {
                    call,
                    resolver,
                    len_max,
                },
                request,
            )
            .await
        })
    }
}

// === impl ResolveCall ===

impl UnaryService<pb::ResolveRequest> for ResolveCall {
    type Response = SplitResponse;
    type Future = BoxFuture<'static, Result<tonic::Response<SplitResponse>, Status>>;

    fn call(&mut self, request: tonic::Request<pb::ResolveRequest>) -> Self::Future {
        let (resolver, len_max) = (Arc::clone(&self.resolver), self.len_max);
        let (call, message) = (self.call.clone(), request.into_inner());
        Box::pin(async move {
            let resolving = resolver.resolve(&call, message.try_into()?, len_max);
            let SplitResponse { own, shared } = resolving.await?;
            if shared.len() <= COPIED_LEN_MAX {
                return Ok(tonic::Response::new(SplitResponse { own, shared }));
            }
            let mut response = tonic::Response::new(own.into());
            response.extensions_mut().insert(SharedFields(shared));
            Ok(response)
        })
    }
}

// === impl Resolver ===

impl Resolver {
    async fn resolve(&self, call: &Call, request: Resolve, len_max: usize) -> Result<SplitResponse, Status> {
        let (registry, time_left) = (call.registry(), call.time_left());
        if request.filter != Filter::default() || request.page != ResolvePage::default() {
            let page = self.service.resolve_page(registry, request, len_max, time_left);
            return Ok(page.await?.into());
        }
        let (service, consistency) = (&request.service, request.consistency);
        let available = registry.find_available(service, consistency, time_left).await;
        let WithHeader { header, value } = available.map_err(status)?;
        let state = match value {
            AvailableInstances::Uncacheable(page) => return Ok(self.service.page(header, page, None, len_max)?.into()),
            AvailableInstances::Cacheable(state) => state,
        };
        let shared = self.shared_fields(call, service, &state)?;
        if shared.len() + response::HEADROOM_LEN > len_max {
            let page = self.service.resolve_page(registry, request, len_max, time_left);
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
        let instances = call.registry().available_instances(state);
        let message = pb::ResolveResponse {
            service_known: true,
            instances: response::all_instances(&instances, self.service.limits.resolve_len_max)?,
            ..pb::ResolveResponse::default()
        };
        let shared = call.unread_responses().share(call.caller(), message.encode_to_vec())?;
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

// === impl ResolveCodec ===

impl Codec for ResolveCodec {
    type Encode = SplitResponse;
    type Decode = pb::ResolveRequest;
    type Encoder = Self;
    type Decoder = MessageDecoder<pb::ResolveRequest>;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self::Decoder {
        MessageDecoder::default()
    }
}

impl Encoder for ResolveCodec {
    type Item = SplitResponse;
    type Error = Status;

    fn encode(&mut self, SplitResponse { own, shared }: SplitResponse, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.reserve(own.encoded_len() + shared.len());
        own.encode_raw(into);
        // The fields of one message may be encoded in several parts, which protobuf merges.
        into.put(shared);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::buffer_settings()
    }
}
