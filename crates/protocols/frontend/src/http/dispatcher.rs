//! Passes Quorate's gRPC calls directly to their services. A router would box and copy each one several times.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{Router, extract::Request, response::Response};
use futures::future::BoxFuture;
use http::Method;
use quorate_gateway::Gateway;
use tower::ServiceExt as _;

use crate::grpc::{Services, is_grpc};

/// The routes of a port. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Dispatcher {
    router: Router,
    grpc: Option<Arc<(Gateway, Services)>>,
}

/// The future of a response. Boxed, because hyper moves it several times.
pub struct ResponseFuture(BoxFuture<'static, Result<Response, Infallible>>);

// === impl Dispatcher ===

impl Dispatcher {
    /// Passes all requests to `router`.
    pub fn new(router: Router) -> Self {
        Self {
            // Prepares the routes once, instead of for each request.
            router: router.with_state(()),
            grpc: None,
        }
    }

    /// Passes Quorate's gRPC calls to `services` instead.
    #[must_use]
    pub fn with_grpc(mut self, gateway: Gateway, services: Services) -> Self {
        self.grpc = Some(Arc::new((gateway, services)));
        self
    }

    /// Responds to a request. Nothing happens before the first poll.
    pub fn respond(&self, request: Request) -> ResponseFuture {
        if let Some(grpc) = &self.grpc
            && request.method() == Method::POST
            && request.uri().path().starts_with("/quorate.")
            && is_grpc(&request)
        {
            let grpc = Arc::clone(grpc);
            return ResponseFuture(Box::pin(async move {
                let (gateway, services) = &*grpc;
                Ok(services.respond(gateway, request).await)
            }));
        }
        ResponseFuture(Box::pin(self.router.clone().oneshot(request)))
    }
}

// === impl ResponseFuture ===

impl Future for ResponseFuture {
    type Output = Result<Response, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}
