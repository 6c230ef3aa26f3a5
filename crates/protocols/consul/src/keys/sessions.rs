//! `/v1/session/`.
//!
//! A session ends with a check or an external node that it depends on, even if another token fails or removes it.

use std::sync::Arc;

use axum::response::{IntoResponse as _, Response};
use quorate_consul_mapping::attributes::{Attributes, NODES, ServiceId};
use quorate_model::{ResolvedInstance, Revision, keys::ConsulSessionId};
use quorate_registry::Error;
use quorate_state::{ConsulSession, Dependency, LeaseRecord, Rejection};
use serde::Serialize;
use serde_json::json;

use super::{
    blocking::{self, Current, Target},
    short_response,
};
use crate::{
    call::Call,
    json, lookup,
    mapping::{
        checks::{self, AGENT_HEALTH},
        view::View,
    },
    read::catalog::may_read_node,
    refusal::Refusal,
    reply::{self, Reply},
    request::{
        fields::Fields,
        session::{self, Description, SessionRequest},
    },
};

const MISSING_NODE: &str = "Missing node registration";

const NEEDS_TTL: &str = "A session with only the check serfHealth would keep its locks after its host fails, because \
    Quorate has no agent on that host: set a TTL and renew the session, or name a check of a service. For a session \
    that never ends, set \"Checks\": []";

/// The attempts to create a session. Each further attempt needs a further replacement of an instance.
const ATTEMPTS_MAX: usize = 16;

/// A dependency of a new session.
#[derive(Debug, PartialEq, Eq)]
struct Requirement {
    dependency: Dependency,
    /// Tells the instance from a later instance with the same key.
    create_revision: Revision,
    /// The response if the dependency does not hold.
    error: String,
}

/// A session in a response.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SessionJson<'a> {
    #[serde(rename = "ID")]
    id: String,
    node: &'a str,
    behavior: &'static str,
    #[serde(flatten)]
    description: Description,
    create_index: u64,
    modify_index: u64,
}

pub(crate) async fn create(call: Arc<Call>) -> Result<Response, Refusal> {
    let fields = if call.body().is_empty() {
        Fields::default()
    } else {
        call.fields().await?
    };
    let request = SessionRequest::parse(fields, &call.agent)?;
    call.check_scope()?;
    let mut required = requirements(&call, &request).await?;
    if request.ttl.is_none() && required.is_empty() && request.description.check_ids().contains(AGENT_HEALTH) {
        return Err(Refusal::bad_request(NEEDS_TTL));
    }
    for _ in 0..ATTEMPTS_MAX {
        let session = ConsulSession {
            description: json!(request.description).to_string(),
            node: request.node.clone(),
            ttl: request.ttl,
            deletes_keys: request.deletes_keys,
            dependencies: required.iter().map(|it| it.dependency.clone()).collect(),
        };
        session.check_size()?;
        let nonce = call.new_incarnation();
        let time = call.admitted.next_step();
        let index = match (call
            .registry()
            .keys()
            .create_session(nonce, session, request.lock_delay, time))
        .await
        {
            Ok(id) => return short_response(&call, &json!({ "ID": id.to_string() })),
            Err(Error::Rejected(Rejection::ConditionFailed { index })) => index,
            Err(error) => return Err(error.into()),
        };
        let failed = (0..).zip(required).find(|(position, _)| *position == index);
        // A new name of its service may have moved the check to another instance.
        required = requirements(&call, &request).await?;
        if let Some((_, failed)) = failed.filter(|(_, failed)| required.contains(failed)) {
            return Err(Refusal::internal(failed.error));
        }
    }
    Err(Refusal::internal("The services of the checks keep changing: try again"))
}

/// Finds the node and the checks. The state machine judges them.
async fn requirements(call: &Call, request: &SessionRequest) -> Result<Vec<Requirement>, Refusal> {
    let node = &request.node;
    let ids = request.description.check_ids();
    let is_own_node = node.eq_ignore_ascii_case(&call.agent);
    // Agents do not fail, so their check needs no dependency.
    if is_own_node && ids.iter().all(|id| *id == AGENT_HEALTH) {
        return Ok(Vec::new());
    }
    let view = call.view_for_write().await?;
    if let Ok(found) = requirements_in(call, &view, request)
        && found
            .iter()
            .all(|it| it.dependency.instance.namespace == *NODES || view.may_change(&it.dependency.instance))
    {
        return Ok(found);
    }
    call.wait_for_index(&view).await;
    requirements_in(call, &view, request)
}

fn requirements_in(call: &Call, view: &View, request: &SessionRequest) -> Result<Vec<Requirement>, Refusal> {
    let node = &request.node;
    let ids = request.description.check_ids();
    let is_own_node = node.eq_ignore_ascii_case(&call.agent);
    let recorded = lookup::recorded_name(call, view, node);
    let node = if is_own_node { &call.agent } else { &recorded };
    if !is_own_node && !may_read_node(call, view, node) {
        return Err(Refusal::internal(MISSING_NODE));
    }
    let external = (view.record(node)).filter(|record| Attributes::of(record).is_some_and(|it| it.is_external));
    let mut found = Vec::new();
    for id in ids {
        match find_check(call, view, node, id) {
            Some(requirement) => found.push(requirement),
            None if id == AGENT_HEALTH && external.is_none() => {}
            None => return Err(Refusal::internal(format!("Missing check '{id}' registration"))),
        }
    }
    found.extend(external.map(|record| {
        let dependency = Dependency {
            instance: record.key().clone(),
            check: None,
            needs_live_lease: false,
        };
        Requirement {
            dependency,
            create_revision: record.create_revision(),
            error: MISSING_NODE.to_owned(),
        }
    }));
    Ok(found)
}

/// The check of the node, or of a service on it that the client may read. Its own services come first.
fn find_check(call: &Call, view: &View, node: &str, id: &str) -> Option<Requirement> {
    let mut keys = lookup::check_on_since(call, view, node, id);
    keys.sort_by_key(|key| !view.may_change(key));
    let mut instances = keys.iter().filter_map(|key| {
        if key.namespace == *NODES {
            view.0.referenced_instance(key)
        } else {
            view.0.instance(key)
        }
    });
    instances.find_map(|instance: ResolvedInstance| {
        let name = checks::name(&ServiceId::of(&instance).id, id);
        let check = instance.spec().checks().iter().find(|it| it.name.as_str() == name)?;
        let dependency = Dependency {
            instance: instance.key().clone(),
            check: Some(check.name.clone()),
            needs_live_lease: Attributes::of(&instance)?.has_ttl(&name),
        };
        Some(Requirement {
            dependency,
            create_revision: instance.create_revision(),
            error: format!("Check '{id}' is in critical state"),
        })
    })
}

pub(crate) async fn destroy(call: Arc<Call>) -> Result<Response, Refusal> {
    let id = id_in_path(&call)?;
    call.registry()
        .keys()
        .destroy_session(id, call.admitted.next_step())
        .await?;
    short_response(&call, &true)
}

pub(crate) async fn renew(call: Arc<Call>) -> Result<Response, Refusal> {
    let id = id_in_path(&call)?;
    let record = call
        .registry()
        .keys()
        .renew_session(id, call.admitted.next_step())
        .await?;
    let record = record.ok_or_else(|| Refusal::not_found(format!("Session id '{}' not found", call.argument)))?;
    short_response(&call, &SessionJson::of(&record).as_slice())
}

pub(crate) async fn info(call: Arc<Call>) -> Result<Response, Refusal> {
    let options = call.parameters.read_options()?;
    let id = id_in_path(&call)?;
    let Current { keys, header, index } = blocking::query(&call, &Target::Session(id), options).await?;
    let response = short_response(&call, &keys.session(id).and_then(SessionJson::of).as_slice())?;
    Ok((reply::query_headers(index, &header, options), response).into_response())
}

pub(crate) async fn of_node(call: Arc<Call>) -> Result<Response, Refusal> {
    call.required("Missing node name")?;
    list(call).await
}

/// The sessions of the node in the path, or all.
pub(crate) async fn list(call: Arc<Call>) -> Result<Response, Refusal> {
    let options = call.parameters.read_options()?;
    let Current { keys, header, index } = blocking::query(&call, &Target::Sessions, options).await?;
    let worker = call.admitted.worker().await?;
    let response = worker.run(move || {
        let node = &call.argument;
        let is_on_node = |session: &ConsulSession| node.is_empty() || session.node.eq_ignore_ascii_case(node);
        let records = keys.sessions().filter(|it| it.session().is_some_and(is_on_node));
        Reply::json(&call, &json::list(records.filter_map(SessionJson::of)))?.send(&call)
    });
    Ok((reply::query_headers(index, &header, options), response.await??).into_response())
}

fn id_in_path(call: &Call) -> Result<ConsulSessionId, Refusal> {
    let text = call.required("Missing session")?;
    call.check_scope()?;
    session::id(text).map_err(Refusal::internal)
}

impl<'a> SessionJson<'a> {
    fn of(record: &'a LeaseRecord) -> Option<Self> {
        let session = record.session()?;
        let index = record.changed_at().get();
        Some(Self {
            id: record.session_id()?.to_string(),
            node: &session.node,
            behavior: if session.deletes_keys { "delete" } else { "release" },
            description: serde_json::from_str(&session.description).unwrap_or_default(),
            create_index: index,
            modify_index: index,
        })
    }
}
