//! `/v1/health`: services and checks with their status.

use std::{mem, rc::Rc, sync::Arc};

use axum::response::Response;
use serde_json::Value as Json;

use super::{catalog::node_services, list::List, query, query_list, query_nothing};
use crate::{
    call::Call,
    index::Topic,
    json,
    mapping::{
        entities::{Check, Node, Service},
        shapes,
    },
    refusal::Refusal,
};

/// The registrations of a service with their checks.
pub(crate) async fn service(call: Arc<Call>) -> Result<Response, Refusal> {
    let name = call.required("Missing service name")?;
    let is_passing = call.parameters.boolean("passing")?;
    query_list(&call, Topic::health(name), List::Health { is_passing }).await
}

/// The checks of a service.
pub(crate) async fn checks(call: Arc<Call>) -> Result<Response, Refusal> {
    let name = call.required("Missing service name")?;
    query_list(&call, Topic::health(name), List::Checks).await
}

/// The checks of a node and its services.
pub(crate) async fn node(call: Arc<Call>) -> Result<Response, Refusal> {
    let name = call.required("Missing node name")?;
    let response = query(&call, Topic::node(name), &shapes::CHECK, move |call, view, filter| {
        let found = node_services(call, view, &call.argument).into_iter();
        let checks = found.flat_map(|(node, services)| sorted_checks(Some(&node), services, |_| true));
        call.encode(&json::list(filter.select(checks)))
    });
    response.await
}

/// All checks with a status.
pub(crate) async fn state(call: Arc<Call>) -> Result<Response, Refusal> {
    call.required("Missing check state")?;
    query_list(&call, Topic::All, List::State).await
}

/// An empty list, for services of a service mesh.
pub(crate) async fn mesh_service(call: Arc<Call>) -> Result<Response, Refusal> {
    call.required("Missing service name")?;
    query_nothing(&call, &shapes::HEALTH_SERVICE).await
}

/// The selected checks of a node and of services on it, in the order of their ids.
pub(super) fn sorted_checks<S, F>(
    node: Option<&Node>,
    services: S,
    is_selected: F,
) -> impl Iterator<Item = Json> + use<S, F>
where
    S: IntoIterator<Item = Service>,
    F: Fn(&Check) -> bool,
{
    let name = node.map_or_default(|node| node.name.clone());
    let of_node = node
        .into_iter()
        .flat_map(|node| &node.checks)
        .map(|check| (check.clone(), None));
    let of_services = services.into_iter().flat_map(|mut service| {
        let checks = mem::take(&mut service.checks);
        let service = Rc::new(service);
        checks.into_iter().map(move |check| (check, Some(Rc::clone(&service))))
    });
    let mut checks: Vec<_> = of_node
        .chain(of_services)
        .filter(|(check, _)| is_selected(check))
        .collect();
    checks.sort_by(|(one, _), (other, _)| one.id.cmp(&other.id));
    checks.into_iter().map(move |(check, service)| {
        let service = service.as_deref();
        check.to_json(service.map_or(&name, |service| &service.node.name), service)
    })
}
