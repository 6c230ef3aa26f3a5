//! `/v1/query`: prepared queries. Executions do not block.

mod blocking;

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use quorate_consul_mapping::{
    attributes::{SERVICES, ServiceId},
    queries::{self, Query, QueryError},
};
use quorate_model::{
    Consistency, Permission, ResolvedInstance, Revision, ServiceAction, ServiceKey,
    prepared_query::{QueryDefinition, QueryId, StoredQuery},
};
use quorate_registry::{Cache, Error, Header};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use serde::Serialize;
use serde_json::{Value as Json, json};

use crate::{
    call::{Call, Needs, Read, is_origin},
    json,
    mapping::{
        entities::{Service, Status},
        members,
        view::{Scope, View, registration},
        weights::WeightUnit,
    },
    refusal::Refusal,
    reply::{self, Reply},
    request::parameters::ReadMode,
};

pub(crate) use blocking::LastChange;

/// The response to an execution. Its instances are translated one at a time.
#[derive(Serialize)]
struct Execution<N> {
    #[serde(rename = "Nodes")]
    nodes: N,
    #[serde(flatten)]
    others: Json,
}

/// Creates a query with a random id.
pub(crate) async fn create(call: Arc<Call>) -> Result<Response, Refusal> {
    call.check_scope()?;
    let definition = parse_body(&call).await?;
    let id = {
        let mut random = new_random(&call);
        QueryId([random.next_u64(), random.next_u64()])
    };
    let time_left = call.admitted.next_step();
    call.registry()
        .operator()
        .write_query(id, Some(definition), Some(Revision::ZERO), time_left)
        .await?;
    Reply::json(&call, &json!({"ID": id.to_string()}))?.send(&call)
}

/// Replaces a query.
pub(crate) async fn update(call: Arc<Call>) -> Result<(), Refusal> {
    let definition = parse_body(&call).await?;
    change(&call, Some(definition)).await
}

/// Deletes a query.
pub(crate) async fn delete(call: Arc<Call>) -> Result<(), Refusal> {
    change(&call, None).await
}

/// Uses a worker, because the validation compiles the regular expression.
async fn parse_body(call: &Arc<Call>) -> Result<QueryDefinition, Refusal> {
    let worker = call.admitted.worker().await?;
    let parsing = Arc::clone(call);
    let query = worker.run(move || queries::parse(parsing.body())).await??;
    let operator = call.registry().operator();
    (operator.require_level(query.required_level(), call.admitted.next_step())).await?;
    Ok(query.to_stored()?)
}

async fn change(call: &Call, definition: Option<QueryDefinition>) -> Result<(), Refusal> {
    call.check_scope()?;
    let id: QueryId = call.argument.parse()?;
    let operator = call.registry().operator();
    let written = operator.write_query(id, definition, None, call.admitted.next_step());
    let missing = || Refusal::internal(format!("Cannot modify non-existent prepared query: '{id}'"));
    written.await?.value.map(drop).ok_or_else(missing)
}

/// The queries that the client may read.
pub(crate) async fn list(call: Arc<Call>) -> Result<Response, Refusal> {
    let read = blocking::wait(&call, begin(&call).await?).await?;
    let response = respond(call, read, |call, view| {
        let all = view.0.all_queries().after(None);
        let readable = all.filter(|stored| view.0.may_read_query(stored));
        let shown = readable.filter_map(|stored| Some(to_json(stored, &Query::of(stored).ok()?)));
        Reply::json(call, &json::list(shown))
    });
    response.await
}

/// Reads, executes or explains one query.
pub(crate) async fn get(call: Arc<Call>) -> Result<Response, Refusal> {
    let read = begin(&call).await?;
    let not_found = || Refusal::not_found("Query not found");
    let Some((name, action @ ("execute" | "explain"))) = call.argument.rsplit_once('/') else {
        let read = blocking::wait(&call, read).await?;
        let catalog = &read.view.0;
        let stored = catalog.all_queries().get(call.argument.parse()?);
        let stored = stored.filter(|it| catalog.may_read_query(it)).ok_or_else(not_found)?;
        let body = [to_json(stored, &Query::of(stored)?)];
        return respond(call, read, move |call, _| Reply::json(call, &body)).await;
    };
    if call.parameters.boolean("connect")? {
        return Err(Refusal::unsupported("the service mesh"));
    }
    let stored = read.view.0.all_queries().find(name).ok_or_else(not_found)?;
    let query = if queries::has_regexp(stored) {
        let worker = call.admitted.worker().await?;
        let stored = stored.clone();
        let name = name.to_owned();
        worker.run(move || Query::resolve(&stored, &name)).await??
    } else {
        Query::resolve(stored, name)?
    };
    authorize(&call, &read.view, &query).await?;
    let mut body = freshness(&read.header, call.parameters.read_options()?.mode);
    if action == "explain" {
        body["Query"] = to_json(stored, &query);
        return respond(call, read, move |call, _| Reply::json(call, &body)).await;
    }
    respond(call, read, move |call, view| execute(call, view, &query, body)).await
}

async fn begin(call: &Call) -> Result<Read, Refusal> {
    call.check_scope()?;
    let mode = call.parameters.read_options()?.mode;
    call.read(mode, Needs::Nothing).await
}

/// Renders the response on a worker.
async fn respond(
    call: Arc<Call>,
    read: Read,
    render: impl FnOnce(&Call, &View) -> Result<Reply, Refusal> + Send + 'static,
) -> Result<Response, Refusal> {
    let (Read { view, header }, options) = (read, call.parameters.read_options()?);
    let worker = call.admitted.worker().await?;
    let response = worker.run(move || render(&call, &view)?.send(&call)).await??;
    Ok((reply::query_headers(header.revision, &header, options), response).into_response())
}

/// The readable services that have the name of the query's service in any case.
fn services(view: &View, query: &Query) -> Vec<ServiceKey> {
    let Some(key) = query.service_key() else {
        return Vec::new();
    };
    view.0.services_in_any_case(&SERVICES, &key.service).cloned().collect()
}

/// Refuses a client that may not read the service. Only the audit names it.
async fn authorize(call: &Call, view: &View, query: &Query) -> Result<(), Refusal> {
    let permission = match services(view, query).pop().or_else(|| query.service_key()) {
        _ if query.selects_members() => Permission::Token,
        Some(key) => Permission::Service(ServiceAction::Read, key),
        None => Permission::Namespace(ServiceAction::Read, SERVICES.clone()),
    };
    let time_left = call.admitted.next_step();
    match call
        .registry()
        .authorize(permission, Consistency::Stale, time_left)
        .await
    {
        Err(Error::PermissionDenied { .. }) => {
            let permission = "read on the service of this query".to_owned();
            Err(Error::PermissionDenied { permission }.into())
        }
        authorized => Ok(authorized?),
    }
}

fn execute(call: &Call, view: &View, query: &Query, mut others: Json) -> Result<Reply, Refusal> {
    let limit = match call
        .parameters
        .get("limit")
        .filter(|text| !text.is_empty())
        .map(str::parse::<usize>)
    {
        None | Some(Ok(0)) => usize::MAX,
        Some(Ok(limit)) => limit,
        Some(Err(_)) => return Err(Refusal::bad_request("Bad limit: it must be a number of instances")),
    };
    let own = &*call.shared.datacenter;
    let keys = services(view, query);
    for key in &keys {
        call.registry().lookups().count_lookup(key, None);
        call.registry().propagation().record_cached(key, Cache::CONSUL);
    }
    let all = keys.iter().flat_map(|key| view.0.instances(key));
    let mut selected = query.select(all, own, |key| view.0.referenced_instance(key));
    let mut servers = Vec::new();
    if query.selects_members() {
        servers = members::services(&call.members(), view);
        servers.retain(|server| server.status() < Status::Critical);
    }
    selected
        .datacenters
        .retain(|name| name == own || is_origin(&view.0, name));
    let scope = match selected.datacenters.last() {
        Some(origin) if origin != own => Scope::Origin(origin.as_str().into()),
        Some(_) | None => Scope::Own(own.into()),
    };
    let view = View(view.0.clone(), scope);
    others["Service"] = json!(query.service());
    others["DNS"] = json!({"TTL": query.ttl()});
    others["Datacenter"] = json!(**view.datacenter());
    others["Failovers"] = json!(selected.datacenters.len().saturating_sub(1));

    sort(call, query, &mut selected.instances);
    let unit = WeightUnit::of(&selected.instances);
    let found = selected.instances.iter().map(|instance| {
        let node = view.visible_node(&ServiceId::of(instance).node, [instance.key()]);
        Service {
            weights: unit.convert(instance.exact_weights()),
            ..registration(instance, &Arc::new(node))
        }
    });
    let nodes = json::list(found.chain(servers).take(limit).map(|service| service.health_json()));
    Reply::json(call, &Execution { nodes, others })
}

/// Shuffles the instances. Many clients use only the first, so those with the weight 0 come last.
fn sort(call: &Call, query: &Query, instances: &mut [ResolvedInstance]) {
    instances.shuffle(&mut new_random(call));
    let near = call.near().or(query.near().map(|near| call.node_of(near)));
    instances.sort_by_cached_key(|instance| {
        let is_far = near.is_some_and(|near| ServiceId::of(instance).node != near);
        (!instance.gets_traffic(), is_far)
    });
}

fn new_random(call: &Call) -> StdRng {
    StdRng::from_rng(&mut *call.shared.random.lock())
}

fn to_json(stored: &StoredQuery, query: &Query) -> Json {
    let mut object = query.to_json();
    object["ID"] = json!(stored.id.to_string());
    object["CreateIndex"] = json!(stored.create_revision.get());
    object["ModifyIndex"] = json!(stored.modify_revision.get());
    object
}

/// The fields by which Consul repeats the headers in the body.
fn freshness(header: &Header, mode: ReadMode) -> Json {
    let (consistency, age) = match mode {
        ReadMode::Default => ("leader", None),
        ReadMode::Consistent => ("consistent", None),
        ReadMode::Stale | ReadMode::Bounded(_) => ("stale", header.staleness),
    };
    let age_ns = i64::try_from(age.unwrap_or_default().as_nanos()).unwrap_or(i64::MAX);
    json!({"Index": 0, "LastContact": age_ns, "KnownLeader": header.leader.is_some(), "ConsistencyLevel": consistency})
}

impl From<QueryError> for Refusal {
    fn from(error: QueryError) -> Self {
        let code = match error {
            QueryError::Malformed(_) => StatusCode::BAD_REQUEST,
            QueryError::Invalid(_) => StatusCode::INTERNAL_SERVER_ERROR,
            QueryError::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
        };
        Self::new(code, error.to_string())
    }
}
