//! Watches as server-sent events.
//!
//! Each message of the watch is an event with the name of its kind. The last part of a revision or of a state snapshot
//! has an id, from which the client resumes on any member: it sends the last one as `Last-Event-ID`.

mod recent;
pub(super) mod sessions;

use std::time::Duration;

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{CACHE_CONTROL, CONTENT_TYPE},
};
use prost::Message as _;
use quorate_gateway::{Call, OWN_PAGE, WAITING_LEN_MIN};
use quorate_model::InvalidValue;
use quorate_proto::{
    convert::InvalidField,
    registry::{
        WatchKeysRequest, WatchRequest, watch_keys_request,
        watch_request::{Acknowledge, AskProgress, Request},
    },
    status::Reason,
};
use serde_json::{Map, Value as Json, json};
use tokio::{sync::mpsc, time::timeout};

use super::{
    HttpRequest,
    error::Failure,
    json::{self, WatchMessage},
    rpc::Messages,
};
use crate::grpc::Method;
use recent::Event;
use sessions::{OpenSession, Requests};

pub(super) use recent::RecentEvents;

/// A stream has one subscription.
const SUBSCRIPTION: u64 = 1;

/// How long the response waits for the first message, which may be an error. Without a quorum, there may be none for a
/// long time.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(1);

/// Acknowledgements that the watch has not received. It receives them before it sends the next message.
const ACKNOWLEDGEMENTS_MAX: usize = 4;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The first lines of a stream: clients reconnect after one second.
const PREAMBLE: &str = "retry: 1000\n\n";

/// The fields that identify the client.
pub(super) const OPEN_FIELDS: [&str; 3] = ["clientId", "sessionId", "progressIntervalMs"];

/// A watch that sends its messages as events.
struct EventStream {
    messages: Messages,
    requests: Requests,
    _session: Option<OpenSession>,
    is_of_keys: bool,
    /// The revision to acknowledge as soon as its event has been sent.
    sent: Option<u64>,
    /// A first message whose event must wait for memory, which the head of the response must not.
    deferred: Option<Bytes>,
    call: Call,
    recent: RecentEvents,
}

/// Starts a watch of services or of keys, and responds with its events.
pub(super) async fn events(
    http: &HttpRequest,
    (method, is_of_keys): (&'static Method, bool),
    mut fields: Map<String, Json>,
) -> Result<Response, Failure> {
    add_resume_point(&http.head.headers, &mut fields)?;
    let (sender, receiver) = mpsc::channel(ACKNOWLEDGEMENTS_MAX);
    let session = http.shared.watch_sessions.open(http, &fields, &sender);
    let requests = if is_of_keys {
        let start = json::typed("WatchKeysRequest.Start", fields)?;
        vec![key_request(watch_keys_request::Request::Start(start))]
    } else {
        service_requests(fields)?
    };
    let later = stream::unfold(receiver, |mut receiver| async move {
        Some((receiver.recv().await??, receiver))
    });
    let requests = if !is_of_keys && http.head.headers.contains_key(OWN_PAGE) {
        // The web interface calls no instance. Without `Open` and acknowledgements, no write waits for it after its end.
        stream::iter(requests).skip(1).left_stream()
    } else {
        stream::iter(requests).chain(later).right_stream()
    };
    let mut events = EventStream {
        messages: http.rpc.open(method, requests).await?,
        requests: sender,
        _session: session,
        is_of_keys,
        sent: None,
        deferred: None,
        call: http.call().clone(),
        recent: http.shared.recent_events.clone(),
    };
    let first = events.first().await?;
    let call = events.call.clone();
    let events = stream::iter([Body::from(PREAMBLE)])
        .chain(stream::iter(first))
        .chain(events.rest().map(move |event| call.stream_message(event)));
    let pieces = events.flat_map(Body::into_data_stream);
    let mut response = Response::new(Body::from_stream(pieces));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // nginx would collect events before it passes them on.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

fn request(request: Request) -> Vec<u8> {
    WatchRequest { request: Some(request) }.encode_to_vec()
}

fn key_request(request: watch_keys_request::Request) -> Vec<u8> {
    WatchKeysRequest { request: Some(request) }.encode_to_vec()
}

/// The first requests of a watch of services. Without a service or a prefix, it contains the whole namespace.
fn service_requests(fields: Map<String, Json>) -> Result<Vec<Vec<u8>>, Failure> {
    // As in all requests, `client_id` is another spelling.
    let is_of_open = |name: &str| {
        let name = name.replace('_', "");
        OPEN_FIELDS.iter().any(|field| field.eq_ignore_ascii_case(&name))
    };
    let (open, mut fields): (Map<_, _>, Map<_, _>) = fields.into_iter().partition(|(name, _)| is_of_open(name));
    if fields.contains_key("mirror") {
        let problem = "a mirror acknowledges events itself, which needs a gRPC stream";
        return Err(InvalidField::new("mirror", InvalidValue::new("parameter", problem)).into());
    }
    if !fields.contains_key("service") && !fields.contains_key("prefix") {
        fields.insert("all".to_owned(), json!({}));
    }
    fields.insert("subscriptionId".to_owned(), SUBSCRIPTION.into());
    Ok(vec![
        json::watch_request("open", open)?.encode_to_vec(),
        json::watch_request("subscribe", fields)?.encode_to_vec(),
        // The first message arrives at once, even if nothing changes.
        request(Request::AskProgress(AskProgress {
            subscription_id: SUBSCRIPTION,
        })),
    ])
}

/// Replaces the id of an event, in the header or in the field `from`, with its epoch and revision.
fn add_resume_point(headers: &HeaderMap, fields: &mut Map<String, Json>) -> Result<(), Failure> {
    let resumed = headers
        .get(LAST_EVENT_ID)
        .map(|id| id.to_str().unwrap_or("invalid").to_owned());
    let from = match fields.remove("from") {
        Some(Json::String(id)) => Some(id),
        Some(other) => Some(other.to_string()),
        None => None,
    };
    if let Some(id) = resumed.or(from).filter(|id| !id.is_empty()) {
        fields.insert("from".to_owned(), resume_point(&id)?);
    }
    Ok(())
}

/// Parses the id of an event: epoch and revision.
fn resume_point(id: &str) -> Result<Json, Failure> {
    let parsed = id.split_once('-').and_then(|(epoch, revision)| {
        let (epoch, revision): (u64, u64) = (epoch.parse().ok()?, revision.parse().ok()?);
        Some(json!({ "epoch": epoch, "revision": revision }))
    });
    parsed.ok_or_else(|| {
        let problem = format!("{id:?} is not the id of an event, such as 7-42");
        InvalidField::new("Last-Event-ID", InvalidValue::new("event id", problem)).into()
    })
}

// === impl EventStream ===

impl EventStream {
    /// The events up to the first message of the subscription. Fails if the subscription is refused.
    async fn first(&mut self) -> Result<Vec<Body>, Failure> {
        let mut events = Vec::new();
        while let Ok(message) = timeout(FIRST_WAIT_MAX, self.messages.message()).await {
            let Some(message) = message? else {
                break;
            };
            let parsed = parse(&message, self.is_of_keys)?;
            if let Some(failure) = parsed.refusal() {
                return Err(failure);
            }
            let is_first = parsed.kind() != "opened";
            let event = self.translate(&message)?;
            if self.must_wait(&message, &event) {
                self.deferred = Some(message);
                self.sent = None;
                break;
            }
            // The event counts as unread from now on, also if the connection never polls the body.
            events.push(self.call.stream_message(event.text));
            if is_first {
                break;
            }
        }
        Ok(events)
    }

    /// All later events. An error is the last one.
    fn rest(self) -> impl Stream<Item = Bytes> {
        stream::unfold(Some(self), |events| async move {
            let mut events = events?;
            // The connection has taken the last event.
            if let Some(revision) = events.sent.take() {
                let acknowledge = if events.is_of_keys {
                    key_request(watch_keys_request::Request::Acknowledge(revision))
                } else {
                    request(Request::Acknowledge(Acknowledge {
                        subscription_id: SUBSCRIPTION,
                        revision,
                    }))
                };
                // If the channel is full, a later one includes it.
                let _full = events.requests.try_send(Some(acknowledge));
            }
            let message = match events.deferred.take() {
                Some(message) => Ok(Some(message)),
                None => events.messages.message().await,
            };
            let event = match message {
                Ok(None) => return None,
                Ok(Some(message)) => events.translate_within_limit(&message).await,
                Err(status) => Err(status.into()),
            };
            Some(match event {
                Ok(event) => (event.text, (!event.is_last).then_some(events)),
                Err(failure) => (ended(&failure), None),
            })
        })
    }

    /// A long message has waited for memory already. A short message has not, and its JSON can be eight times as long.
    fn must_wait(&self, message: &Bytes, event: &Event) -> bool {
        message.len() < WAITING_LEN_MIN && !self.call.has_stream_memory(event.text.len())
    }

    async fn translate_within_limit(&mut self, message: &Bytes) -> Result<Event, Failure> {
        let event = self.translate(message)?;
        let len = event.text.len();
        if !self.must_wait(message, &event) {
            return Ok(event);
        }
        drop(event);
        Box::pin(self.call.wait_for_stream_memory(len)).await?;
        self.translate(message)
    }

    fn translate(&mut self, message: &Bytes) -> Result<Event, Failure> {
        let event = self.recent.get_or_translate(message, || {
            let clock = self.call.registry().clock();
            let started = clock.now();
            let event = parse(message, self.is_of_keys).map(|parsed| event(&parsed));
            self.call.charge(clock.now().saturating_sub(started));
            event
        })?;
        self.sent = event.acknowledged.or(self.sent);
        Ok(event)
    }
}

fn parse(message: &Bytes, is_of_keys: bool) -> Result<WatchMessage, Failure> {
    WatchMessage::parse(message, is_of_keys)
        .ok_or_else(|| Failure::new(Reason::Internal, "the watch has sent an invalid message"))
}

fn event(message: &WatchMessage) -> Event {
    let kind = message.kind();
    let position = message.position();
    let id = position.map(|(epoch, revision)| format!("id: {epoch}-{revision}\n"));
    let text = format!("event: {kind}\n{}data: {}\n\n", id.unwrap_or_default(), message.json());
    Event {
        text: text.into(),
        // Revisions are acknowledged by the progress that follows their changes.
        acknowledged: position.filter(|_| kind != "batch").map(|(_, revision)| revision),
        is_last: kind == "ended",
    }
}

fn ended(failure: &Failure) -> Bytes {
    format!("event: ended\ndata: {}\n\n", failure.value()).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn damaged_event_ids_do_not_panic() {
        let valid = any::<(u64, u64)>().prop_map(|(epoch, revision)| format!("{epoch}-{revision}").into_bytes());
        Fuzz::new("subscription", valid).decodes(|id| {
            let id = HeaderValue::from_bytes(id);
            id.is_ok_and(|id| {
                let headers = HeaderMap::from_iter([(LAST_EVENT_ID, id)]);
                add_resume_point(&headers, &mut Map::new()).is_ok()
            })
        });
    }
}
