//! Lets a client end its watch in order. A closed connection does not tell whether the client still uses its last state.

use std::{collections::HashMap, sync::Arc};

use axum::response::Response;
use http::Method;
use parking_lot::{Mutex, MutexGuard};
use quorate_gateway::{Class, Effect, Operation, Protocol, Requirement};
use quorate_proto::status::Reason;
use quorate_registry::CallerKey;
use serde_json::{Map, Value as Json};
use tokio::sync::mpsc;

use crate::http::{Endpoint, HttpRequest, api::json_response, error::Failure};

pub(in crate::http) const PATH: &str = "/v1/watch/sessions/{sessionId}";

/// The requests of a watch. `None` is their end.
pub(super) type Requests = mpsc::Sender<Option<Vec<u8>>>;

type Key = (CallerKey, u64);

/// The open watches that have a session id. The limit of watch streams bounds their number.
#[derive(Debug, Clone, Default)]
pub(in crate::http) struct Sessions(Arc<Mutex<HashMap<Key, Requests>>>);

/// Keeps a watch among the [`Sessions`].
pub(super) struct OpenSession {
    sessions: Sessions,
    key: Key,
    requests: Requests,
}

pub(in crate::http) fn endpoint() -> Endpoint {
    let operation = Operation {
        protocol: Protocol::Http,
        name: "Watches.EndSession",
        class: Class::Unary,
        requirement: Requirement::Token,
        effect: Effect::Reads,
        is_for_operators: false,
    };
    Endpoint::new(&[Method::DELETE], PATH, operation, end)
}

/// Responds when the watch has ended, so that the client can close its connection.
async fn end(mut request: HttpRequest) -> Result<Response, Failure> {
    let fields = request.take_fields().await?;
    let requests = key(&request, &fields).and_then(|key| request.shared.watch_sessions.lock().get(&key).cloned());
    let Some(requests) = requests else {
        let message = "this member has no open watch of this caller with this session id";
        return Err(Failure::new(Reason::NotFound, message));
    };
    if requests.send(None).await.is_ok() {
        requests.closed().await;
    }
    json_response(request.call(), b"{}".to_vec())
}

fn key(request: &HttpRequest, fields: &Map<String, Json>) -> Option<Key> {
    let id = fields.get("sessionId").or_else(|| fields.get("session_id"))?;
    let id = id.as_u64().or_else(|| id.as_str()?.parse().ok())?;
    Some((request.call().registry().caller_key(), id))
}

// === impl Sessions ===

impl Sessions {
    /// Adds a watch, if the fields of its request have a session id.
    pub(super) fn open(
        &self,
        http: &HttpRequest,
        fields: &Map<String, Json>,
        requests: &Requests,
    ) -> Option<OpenSession> {
        let key = key(http, fields)?;
        self.lock().insert(key, requests.clone());
        Some(OpenSession {
            sessions: self.clone(),
            key,
            requests: requests.clone(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Requests>> {
        self.0.lock()
    }
}

// === impl OpenSession ===

impl Drop for OpenSession {
    fn drop(&mut self) {
        let mut sessions = self.sessions.lock();
        // The client may have connected again.
        if sessions
            .get(&self.key)
            .is_some_and(|it| it.same_channel(&self.requests))
        {
            sessions.remove(&self.key);
        }
    }
}
