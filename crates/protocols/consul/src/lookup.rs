//! Finds the services and checks that a client names by their ids.
//!
//! Ids are unique on a node only among the services of one client. A write therefore considers only the registrations
//! that its client may change: a service of others with the same id must not be in its way.
//!
//! The index can be newer than the view of a request. A write then runs again, and a read includes the removed rows.

use http::StatusCode;
use quorate_consul_mapping::{
    attributes::{self, Attributes, ServiceId},
    names,
};
use quorate_model::{Address, CheckName, InstanceKey, Port, ResolvedInstance};

use crate::{
    call::Call,
    index::{Entries, Table},
    mapping::{checks, view::View},
    refusal::Refusal,
};

/// The registrations of others for which a refusal is recorded. A node can have thousands.
const REFUSALS_MAX: usize = 8;

/// The name of a node as its record spells it. Version 0.3.0 may have stored several spellings: the given one comes first.
pub(crate) fn recorded_name(call: &Call, view: &View, node: &str) -> String {
    let records = keys(call, view, |entries| &entries.records, &node.to_ascii_lowercase(), None);
    let other = records.first().filter(|_| view.record(node).is_none());
    other.map_or_else(|| node.to_owned(), |key| names::decode(key.id.as_str()))
}

/// The same for a read. Copies and the instances of other APIs have nodes without records, which keep their spelling.
pub(crate) fn listed_name(call: &Call, view: &View, node: &str) -> String {
    let is_used = |entries: &Entries| entries.has_services(node) || entries.copies.get(node, None).next().is_some();
    if is_used(&call.shared.index.entries()) {
        return node.to_owned();
    }
    recorded_name(call, view, node)
}

/// The service with an id, for a read: on the node of the client, or the only one on any other node.
pub(crate) fn service(call: &Call, view: &View, id: &str) -> Result<Option<ResolvedInstance>, Refusal> {
    let entries = call.shared.index.entries();
    let on = |node| view.instances(entries.services.get_since(view.0.revision(), id, node));
    let mut found: Vec<_> = on(Some(&call.agent)).collect();
    if found.is_empty() {
        found.extend(only_one(on(None), id, &call.agent)?);
    }
    drop(entries);
    // Those of the client come first.
    found.sort_by_key(|instance| (!view.may_change(instance.key()), !is_on_node(instance, call)));
    single(found)
}

/// Waits for the services that the client may only read, unless the node has a service of this API with the id that the
/// client may change. Services of others cannot hide that service.
pub(crate) async fn wait_unless_own(call: &Call, view: &View, node: &str, id: &str) {
    let mut own = keys_on(call, view, node, Some(id));
    own.retain(|key| view.may_change(key));
    if !view.instances(own.iter()).any(|it| Attributes::of(&it).is_some()) {
        call.wait_for_index(view).await;
    }
}

/// Whether a node has services, regardless of permissions.
pub(crate) async fn has_services(call: &Call, view: &View, node: &str) -> bool {
    let is_used = || {
        let entries = call.shared.index.entries();
        let keys = entries.nodes.get_since(view.0.revision(), node, None);
        let mut instances = keys.filter_map(|key| view.0.referenced_instance(key));
        instances.any(|instance| ServiceId::of(&instance).node == node)
    };
    if is_used() {
        return true;
    }
    call.wait_for_index(view).await;
    is_used()
}

/// The service with an id, for a write.
pub(crate) async fn service_to_change(call: &Call, view: &View, id: &str) -> Result<Option<ResolvedInstance>, Refusal> {
    let own = || keys(call, view, |entries| &entries.services, id, Some(&call.agent));
    single(nearest_to_change(call, view, own, |entries| &entries.services, id).await?)
}

/// The instances that have a check with this id, for a write. Checks of services are found like services.
pub(crate) async fn check_to_change(call: &Call, view: &View, id: &str) -> Result<Vec<ResolvedInstance>, Refusal> {
    let own = || check_on(call, view, &call.agent, id);
    let found = nearest_to_change(call, view, own, |entries| &entries.checks, id).await?;
    ensure_check_in_view(&found, id)?;
    Ok(found)
}

/// The TTL checks with this id in instances of other APIs, such as those of `quorate agent`, on the node of the client.
/// A check of this API hides them.
pub(crate) fn foreign_ttl_checks(call: &Call, view: &View, id: &str) -> Vec<(ResolvedInstance, CheckName)> {
    if view.changeable(&check_on(call, view, &call.agent, id)).next().is_some() {
        return Vec::new();
    }
    let keys = keys_on(call, view, &call.agent, None);
    let with_check = |instance| checks::foreign_ttl_check(&instance, id).map(|name| (instance, name));
    view.changeable(&keys).filter_map(with_check).collect()
}

/// Lets a write run again if the index has a check that is newer than its view. The plan would leave the check as it is.
pub(crate) fn ensure_check_in_view(found: &[ResolvedInstance], id: &str) -> Result<(), Refusal> {
    let has_check = |instance: &ResolvedInstance| {
        let service = ServiceId::of(instance);
        let attributes = Attributes::of(instance).unwrap_or_default();
        let mut names = instance.spec().checks().iter().map(|check| check.name.as_str());
        names.any(|name| checks::id(&service.id, name, &attributes) == id)
    };
    // The checks of nodes are found in the view.
    let mut services = found.iter().filter(|it| it.key().namespace != *attributes::NODES);
    services.all(has_check).then_some(()).ok_or_else(Refusal::outdated)
}

/// Selects one of the services with the same id on a node. In other APIs, ids are unique only within a service.
pub(crate) fn single(mut found: Vec<ResolvedInstance>) -> Result<Option<ResolvedInstance>, Refusal> {
    if found.len() < 2 {
        return Ok(found.pop());
    }
    let own = found.into_iter().find(|instance| Attributes::of(instance).is_some());
    own.map(Some).ok_or_else(|| {
        let text = "Several services of other APIs have this ID: use the `quorate` command";
        Refusal::new(StatusCode::CONFLICT, text)
    })
}

/// The services on a node, and its record, that have a check with this id, regardless of permissions.
pub(crate) fn check_on(call: &Call, view: &View, node: &str, id: &str) -> Vec<InstanceKey> {
    let mut found = keys(call, view, |entries| &entries.checks, id, Some(node));
    found.extend(record_with_check(view, node, id));
    found
}

/// The same, with the services that have lost the check after the view.
pub(crate) fn check_on_since(call: &Call, view: &View, node: &str, id: &str) -> Vec<InstanceKey> {
    let record = record_with_check(view, node, id);
    let entries = call.shared.index.entries();
    let services = entries.checks.get_since(view.0.revision(), id, Some(node));
    services.cloned().chain(record).collect()
}

fn record_with_check(view: &View, node: &str, id: &str) -> Option<InstanceKey> {
    let name = checks::name("", id);
    let has_check = |record: &ResolvedInstance| record.spec().checks().iter().any(|check| check.name.as_str() == name);
    view.record(node).filter(has_check).map(|record| record.key().clone())
}

/// The services on a node in the order of their ids, regardless of permissions: all, or those with one id.
pub(crate) fn keys_on(call: &Call, view: &View, node: &str, id: Option<&str>) -> Vec<InstanceKey> {
    keys(call, view, |entries| &entries.nodes, node, id)
}

/// Those of them that the client may read.
pub(crate) fn services_on(call: &Call, view: &View, node: &str, id: Option<&str>) -> Vec<ResolvedInstance> {
    listed_on(call, view, |entries| &entries.nodes, node, id)
}

/// The copies on a node that the view shows.
pub(crate) fn copies_on(call: &Call, view: &View, node: &str) -> Vec<ResolvedInstance> {
    listed_on(call, view, |entries| &entries.copies, node, None)
}

fn listed_on(
    call: &Call,
    view: &View,
    table: fn(&Entries) -> &Table,
    node: &str,
    id: Option<&str>,
) -> Vec<ResolvedInstance> {
    let entries = call.shared.index.entries();
    let revision = view.0.revision();
    let keys: Vec<_> = table(&entries).get_since(revision, node, id).cloned().collect();
    drop(entries);
    // An instance of another API that has changed its address has a row on both nodes.
    view.instances(keys.iter())
        .filter(|instance| ServiceId::of(instance).node == node)
        .collect()
}

/// Those of the registrations that the client may change. Refuses the request if it may change none of them.
pub(crate) async fn to_change(
    call: &Call,
    view: &View,
    keys: &[InstanceKey],
) -> Result<Vec<ResolvedInstance>, Refusal> {
    let found: Vec<ResolvedInstance> = view.changeable(keys).collect();
    if !found.is_empty() {
        return Ok(found);
    }
    ensure_in_view(view, keys)?;
    let is_visible = |key: &InstanceKey| key.namespace == *attributes::NODES || view.0.instance(key).is_some();
    if let Some(key) = keys.iter().find(|key| is_visible(key)) {
        call.authorize(key).await?;
    }
    for key in keys.iter().take(REFUSALS_MAX) {
        // The audit shows the refusal, and the response does not reveal that the service exists.
        let _hidden = call.authorize(key).await;
    }
    Ok(found)
}

/// Those on the own node that the client may change. If there are none, the only such instance with the id on another
/// node, if the client may be its program.
async fn nearest_to_change(
    call: &Call,
    view: &View,
    on_own_node: impl Fn() -> Vec<InstanceKey>,
    table: fn(&Entries) -> &Table,
    id: &str,
) -> Result<Vec<ResolvedInstance>, Refusal> {
    let own = on_own_node();
    let found: Vec<ResolvedInstance> = view.changeable(&own).collect();
    if !found.is_empty() {
        return Ok(prefer_own_node(call, found));
    }
    ensure_in_view(view, &own)?;
    let all = keys(call, view, table, id, None);
    if let Some(other) = only_one(view.changeable(&all), id, &call.agent)? {
        return Ok(Vec::from_iter(is_relayed(view, &other, id).then_some(other)));
    }
    ensure_in_view(view, all.get(..1).unwrap_or_default())?;
    // The change of a service that the client may only read has to be refused.
    call.wait_for_index(view).await;
    let mut others = on_own_node();
    if others.is_empty() {
        others = keys(call, view, table, id, None);
    }
    others.retain(|key| !view.may_change(key));
    to_change(call, view, &others).await
}

/// Whether a service was registered through a proxy or a NAT gateway, and this id of it has never been on two nodes.
fn is_relayed(view: &View, instance: &ResolvedInstance, id: &str) -> bool {
    let Some(attributes) = Attributes::of(instance) else {
        return false;
    };
    let own = ServiceId::of(instance);
    let address = &instance.spec().endpoints().as_slice()[0].address;
    let is_at_node = Address::from_input(&view.node(&own.node).address).is_ok_and(|node| node == *address);
    let check = attributes
        .checks
        .get(&checks::name(&own.id, id))
        .filter(|_| own.id != id);
    let is_shared = attributes.has_shared_id || check.is_some_and(|check| check.has_shared_id);
    !(attributes.is_external || attributes.uses_node_address || is_at_node || is_shared)
}

/// The service with the name of `like`, this id and this endpoint, which an agent has registered on any node.
pub(crate) fn at_endpoint(
    call: &Call,
    view: &View,
    like: &InstanceKey,
    id: &str,
    (address, port): (&Address, Port),
) -> Option<ResolvedInstance> {
    let found = keys(
        call,
        view,
        |entries| &entries.endpoints,
        id,
        Some(&format!("{address} {port}")),
    );
    let is_at = |instance: &ResolvedInstance| {
        let first = &instance.spec().endpoints().as_slice()[0];
        (&first.address, first.port) == (address, port)
    };
    view.changeable(&found)
        .find(|instance| instance.key().service == like.service && is_at(instance))
}

/// The service with this id and address that the client has registered, and that stays on another node.
pub(crate) fn from_source(call: &Call, view: &View, id: &str, address: &Address) -> Option<ResolvedInstance> {
    let found = keys(call, view, |entries| &entries.services, id, Some(&call.agent));
    let mut others = view.changeable(&found).filter(|instance| !is_on_node(instance, call));
    others.find(|instance| instance.spec().endpoints().as_slice()[0].address == *address)
}

fn is_on_node(instance: &ResolvedInstance, call: &Call) -> bool {
    ServiceId::of(instance).node == call.agent
}

/// Those on the node of the client, if there are any. The others only know its address as a source.
fn prefer_own_node(call: &Call, mut found: Vec<ResolvedInstance>) -> Vec<ResolvedInstance> {
    if found.iter().any(|instance| is_on_node(instance, call)) {
        found.retain(|instance| is_on_node(instance, call));
    }
    found
}

/// Lets a write run again if the index has services that are newer than its view, and may have replaced those there.
pub(crate) fn ensure_in_view(view: &View, keys: &[InstanceKey]) -> Result<(), Refusal> {
    let is_newer = |key: &InstanceKey| view.may_change(key) && view.0.referenced_instance(key).is_none();
    if keys.iter().any(is_newer) {
        Err(Refusal::outdated())
    } else {
        Ok(())
    }
}

fn keys(
    call: &Call,
    view: &View,
    table: fn(&Entries) -> &Table,
    first: &str,
    second: Option<&str>,
) -> Vec<InstanceKey> {
    let entries = call.shared.index.entries();
    // A comparison may have removed the old row of a renamed service, and not yet reached the new row.
    if entries.has_outdated_services() {
        return table(&entries)
            .get_since(view.0.revision(), first, second)
            .cloned()
            .collect();
    }
    table(&entries).get(first, second).cloned().collect()
}

/// Refuses an id that several other nodes have. A service is listed once for each address of its program.
fn only_one(
    mut others: impl Iterator<Item = ResolvedInstance>,
    id: &str,
    node: &str,
) -> Result<Option<ResolvedInstance>, Refusal> {
    let first = others.next();
    if first
        .as_ref()
        .is_some_and(|first| others.any(|other| other.key() != first.key()))
    {
        // Clients register again after a 404.
        return Err(Refusal::not_found(format!(
            "Unknown ID {id:?} on the node {node}. Several other nodes have it: send the request from one of them."
        )));
    }
    Ok(first)
}
