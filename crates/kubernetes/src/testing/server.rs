//! An API server that sends prepared responses, and records the requests.

use std::{
    collections::VecDeque,
    convert::Infallible,
    future::pending,
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll},
};

use http::{Request, Response};
use hyper::body::{Body, Bytes, Frame};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::api::{Api, Collection, Kind};

/// A request without a prepared response hangs.
#[derive(Clone, Default)]
pub(crate) struct Server {
    responses: Arc<Mutex<VecDeque<Response<Lines>>>>,
    requests: Arc<Mutex<Vec<(String, Value)>>>,
}

/// A body with one JSON value on each line.
struct Lines(mpsc::UnboundedReceiver<Value>);

impl Server {
    /// A collection of the namespace `shop`.
    pub(crate) fn collection(&self, kind: Kind) -> Collection {
        self.api().collection(kind, "shop")
    }

    pub(crate) fn api(&self) -> Api {
        let server = self.clone();
        let service = tower::service_fn(move |request| server.clone().handle(request));
        Api::with_client(kube::Client::new(service, "default"), "test".to_owned())
    }

    pub(crate) fn respond(&self, body: Value) {
        self.stream(200).send(body).unwrap();
    }

    pub(crate) fn fail(&self, code: u16, message: &str) {
        self.stream(code).send(Self::status(code, message)).unwrap();
    }

    /// Prepares a response that ends when the sender is dropped.
    pub(crate) fn stream(&self, code: u16) -> mpsc::UnboundedSender<Value> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let response = Response::builder().status(code).body(Lines(receiver)).unwrap();
        self.responses.lock().unwrap().push_back(response);
        sender
    }

    pub(crate) fn status(code: u16, message: &str) -> Value {
        json!({ "kind": "Status", "status": "Failure", "code": code, "message": message })
    }

    /// The requests so far: the method with the URL, and the body.
    pub(crate) fn requests(&self) -> Vec<(String, Value)> {
        self.requests.lock().unwrap().clone()
    }

    async fn handle(self, request: Request<kube::client::Body>) -> Result<Response<Lines>, Infallible> {
        let line = format!("{} {}", request.method(), request.uri());
        let body = request.into_body().collect_bytes().await.unwrap();
        let body = serde_json::from_slice(&body).unwrap_or_default();
        self.requests.lock().unwrap().push((line, body));
        let response = self.responses.lock().unwrap().pop_front();
        match response {
            Some(response) => Ok(response),
            None => pending().await,
        }
    }
}

impl Body for Lines {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = |line| Ok(Frame::data(Bytes::from(format!("{line}\n"))));
        self.0.poll_recv(context).map(|line| line.map(frame))
    }
}
