//! gRPC reflection: describes the services of a member to tools such as grpcurl.

use std::sync::{Arc, LazyLock};

use axum::{Router, body::Body, extract::Request};
use futures::StreamExt as _;
use http_body_util::{BodyStream, StreamBody};
use quorate_proto::DESCRIPTORS;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic_health::pb::health_server;
use tonic_reflection::{
    pb::{v1, v1alpha},
    server::Builder,
};
use tower::{ServiceExt as _, service_fn};

use super::health;

/// Adds both versions of the reflection service. Their streams end when `stopping` is cancelled.
pub(super) fn add(router: Router, request_len_max: usize, stopping: &CancellationToken) -> Router {
    // Few members ever get a request, and the services need 1 MiB.
    let services = Arc::new(LazyLock::new(move || routes(request_len_max)));
    let stopping = stopping.clone();
    let service = service_fn(move |request: Request| {
        // The service ends a response stream only with its request stream, which a client may keep open for ever.
        let stopped = stopping.clone().cancelled_owned();
        let request = request.map(|body| Body::new(StreamBody::new(BodyStream::new(body).take_until(stopped))));
        Routes::clone(&services).oneshot(request)
    });
    let path = |name| format!("/{name}/{{*method}}");
    router
        .route_service(&path(v1::server_reflection_server::SERVICE_NAME), service.clone())
        .route_service(&path(v1alpha::server_reflection_server::SERVICE_NAME), service)
}

fn routes(request_len_max: usize) -> Routes {
    let described = "the descriptors are generated, and checked by a test";
    let v1 = builder(v1::server_reflection_server::SERVICE_NAME)
        .build_v1()
        .expect(described);
    let v1alpha = builder(v1alpha::server_reflection_server::SERVICE_NAME)
        .build_v1alpha()
        .expect(described);
    Routes::new(v1.max_decoding_message_size(request_len_max))
        .add_service(v1alpha.max_decoding_message_size(request_len_max))
}

/// A reflection service with the name `own`. The descriptors include the services of the peer listener; only those that
/// clients can call are listed.
fn builder(own: &'static str) -> Builder<'static> {
    let served = health::SERVICES.iter().filter(|name| !name.is_empty());
    let served = served.copied().chain([health_server::SERVICE_NAME, own]);
    let described = Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
    served.fold(described, Builder::with_service_name)
}
