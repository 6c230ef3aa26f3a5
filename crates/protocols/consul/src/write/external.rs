//! `/v1/catalog/register` and `deregister`: nodes, services and checks without an agent.

use std::{collections::BTreeMap, sync::Arc};

use axum::response::IntoResponse;
use http::header::CONTENT_TYPE;
use quorate_consul_mapping::{
    attributes::{self, Attributes, ServiceId},
    names,
};
use quorate_model::{Address, InstanceKey, ResolvedInstance};

use super::{
    checks,
    edit::Edit,
    maintenance,
    plan::{Plan, execute},
    services,
};
use crate::{
    call::Call,
    lookup,
    read::catalog::may_read_node,
    refusal::Refusal,
    request::external::{Deregistration, Registration},
};

/// Registers a node, and optionally a service and checks there.
pub(crate) async fn register(call: Arc<Call>) -> Result<impl IntoResponse, Refusal> {
    let registration = Registration::parse(&call, call.fields().await?)?;
    execute(&call, |plan| plan_registration(plan, &registration)).await?;
    Ok(confirmed())
}

async fn plan_registration<'a>(mut plan: Plan<'a>, registration: &Registration) -> Result<Plan<'a>, Refusal> {
    let Registration {
        node,
        service,
        service_checks,
        ..
    } = registration;
    let name = &lookup::recorded_name(plan.call, &plan.view, &node.name);
    let mut others: BTreeMap<InstanceKey, Edit> = BTreeMap::new();
    for check in service_checks {
        let instance = checked_service(&plan, &node.name, &check.service_id).await?;
        let edit = plan.edit(&instance).await?;
        others.entry(instance.key().clone()).or_insert(edit).put_check(check);
    }
    if let Some(service) = service {
        plan.call
            .authorize(&ServiceId::new(name, &service.id).key(&service.name)?)
            .await?;
    }
    let record = edit_record(&mut plan, name, registration).await?;
    let before = plan.view.node(name).address;
    let address = record.as_ref().map_or(&before, |record| &record.node_address).clone();
    if address != before {
        let is_replaced = |instance: &ResolvedInstance| {
            others.contains_key(instance.key())
                || service.as_ref().is_some_and(|new| new.id == ServiceId::of(instance).id)
        };
        move_services(&mut plan, name, &address, is_replaced).await?;
    }
    // After the services, so that a further entry still finds that the node has moved.
    if let Some(record) = &record {
        plan.store(&attributes::node_key(name)?, record)?;
    }
    if let Some(service) = service {
        let define = |edit: &mut Edit| {
            edit.node_address.clone_from(&address);
            edit.define(service);
        };
        services::put(&mut plan, name, service, define).await?;
    }
    for (key, edit) in &mut others {
        edit.node_address.clone_from(&address);
        plan.store(key, edit)?;
    }
    Ok(plan)
}

/// The service to which a check is added.
async fn checked_service(plan: &Plan<'_>, node: &str, id: &str) -> Result<ResolvedInstance, Refusal> {
    let recorded = lookup::recorded_name(plan.call, &plan.view, node);
    lookup::wait_unless_own(plan.call, &plan.view, &recorded, id).await;
    let found = lookup::to_change(
        plan.call,
        &plan.view,
        &lookup::keys_on(plan.call, &plan.view, &recorded, Some(id)),
    )
    .await?;
    let found = found.into_iter().find(|instance| Attributes::of(instance).is_some());
    found.ok_or_else(|| {
        Refusal::internal(format!(
            "failed inserting check: Missing service registration on node {node:?}"
        ))
    })
}

/// The new record of the node, unless it stays as it is.
async fn edit_record(plan: &mut Plan<'_>, name: &str, registration: &Registration) -> Result<Option<Edit>, Refusal> {
    let Registration {
        node,
        node_checks,
        skips_node_update,
        ..
    } = registration;
    let call = plan.call;
    // This comes first, so that the response does not reveal whether it exists.
    authorize_node(plan, name).await?;
    let keeps_node =
        *skips_node_update && (plan.view.record(name).is_some() || lookup::has_services(call, &plan.view, name).await);
    if keeps_node && node_checks.is_empty() {
        return Ok(None);
    }
    if !keeps_node && node.address.is_empty() {
        return Err(Refusal::internal("Must provide address if SkipNodeUpdate is not set"));
    }
    let key = attributes::node_key(name)?;
    if plan.view.record(name).is_none() {
        // Another request may be creating the node in another letter case.
        plan.require_none_added(|set| (set.namespace, set.node) = (key.namespace.clone(), Some(key.id.to_string())));
    }
    let mut edit = plan.edit_or_create(&key, &ServiceId::new(name, "")).await?;
    if !keeps_node {
        edit.define_node(node);
    }
    for check in node_checks {
        edit.put_check(check);
    }
    Ok(Some(edit))
}

/// Refuses a client that may neither read nor change a node. A service shows its node to its readers.
async fn authorize_node(plan: &Plan<'_>, name: &str) -> Result<(), Refusal> {
    let call = plan.call;
    let view = &plan.view;
    if name == call.agent || may_read_node(call, view, name) {
        return Ok(());
    }
    let key = attributes::node_key(name)?;
    if !view.may_change(&key) {
        call.wait_for_index(view).await;
        if may_read_node(call, view, name) {
            return Ok(());
        }
    }
    call.authorize(&key).await
}

/// Stores the new address of a node in the services that use it.
async fn move_services(
    plan: &mut Plan<'_>,
    node: &str,
    address: &str,
    is_replaced: impl Fn(&ResolvedInstance) -> bool,
) -> Result<(), Refusal> {
    let parsed = Address::from_input(address)?;
    plan.require_none_added(|set| set.node = Some(names::encode(node, false)));
    let on_node: Vec<_> = plan
        .view
        .changeable(&lookup::keys_on(plan.call, &plan.view, node, None))
        .collect();
    for instance in on_node {
        let follows = || Attributes::of(&instance).is_some_and(|attributes| attributes.uses_node_address);
        let has_moved = instance.spec().endpoints().as_slice()[0].address == parsed;
        if !has_moved && follows() && !is_replaced(&instance) && plan.has_room(false) {
            let mut edit = plan.edit(&instance).await?;
            address.clone_into(&mut edit.node_address);
            plan.store(instance.key(), &edit)?;
        }
    }
    Ok(())
}

/// Removes a service, a check or a whole node.
pub(crate) async fn deregister(call: Arc<Call>) -> Result<impl IntoResponse, Refusal> {
    let deregistration = Deregistration::parse(&call, call.fields().await?)?;
    execute(&call, |plan| plan_deregistration(plan, &deregistration)).await?;
    Ok(confirmed())
}

async fn plan_deregistration<'a>(mut plan: Plan<'a>, deregistration: &Deregistration) -> Result<Plan<'a>, Refusal> {
    let (
        call,
        Deregistration {
            node,
            service_id,
            check_id,
        },
    ) = (plan.call, deregistration);
    // The removal of a service that the client may only read has to be refused, and must not succeed as one of nothing.
    match service_id {
        Some(id) => lookup::wait_unless_own(call, &plan.view, node, id).await,
        None => call.wait_for_index(&plan.view).await,
    }
    let recorded = lookup::recorded_name(call, &plan.view, node);
    let has_service =
        service_id.is_some() && !lookup::keys_on(call, &plan.view, node, service_id.as_deref()).is_empty();
    let node = if has_service { node } else { &recorded };
    // This comes first, so that the response does not reveal whether the node exists.
    if service_id.is_none() {
        authorize_node(&plan, node).await?;
    }
    if let (None, Some(id)) = (service_id, check_id) {
        let found = lookup::to_change(call, &plan.view, &lookup::check_on(call, &plan.view, node, id)).await?;
        if found.is_empty() {
            return maintenance::remove_check(plan, node, id).await;
        }
        lookup::ensure_check_in_view(&found, id)?;
        checks::remove(&mut plan, &found, id).await?;
        return Ok(plan);
    }
    let mut keys = lookup::keys_on(call, &plan.view, node, service_id.as_deref());
    lookup::ensure_in_view(&plan.view, &keys)?;
    if service_id.is_none() {
        plan.require_none_added(|set| set.node = Some(names::encode(node, false)));
        if let Some(record) = attributes::node_key(node).ok().and_then(|key| plan.read(&key)) {
            // Before the services are removed.
            call.authorize(record.key()).await?;
            keys.push(record.key().clone());
        }
    }
    let mut removed = lookup::to_change(call, &plan.view, &keys).await?;
    if service_id.is_some() {
        removed = lookup::single(removed)?.into_iter().collect();
    }
    for instance in &removed {
        plan.remove(instance);
    }
    Ok(plan)
}

fn confirmed() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], "true")
}
