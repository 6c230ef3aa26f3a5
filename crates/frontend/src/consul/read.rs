//! Reads. Handlers translate the state; this file has their common steps, blocking and the cache of responses.

pub(super) mod agent;
pub(super) mod catalog;
pub(super) mod health;
pub(super) mod status;

use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::StatusCode;
use quorate_model::{ReadableServices, Revision};
use serde_json::Value as Json;
use tokio::time::{sleep, timeout};

use super::{
    call::{Call, Read},
    index::Topic,
    mapping::{members, view::View},
    refusal::Refusal,
    reply::{self, Reply},
    request::{
        filter::Filter,
        parameters::{ReadMode, ReadOptions},
    },
};
use crate::recent::Recent;

/// The size of the cache. Its content counts towards the limit of unread responses, of which this is a quarter.
pub(super) const CACHE_LEN_MAX: usize = 32 << 20;

/// How long a read that also works without a quorum waits for one, and the pause between two attempts to reach one.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// Encoded responses, so that the queries that a change wakes share one. The key is the request with the permissions.
pub(super) type ResponseCache = Recent<(String, ReadableServices), Bytes>;

/// Responds with the JSON from `render`. If the client sends an index, first waits until the topic has changed since.
///
/// `render` receives the filter of the request, for objects like `shape`. Its result may depend only on the request, the
/// topic and the members.
async fn query(
    call: &Call,
    topic: Topic,
    shape: &Json,
    render: impl FnOnce(&View, &Filter) -> Result<Vec<u8>, Refusal>,
) -> Result<Response, Refusal> {
    let options = call.parameters.read_options()?;
    let responded = async {
        let (read, topic) = wait(call, topic, shape, options).await?;
        let (revision, changed) = (
            read.view.0.revision(),
            call.shared.index.entries().topics.last_change(&topic),
        );
        let encode = || {
            let json = render(&read.view, &call.parameters.filter(shape)?)?;
            Ok(read.limits.share(reply::compress(call, json))?)
        };
        // The index may contain a change that the view lacks.
        let body = read.limits.run(|| {
            if changed <= revision {
                cached(call, &read.view, &topic, changed, encode)
            } else {
                encode()
            }
        })?;
        // Another member may have returned a later index for the same content.
        let known = Some(options.after)
            .filter(|after| *after <= revision)
            .unwrap_or_default();
        let headers = reply::query_headers(changed.clamp(known, revision), &read.header, options);
        let len = body.len();
        Ok((headers, reply::json_response(call, len, read.limits.shared_body(body)?)).into_response())
    };
    responded.await.or_else(|refusal: Refusal| match refusal.code() {
        StatusCode::INTERNAL_SERVER_ERROR => Ok((reply::FAILED_QUERY_HEADERS, refusal).into_response()),
        _ => Err(refusal),
    })
}

/// A query for objects that Quorate does not have.
async fn query_nothing(call: &Call, shape: &Json) -> Result<Response, Refusal> {
    query(call, Topic::Constant, shape, |_, _| {
        call.encode(&Json::Array(Vec::new()))
    })
    .await
}

/// Begins the read of a query, after a change of the topic or at the end of its time.
async fn wait(call: &Call, topic: Topic, shape: &Json, options: ReadOptions) -> Result<(Read, Topic), Refusal> {
    call.parameters.check_scope()?;
    let read = call.read(options.mode).await?;
    // A node appears with the first service on it that the client may read.
    let is_restricted = *read.view.0.readable() != ReadableServices::All;
    let topic = if topic == Topic::Nodes && is_restricted {
        Topic::Registrations
    } else {
        topic
    };
    let index = &call.shared.index;
    if options.after == Revision::ZERO || index.entries().topics.last_change(&topic) > options.after {
        return Ok((read, topic));
    }
    // An invalid filter fails at once. A waiting query retains neither the compiled filter nor the old state.
    read.limits.run(|| call.parameters.filter(shape))?;
    drop(read);
    tokio::select! {
        () = index.wait_for_change(&topic, options.after) => {}
        () = sleep(options.wait) => {}
        () = call.shared.stopping.cancelled() => {}
        refusal = wait_for_isolation(call, options.mode), if options.mode != ReadMode::Stale => return Err(refusal),
    }
    // The first read has passed the barrier, and this state is newer.
    Ok((call.read(ReadMode::Stale).await?, topic))
}

/// Waits until this member can no longer serve reads of this mode, so that the client can change to another member.
async fn wait_for_isolation(call: &Call, mode: ReadMode) -> Refusal {
    let mut readiness = call.shared.registry.readiness();
    loop {
        drop(readiness.wait_for(|is_ready| !is_ready).await);
        if let Err(refusal) = call.read(mode).await {
            return refusal;
        }
        sleep(QUORUM_TIMEOUT).await;
    }
}

/// The body of the response, from the cache if that contains the topic's last change.
fn cached(
    call: &Call,
    view: &View,
    topic: &Topic,
    changed: Revision,
    encode: impl FnOnce() -> Result<Bytes, Refusal>,
) -> Result<Bytes, Refusal> {
    let is_one_service = matches!(topic, Topic::Service(name) | Topic::Health(name) if name != members::SERVICE);
    // Members fail and recover without a change of the catalog.
    let members = (!is_one_service).then(|| call.members());
    let version = Bytes::from(format!("{changed} {members:?}"));
    let request = call.cache_key();
    // The cache contains the key twice.
    let key_len = 2 * request.len();
    call.shared
        .responses
        .get_or_translate((request, view.0.readable().clone()), &version, || {
            let body = encode()?;
            let len = body.len() + key_len;
            Ok((body, len))
        })
}

/// Responds to a read without an index.
async fn respond(call: &Call, render: impl FnOnce(&View) -> Result<Reply, Refusal>) -> Result<Response, Refusal> {
    call.parameters.check_scope()?;
    let Read { view, limits, .. } = read_newest(call).await?;
    limits.run(|| render(&view)?.send(call, &limits))
}

/// Begins a read that includes the client's writes through other members. Without a quorum it uses the state of this
/// member, because an agent of Consul responds then as well.
async fn read_newest(call: &Call) -> Result<Read, Refusal> {
    let is_ready = *call.shared.registry.readiness().borrow();
    if is_ready
        && let Ok(read) = timeout(QUORUM_TIMEOUT, call.read(ReadMode::Default)).await
        && !read.as_ref().is_err_and(|refusal| refusal.code().is_server_error())
    {
        return read;
    }
    call.read(ReadMode::Stale).await
}
