//! Reads. Handlers translate the state; this file has their common steps, blocking and the cache of responses.

pub(crate) mod agent;
pub(crate) mod catalog;
pub(crate) mod health;
pub(crate) mod status;

use std::{sync::Arc, time::Duration};

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use http::StatusCode;
use quorate_model::{ReadableServices, Revision};
use quorate_registry::CallerKey;
use serde_json::Value as Json;
use tokio::time::{sleep, timeout};

use crate::{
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

/// The size of the cache. Its content counts towards the limit of unread responses, of which this is a quarter.
pub(crate) const CACHE_LEN_MAX: usize = 32 << 20;

/// How long a read that also works without a quorum waits for one, and the pause between two attempts to reach one.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// Encoded responses, so that the queries that a change wakes share one. The key is the request with the permissions,
/// and the version the last change of its topic with the state of the members.
pub(crate) type ResponseCache =
    quorate_gateway::ResponseCache<(String, ReadableServices, Option<CallerKey>), String, Bytes>;

/// Responds with the JSON from `render`. If the client sends an index, first waits until the topic has changed since.
///
/// `render` receives the filter of the request, for objects like `shape`. Its result may depend only on the request, the
/// topic and the members.
async fn query(
    call: &Arc<Call>,
    topic: Topic,
    shape: &'static Json,
    render: impl FnOnce(&Call, &View, &Filter) -> Result<Vec<u8>, Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    let options = call.parameters.read_options()?;
    let responded = async {
        let Read { view, header } = wait(call, &topic, shape, options).await?;
        let (revision, topic) = (view.0.revision(), visible_topic(call, &view, &topic));
        let changed = call.shared.index.entries().topics.last_change(&topic);
        // The index may contain a change that the view lacks.
        let version = (changed <= revision).then(|| version(call, &topic, changed));
        let body = cached(call, view, version, move |call, view| {
            let json = with_filter(call, shape, |filter| render(call, view, filter))?;
            Ok(call
                .admitted
                .unread_responses()
                .share(call.admitted.caller(), reply::compress(call, json))?)
        });
        let body = Box::pin(body).await?;
        // Another member may have returned a later index for the same content.
        let known = Some(options.after)
            .filter(|after| *after <= revision)
            .unwrap_or_default();
        let headers = reply::query_headers(changed.clamp(known, revision), &header, options);
        let len = body.len();
        Ok((
            headers,
            reply::json_response(call, len, call.admitted.respond_shared(body)?),
        )
            .into_response())
    };
    responded.await.map_err(|refusal: Refusal| match refusal.code() {
        StatusCode::INTERNAL_SERVER_ERROR => refusal.of_query(),
        _ => refusal,
    })
}

/// A query for objects that Quorate does not have.
async fn query_nothing(call: &Arc<Call>, shape: &'static Json) -> Result<Response, Refusal> {
    let render = |call: &Call, _: &View, _: &Filter| call.encode(&Json::Array(Vec::new()));
    query(call, Topic::Constant, shape, render).await
}

/// Begins the read of a query, after a change of the topic or at the end of its time.
async fn wait(call: &Arc<Call>, topic: &Topic, shape: &'static Json, options: ReadOptions) -> Result<Read, Refusal> {
    call.check_scope()?;
    let read = call.read(options.mode).await?;
    let (index, topic) = (&call.shared.index, visible_topic(call, &read.view, topic));
    if options.after == Revision::ZERO || index.entries().topics.last_change(&topic) > options.after {
        return Ok(read);
    }
    // A waiting query retains neither the old state nor the compiled filter.
    drop(read);
    if call.parameters.has("filter") {
        // An invalid filter fails at once.
        let (worker, call) = (call.admitted.worker().await?, Arc::clone(call));
        worker.run(move || call.parameters.filter(shape).map(drop)).await??;
    }
    let changed = async {
        tokio::select! {
            () = index.wait_for_change(&topic, options.after) => Ok(()),
            () = sleep(options.wait) => Ok(()),
            () = call.shared.stopping.cancelled() => Ok(()),
            refusal = wait_for_isolation(call, options.mode), if options.mode != ReadMode::Stale => Err(refusal),
        }
    };
    call.admitted.block(options.wait, changed).await??;
    // The first read has passed the barrier, and this state is newer.
    call.read(ReadMode::Stale).await
}

/// The topic whose index the client may see. The index of a service or a node would reveal that it exists, so a client
/// that may not read it follows a topic of the whole catalog.
fn visible_topic(call: &Call, view: &View, topic: &Topic) -> Topic {
    if *view.0.readable() == ReadableServices::All {
        return topic.clone();
    }
    match topic {
        Topic::Service(_) | Topic::Health(_) if !view.may_read_service(&call.argument) => Topic::Registrations,
        Topic::Node(name) if !catalog::may_read_node(call, view, name) => Topic::Registrations,
        // A node appears with the first service on it that the client may read.
        Topic::Nodes => Topic::Registrations,
        Topic::Service(_) | Topic::Health(_) | Topic::Node(_) | Topic::Registrations | Topic::All | Topic::Constant => {
            topic.clone()
        }
    }
}

/// Waits until this member can no longer serve reads of this mode, so that the client can change to another member.
async fn wait_for_isolation(call: &Call, mode: ReadMode) -> Refusal {
    let mut readiness = call.shared.readiness.clone();
    loop {
        drop(readiness.wait_for(|is_ready| !is_ready).await);
        if let Err(refusal) = call.read(mode).await {
            return refusal;
        }
        sleep(QUORUM_TIMEOUT).await;
    }
}

/// The version of a response whose topic has last changed at `changed`.
fn version(call: &Call, topic: &Topic, changed: Revision) -> String {
    let is_one_service = matches!(topic, Topic::Service(name) | Topic::Health(name) if name != members::SERVICE);
    // Members fail and recover without a change of the catalog.
    let members = (!is_one_service).then(|| call.members());
    format!("{changed} {members:?}")
}

/// The body of the response, from the cache if that contains this version. Otherwise, a worker encodes it.
async fn cached(
    call: &Arc<Call>,
    view: View,
    version: Option<String>,
    encode: impl FnOnce(&Call, &View) -> Result<Bytes, Refusal> + Send + 'static,
) -> Result<Bytes, Refusal> {
    // What a client sees of nodes also depends on the services that it may register.
    let is_restricted = *view.0.readable() != ReadableServices::All && view.0.may_register_any();
    let caller = is_restricted.then(|| call.admitted.registry().caller_key());
    let key = (call.cache_key(), view.0.readable().clone(), caller);
    let find = || call.shared.responses.get(&key, |known| Some(known) == version.as_ref());
    if let Some(body) = find() {
        return Ok(body);
    }
    let worker = call.admitted.worker().await?;
    // A query that the same change has woken may have encoded it meanwhile.
    if let Some(body) = find() {
        return Ok(body);
    }
    let call = Arc::clone(call);
    let encoding = worker.run(move || {
        let body = encode(&call, &view)?;
        if let Some(version) = version {
            // The cache contains the key twice.
            let len = body.len() + 2 * key.0.len() + version.len();
            call.shared.responses.insert(key, version, body.clone(), len);
        }
        Ok(body)
    });
    encoding.await?
}

/// Renders a response with the filter of the request. Fails if the filter has used up its time meanwhile.
fn with_filter<T>(call: &Call, shape: &Json, render: impl FnOnce(&Filter) -> Result<T, Refusal>) -> Result<T, Refusal> {
    let filter = call.parameters.filter(shape)?;
    let rendered = render(&filter)?;
    filter.finish()?;
    Ok(rendered)
}

/// Responds to a read without an index, whose response is short.
async fn respond(call: &Call, render: impl FnOnce(&View) -> Result<Reply, Refusal>) -> Result<Response, Refusal> {
    call.check_scope()?;
    render(&read_newest(call).await?.view)?.send(call)
}

/// The same for a list, which a worker encodes.
async fn respond_with_list(
    call: Arc<Call>,
    render: impl FnOnce(&Call, &View) -> Result<Reply, Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    call.check_scope()?;
    let Read { view, .. } = read_newest(&call).await?;
    let worker = call.admitted.worker().await?;
    worker.run(move || render(&call, &view)?.send(&call)).await?
}

/// Begins a read that includes the client's writes through other members. Without a quorum it uses the state of this
/// member, because an agent of Consul responds then as well.
async fn read_newest(call: &Call) -> Result<Read, Refusal> {
    let is_ready = *call.shared.readiness.borrow();
    if is_ready
        && let Ok(read) = timeout(QUORUM_TIMEOUT, call.read(ReadMode::Default)).await
        && !read.as_ref().is_err_and(|refusal| refusal.code().is_server_error())
    {
        return read;
    }
    call.read(ReadMode::Stale).await
}
