//! Finds the services and checks that a client names by their ids.

use http::StatusCode;
use quorate_model::{InstanceKey, ResolvedInstance};

use super::{
    call::Call,
    index::Table,
    mapping::{attributes::Attributes, checks, view::View},
    refusal::Refusal,
};

/// The service with an id: on the node of the client, or the only one on any other node.
pub(super) fn service(call: &Call, view: &View, id: &str) -> Result<Option<ResolvedInstance>, Refusal> {
    single(nearest(&call.shared.index.entries().services, view, id, &call.agent)?)
}

/// Selects one of the services with the same id on a node. In other APIs, ids are unique only within a service.
pub(super) fn single(mut found: Vec<ResolvedInstance>) -> Result<Option<ResolvedInstance>, Refusal> {
    if found.len() < 2 {
        return Ok(found.pop());
    }
    let own = found.into_iter().find(|instance| Attributes::of(instance).is_some());
    own.map(Some).ok_or_else(|| {
        let text = "Several services of other APIs have this ID: use the `quorate` command";
        Refusal::new(StatusCode::CONFLICT, text)
    })
}

/// The instances that have a check with this id. Checks of services are found like services.
pub(super) fn check(call: &Call, view: &View, id: &str) -> Result<Vec<InstanceKey>, Refusal> {
    let own = check_on(call, view, &call.agent, id);
    if !own.is_empty() {
        return Ok(own);
    }
    let found = nearest(&call.shared.index.entries().checks, view, id, &call.agent)?;
    Ok(found.iter().map(|instance| instance.key().clone()).collect())
}

/// The services on a node, and its record, that have a check with this id.
pub(super) fn check_on(call: &Call, view: &View, node: &str, id: &str) -> Vec<InstanceKey> {
    let name = checks::name("", id);
    let has_check = |record: &ResolvedInstance| record.spec().checks().iter().any(|check| check.name.as_str() == name);
    let entries = call.shared.index.entries();
    let services = view.instances(entries.checks.get(id, Some(node)));
    let found = services.chain(view.record(node).filter(has_check));
    found.map(|instance| instance.key().clone()).collect()
}

/// The services on a node in the order of their ids: all, or those with one id.
pub(super) fn services_on(call: &Call, view: &View, node: &str, id: Option<&str>) -> Vec<ResolvedInstance> {
    view.instances(call.shared.index.entries().nodes.get(node, id))
        .collect()
}

/// The instances with an id on `node`. If there are none, the only one on another node.
fn nearest(table: &Table, view: &View, id: &str, node: &str) -> Result<Vec<ResolvedInstance>, Refusal> {
    let own: Vec<_> = view.instances(table.get(id, Some(node))).collect();
    if !own.is_empty() {
        return Ok(own);
    }
    let others: Vec<_> = view.instances(table.get(id, None)).take(2).collect();
    if others.len() > 1 {
        // Clients register again after a 404.
        return Err(Refusal::not_found(format!(
            "Unknown ID {id:?} on the node {node}. Several other nodes have it: send the request from one of them."
        )));
    }
    Ok(others)
}
