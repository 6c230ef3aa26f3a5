//! Reads. Handlers translate the state; this file has their common steps and blocking.

pub(crate) mod agent;
mod cache;
pub(crate) mod catalog;
pub(crate) mod health;
mod list;
mod rows;
pub(crate) mod status;

use std::{sync::Arc, time::Duration};

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use quorate_consul_mapping::attributes::SERVICES;
use quorate_model::{ReadableServices, Revision, WatchScope};
use quorate_registry::{Cache, Watching};
use serde_json::Value as Json;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    call::{Call, Needs, Read},
    index::Topic,
    lookup,
    mapping::view::{View, service_key},
    refusal::Refusal,
    reply::{self, Reply},
    request::{
        filter::Filter,
        parameters::{ReadMode, ReadOptions},
    },
};
use cache::{Previous, Rendered};
use list::List;

pub(crate) use cache::{CACHE_LEN_MAX, ResponseCache};

/// How long a read that also works without a quorum waits for one, and the pause between two attempts to reach one.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a blocking query waits for its member to reach a leader again, as after a pause of its process. The holder of
/// a lock gives up at the first error.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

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
    let render = |call: &Call, view: &View, filter: &Filter, _: Previous<'_>| {
        Ok(Rendered::New(render(call, view, filter)?, None))
    };
    query_cached(call, topic, shape, render).await
}

/// The same for a list that is updated from its previous rows.
async fn query_list(call: &Arc<Call>, topic: Topic, list: List) -> Result<Response, Refusal> {
    let response = query_cached(call, topic, list.shape(), move |call, view, filter, previous| {
        list.render(call, view, filter, previous)
    });
    response.await
}

async fn query_cached(
    call: &Arc<Call>,
    topic: Topic,
    shape: &'static Json,
    render: impl FnOnce(&Call, &View, &Filter, Previous<'_>) -> Result<Rendered, Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    let options = call.parameters.read_options()?;
    let responded = async {
        let _watching = count_lookup(call, &topic);
        if options.after == Revision::ZERO {
            record_cached(call, &topic);
        }
        let Read { view, header } = wait(call, &topic, shape, options).await?;
        let filtered = reply::filtered_header(is_filtered(call, &view, &topic));
        let revision = view.0.revision();
        let topic = visible_topic(call, &view, &topic);
        let changed = call.shared.index.entries().topics.last_change(&topic);
        let body = cache::body(call, view, (&topic, changed), move |call, view, previous| {
            with_filter(call, shape, |filter| render(call, view, filter, previous))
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
            filtered,
            reply::json_response(call, len, call.admitted.respond_shared(body)?),
        )
            .into_response())
    };
    responded.await.map_err(|refusal: Refusal| match refusal.code() {
        StatusCode::INTERNAL_SERVER_ERROR => refusal.of_query(),
        _ => refusal,
    })
}

/// Whether rules may hide a part of the response. Whether they do would reveal that a service exists.
fn is_filtered(call: &Call, view: &View, topic: &Topic) -> bool {
    match topic.service_name() {
        Some(_) => !view.may_read_service(&call.argument),
        None => *topic != Topic::Constant && !view.0.readable().covers(&WatchScope::Namespace(SERVICES.clone())),
    }
}

/// Counts the client among the callers of a service, or among the readers of all checks.
fn count_lookup(call: &Call, topic: &Topic) -> Option<Vec<Watching>> {
    if *topic == Topic::All {
        call.registry().lookups().count_reader(&SERVICES);
    }
    let is_of_service = matches!(topic, Topic::Service(_) | Topic::Health(_));
    let service = is_of_service.then(|| service_key(&call.argument))??;
    Some(call.registry().lookups().count_in_any_case(&service, None))
}

/// Lets writes wait for the cache of a client that polls.
fn record_cached(call: &Call, topic: &Topic) {
    if *topic == Topic::All {
        call.registry()
            .propagation()
            .record_cached_namespace(&SERVICES, Cache::CONSUL);
    } else if let (Topic::Service(_) | Topic::Health(_), Some(service)) = (topic, service_key(&call.argument)) {
        call.registry()
            .propagation()
            .record_cached_in_any_case(&service, Cache::CONSUL);
    }
}

/// A query for objects that Quorate does not have.
async fn query_nothing(call: &Arc<Call>, shape: &'static Json) -> Result<Response, Refusal> {
    let render = |call: &Call, _: &View, _: &Filter| call.encode(&Json::Array(Vec::new()));
    query(call, Topic::Constant, shape, render).await
}

/// Begins the read of a query, after a change of the topic or at the end of its time.
async fn wait(call: &Arc<Call>, topic: &Topic, shape: &'static Json, options: ReadOptions) -> Result<Read, Refusal> {
    call.check_scope()?;
    let needs = if *topic == Topic::Constant {
        Needs::Nothing
    } else {
        Needs::Index
    };
    let read = call.read(options.mode, needs).await?;
    call.check_origin(&read.view)?;
    if is_ahead(options.after, &read) {
        // Such an index is from another cluster or from before a restore, unless this member lags.
        if matches!(options.mode, ReadMode::Default | ReadMode::Consistent) {
            return Ok(read);
        }
        if let Some(newest) = Box::pin(read_with_quorum(call)).await.transpose()?
            && is_ahead(options.after, &newest)
        {
            if needs == Needs::Index {
                call.wait_for_index(&newest.view).await;
            }
            return Ok(newest);
        }
    }
    let index = &call.shared.index;
    let topic = visible_topic(call, &read.view, topic);
    if options.after == Revision::ZERO || index.entries().topics.last_change(&topic) > options.after {
        return Ok(read);
    }
    // A waiting query retains neither the old state nor the compiled filter.
    drop(read);
    if call.parameters.has("filter") {
        // An invalid filter fails at once.
        let worker = call.admitted.worker().await?;
        let call = Arc::clone(call);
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
    call.read(ReadMode::Stale, needs).await
}

/// Whether the state has not reached an index. Responses have the index 1 even before the first change.
fn is_ahead(index: Revision, read: &Read) -> bool {
    index.get() > read.view.0.revision().get().max(1)
}

/// The topic whose index the client may see. The index of a service or a node would reveal that it exists, so a client
/// that may not read it follows a topic of the whole catalog.
fn visible_topic(call: &Call, view: &View, topic: &Topic) -> Topic {
    let visible = match topic {
        _ if *view.0.readable() == ReadableServices::All => topic.clone(),
        Topic::Service(_) | Topic::Health(_) if !view.may_read_service(&call.argument) => Topic::Registrations,
        Topic::Node(_)
            if catalog::listed_node(call, view, &lookup::listed_name(call, view, &call.argument)).is_none() =>
        {
            Topic::Registrations
        }
        // A node appears with the first service on it that the client may read.
        Topic::Nodes => Topic::Registrations,
        Topic::Service(_)
        | Topic::Health(_)
        | Topic::Node(_)
        | Topic::Registrations
        | Topic::All
        | Topic::Constant
        | Topic::OfOrigins(_) => topic.clone(),
    };
    match call.origin {
        Some(_) => Topic::OfOrigins(visible.into()),
        None => visible,
    }
}

/// Waits until this member can no longer serve reads of this mode, so that the client can change to another member.
pub(crate) async fn wait_for_isolation(call: &Call, mode: ReadMode) -> Refusal {
    let mut readiness = call.shared.readiness.clone();
    loop {
        drop(readiness.wait_for(|is_ready| !is_ready).await);
        let until = Instant::now() + RECONNECT_TIME;
        while let Err(refusal) = call.read(mode, Needs::Nothing).await {
            if Instant::now() >= until {
                return refusal;
            }
            sleep(QUORUM_TIMEOUT).await;
        }
        sleep(QUORUM_TIMEOUT).await;
    }
}

/// Renders a response with the filter of the request. Fails if the filter has used up its time meanwhile.
fn with_filter<T>(call: &Call, shape: &Json, render: impl FnOnce(&Filter) -> Result<T, Refusal>) -> Result<T, Refusal> {
    let filter = call.parameters.filter(shape)?;
    let rendered = render(&filter)?;
    filter.finish()?;
    Ok(rendered)
}

/// Responds to a read that needs no service, and whose response is short.
async fn respond(call: &Call, render: impl FnOnce(&View) -> Result<Reply, Refusal>) -> Result<Response, Refusal> {
    call.check_scope()?;
    render(&read_newest(call, Needs::Nothing).await?.view)?.send(call)
}

/// Responds to a read without an index with a list, which a worker encodes.
async fn respond_with_list(
    call: Arc<Call>,
    needs: Needs,
    render: impl FnOnce(&Call, &View) -> Result<Reply, Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    call.check_scope()?;
    let Read { view, .. } = read_newest(&call, needs).await?;
    let worker = call.admitted.worker().await?;
    worker.run(move || render(&call, &view)?.send(&call)).await?
}

/// Begins a read that includes the client's writes through other members. Without a quorum it uses the state of this
/// member, because an agent of Consul responds then as well.
async fn read_newest(call: &Call, needs: Needs) -> Result<Read, Refusal> {
    let read = match read_with_quorum(call).await {
        Some(read) => read?,
        None => call.read(ReadMode::Stale, Needs::Nothing).await?,
    };
    if needs == Needs::Index {
        call.wait_for_index(&read.view).await;
    }
    Ok(read)
}

/// Begins a linearizable read that needs no service. None if no quorum confirms it in time.
pub(crate) async fn read_with_quorum(call: &Call) -> Option<Result<Read, Refusal>> {
    let is_ready = *call.shared.readiness.borrow();
    if !is_ready {
        return None;
    }
    let read = timeout(QUORUM_TIMEOUT, call.read(ReadMode::Default, Needs::Nothing))
        .await
        .ok()?;
    let is_unavailable = read.as_ref().is_err_and(|refusal| refusal.code().is_server_error());
    (!is_unavailable).then_some(read)
}
