//! `/v1/catalog`: all nodes and services.

use std::{collections::BTreeSet, iter, sync::Arc};

use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::{list::List, query, query_list, query_nothing, respond_with_list};
use crate::{
    call::{Call, Needs},
    headers::INDEX,
    index::{Entries, Table, Topic},
    json, lookup,
    mapping::{
        entities::{Node, Service},
        members, shapes,
        view::{View, node_of_copy, registration},
        weights::WeightUnit,
    },
    refusal::Refusal,
    reply::{self, Reply},
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices<T> {
    node: Json,
    services: T,
}

/// The own datacenter, and then the origins of the copies that the client may read.
pub(crate) async fn datacenters(call: Arc<Call>) -> Result<Response, Refusal> {
    let response = respond_with_list(call, Needs::Index, |call, view| {
        call.check_origin(view)?;
        let own = &*call.shared.datacenter;
        let entries = call.shared.index.entries();
        let readable = (entries.origins.keys()).filter(|(_, service)| view.0.readable().contains(service));
        let origins = readable.map(|(origin, _)| origin.as_str()).filter(|name| *name != own);
        let mut names: Vec<&str> = iter::once(own).chain(origins).collect();
        names.dedup();
        Reply::json(call, &names)
    });
    response.await
}

pub(crate) async fn list_nodes(call: Arc<Call>) -> Result<Response, Refusal> {
    query_list(&call, Topic::Nodes, List::Nodes).await
}

/// The names of all services with their tags.
pub(crate) async fn services(call: Arc<Call>) -> Result<Response, Refusal> {
    if call.admitted.lacks_token() {
        let headers = (
            [(INDEX, "1")],
            reply::leader_headers(call.has_leader(), 0),
            reply::filtered_header(true),
        );
        return Ok((headers, Reply::json(&call, &json!({}))?.send(&call)?).into_response());
    }
    query_list(&call, Topic::Registrations, List::Names).await
}

/// The registrations of a service.
pub(crate) async fn service(call: Arc<Call>) -> Result<Response, Refusal> {
    let name = call.required("Missing service name")?;
    query_list(&call, Topic::service(name), List::Registrations).await
}

/// An empty list, for services of a service mesh.
pub(crate) async fn mesh_service(call: Arc<Call>) -> Result<Response, Refusal> {
    call.required("Missing service name")?;
    query_nothing(&call, &shapes::CATALOG_SERVICE).await
}

/// A node with a map of its services.
pub(crate) async fn node(call: Arc<Call>) -> Result<Response, Refusal> {
    let name = call.required("Missing node name")?;
    let response = query(
        &call,
        Topic::node(name),
        &shapes::NODE_SERVICE,
        move |call, view, filter| {
            call.encode(
                &node_services(call, view, &call.argument).map(|(node, services)| NodeServices {
                    node: node.to_json(),
                    services: by_id(
                        filter.select(services.map(|service| service.node_json())),
                        "ID",
                        "Service",
                    ),
                }),
            )
        },
    );
    response.await
}

/// A node with a list of its services.
pub(crate) async fn node_service_list(call: Arc<Call>) -> Result<Response, Refusal> {
    let name = call.required("Missing node name")?;
    let response = query(
        &call,
        Topic::node(name),
        &shapes::NODE_SERVICE,
        move |call, view, filter| {
            let Some((node, services)) = node_services(call, view, &call.argument) else {
                return call.encode(&json!({ "Node": null, "Services": null }));
            };
            call.encode(&NodeServices {
                node: node.to_json(),
                services: json::list(filter.select(services.map(|service| service.node_json()))),
            })
        },
    );
    response.await
}

/// A map of objects by their field `id`. Services of other APIs may have the same id: the field `service` then becomes
/// a part of the key.
pub(super) fn by_id(objects: impl Iterator<Item = Json>, id: &'static str, service: &'static str) -> impl Serialize {
    let mut used = BTreeSet::new();
    json::map(objects.map(move |object| {
        let [id, service] = [id, service].map(|field| object[field].as_str().unwrap_or_default());
        let key = if used.insert(id.to_owned()) {
            id.to_owned()
        } else {
            format!("{service}:{id}")
        };
        (key, object)
    }))
}

/// The nodes that the parameters select, of those with members, services, records or copies.
pub(super) fn nodes(call: &Call, view: &View) -> impl Iterator<Item = Node> {
    let mut names: BTreeSet<String> = call.members().into_iter().map(|member| member.host).collect();
    names.extend(view.recorded_nodes());
    names.extend(names_in(call, view, |entries| &entries.nodes).filter(|node| has_readable_service(call, view, node)));
    let others: Vec<String> = names_in(call, view, |entries| &entries.copies)
        .filter(|node| !names.contains(node))
        .collect();
    let nodes = names.into_iter().map(|name| visible_node(call, view, &name));
    let nodes = nodes.chain(others.into_iter().filter_map(|name| node_of_copies(call, view, &name)));
    nodes.filter(|node| call.parameters.accepts_node(node))
}

/// The nodes in a table. The index is locked for one at a time, because other requests need it.
fn names_in(call: &Call, view: &View, table: fn(&Entries) -> &Table) -> impl Iterator<Item = String> {
    let after = move |node: Option<&String>| {
        table(&call.shared.index.entries()).first_after(view.0.revision(), node.map(String::as_str))
    };
    iter::successors(after(None), move |node| after(Some(node)))
}

/// The node that the client sees under a name: the local one, or else that of copies.
pub(super) fn listed_node(call: &Call, view: &View, name: &str) -> Option<Node> {
    if may_read_node(call, view, name) {
        return Some(visible_node(call, view, name));
    }
    node_of_copies(call, view, name)
}

fn node_of_copies(call: &Call, view: &View, name: &str) -> Option<Node> {
    let first = view
        .instances(
            call.shared
                .index
                .entries()
                .copies
                .get_since(view.0.revision(), name, None),
        )
        .next()?;
    Some(node_of_copy(&first, view.datacenter()))
}

/// Whether the client sees a local node: it has a member, a readable record, or a readable service.
pub(crate) fn may_read_node(call: &Call, view: &View, name: &str) -> bool {
    view.has_readable_record(name)
        || has_readable_service(call, view, name)
        || call.members().iter().any(|member| member.host == name)
}

/// A node as the client sees it because of its services.
pub(super) fn visible_node(call: &Call, view: &View, name: &str) -> Node {
    let entries = call.shared.index.entries();
    view.visible_node(name, entries.nodes.get_since(view.0.revision(), name, None))
}

fn has_readable_service(call: &Call, view: &View, node: &str) -> bool {
    let entries = call.shared.index.entries();
    view.instances(entries.nodes.get_since(view.0.revision(), node, None))
        .next()
        .is_some()
}

/// The services on a node, without copies and that of members.
pub(super) fn services_on(call: &Call, view: &View, name: &str) -> impl Iterator<Item = Service> + use<> {
    let node = Arc::new(visible_node(call, view, name));
    let instances = lookup::services_on(call, view, name, None).into_iter();
    instances.map(move |instance| registration(&instance, &node))
}

/// A node with its services and copies. None if it does not exist.
pub(super) fn node_services(call: &Call, view: &View, name: &str) -> Option<(Node, impl Iterator<Item = Service>)> {
    let name = &lookup::listed_name(call, view, name);
    let mut members = members::services(&call.members(), view);
    members.retain(|service| service.node.name == *name);
    let node = listed_node(call, view, name)?;
    let shared = Arc::new(node.clone());
    let visible = Arc::new(visible_node(call, view, name));
    let instances = lookup::services_on(call, view, name, None)
        .into_iter()
        .chain(lookup::copies_on(call, view, name));
    let services = instances.map(move |instance| Service {
        weights: WeightUnit::default().convert(instance.exact_weights()),
        ..registration(&instance, instance.origin().map_or(&visible, |_| &shared))
    });
    Some((node, members.into_iter().chain(services)))
}
