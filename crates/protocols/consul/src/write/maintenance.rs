//! The maintenance of services and nodes. It disables instances, so that it applies to all APIs.

use std::sync::Arc;

use http::StatusCode;
use quorate_consul_mapping::{
    attributes::{self, Attributes, ServiceId},
    names,
};
use quorate_model::{Availability, ResolvedInstance};

use super::{
    edit::Edit,
    plan::{Plan, execute},
};
use crate::{
    call::Call,
    lookup,
    mapping::checks::{NODE_MAINTENANCE, SERVICE_MAINTENANCE},
    refusal::Refusal,
};

/// Begins or ends the maintenance of a service.
pub(crate) async fn service(call: Arc<Call>) -> Result<(), Refusal> {
    call.required("Missing service ID")?;
    let reason = call.parameters.maintenance()?;
    execute(&call, |plan| plan_service(plan, reason.clone())).await
}

async fn plan_service(mut plan: Plan<'_>, maintenance: Option<String>) -> Result<Plan<'_>, Refusal> {
    let id = &plan.call.argument;
    let found = lookup::service_to_change(plan.call, &plan.view, id).await?;
    let instance = found.ok_or_else(|| Refusal::not_found(format!("No service registered with ID {id:?}")))?;
    plan.call.authorize(instance.key()).await?;
    apply(
        &mut plan,
        &instance,
        &Attributes {
            maintenance,
            ..current(&instance)
        },
    )?;
    Ok(plan)
}

/// Begins or ends the maintenance of the client's node.
pub(crate) async fn node(call: Arc<Call>) -> Result<(), Refusal> {
    let reason = call.parameters.maintenance()?;
    execute(&call, |plan| plan_node(plan, &call.agent, reason.clone())).await
}

/// The record comes last, so that it shows the maintenance when all services do.
async fn plan_node<'a>(mut plan: Plan<'a>, node: &str, reason: Option<String>) -> Result<Plan<'a>, Refusal> {
    let is_in_node_maintenance = reason.is_some();
    let key = attributes::node_key(node)?;
    let mut record = plan.edit_or_create(&key, &ServiceId::new(node, "")).await?;
    plan.require_none_added(|set| set.node = Some(names::encode(node, false)));
    let services: Vec<_> = plan
        .view
        .changeable(&lookup::keys_on(plan.call, &plan.view, node, None))
        .collect();
    for instance in services.iter().filter(|instance| Attributes::of(instance).is_some()) {
        let attributes = current(instance);
        let has_changed = attributes.is_in_node_maintenance != is_in_node_maintenance;
        if has_changed && !is_set_by_operator(instance) && plan.has_room_for(instance.spec()) {
            apply(
                &mut plan,
                instance,
                &Attributes {
                    is_in_node_maintenance,
                    ..attributes
                },
            )?;
        }
    }
    record.attributes.maintenance = reason;
    record.availability = Some(availability(&record.attributes));
    plan.store(&key, &record)?;
    Ok(plan)
}

/// Ends the maintenance that a check on a node stands for. Other ids have no effect.
pub(super) async fn remove_check<'a>(mut plan: Plan<'a>, node: &str, check_id: &str) -> Result<Plan<'a>, Refusal> {
    if check_id == NODE_MAINTENANCE {
        plan.call.wait_for_index(&plan.view).await;
        let mut disabled = lookup::keys_on(plan.call, &plan.view, node, None);
        disabled.retain(|key| {
            plan.view
                .0
                .referenced_instance(key)
                .is_some_and(|it| current(&it).is_in_node_maintenance)
        });
        if !disabled.iter().all(|key| plan.view.may_change(key)) {
            let text = "Permission denied: the token needs `register` for all services in the maintenance of the node";
            return Err(Refusal::new(StatusCode::FORBIDDEN, text));
        }
        if !disabled.is_empty() || plan.view.node(node).is_in_maintenance() {
            return plan_node(plan, node, None).await;
        }
    }
    if let Some(id) = check_id.strip_prefix(SERVICE_MAINTENANCE) {
        let found = lookup::to_change(
            plan.call,
            &plan.view,
            &lookup::keys_on(plan.call, &plan.view, node, Some(id)),
        )
        .await?;
        if let Some(instance) = lookup::single(found)? {
            apply(
                &mut plan,
                &instance,
                &Attributes {
                    maintenance: None,
                    ..current(&instance)
                },
            )?;
        }
    }
    Ok(plan)
}

/// Applies the maintenance of a node to a service that is registered there.
pub(super) fn join_node(edit: &mut Edit, before: Option<&ResolvedInstance>) {
    if before.is_some_and(is_set_by_operator) {
        return;
    }
    edit.attributes.maintenance = before.and_then(|before| current(before).maintenance);
    edit.attributes.is_in_node_maintenance = true;
    edit.availability = Some(Availability::Disabled);
}

/// The availability that a service keeps under a new name. A drain with a time limit ends at once.
pub(super) fn inherited(renamed: &ResolvedInstance) -> Option<Availability> {
    let instance = &renamed.instance;
    let kept = instance
        .drains_until()
        .map_or(instance.availability(), |_| Availability::Disabled);
    (kept != Availability::Enabled).then_some(kept)
}

/// Whether an operator has drained or disabled an instance. The maintenance of its node leaves it so.
fn is_set_by_operator(instance: &ResolvedInstance) -> bool {
    instance.instance.availability() != Availability::Enabled && !current(instance).is_in_maintenance()
}

/// The attributes of an instance. `quorate enable` ends a maintenance without changing the stored ones.
fn current(instance: &ResolvedInstance) -> Attributes {
    let mut attributes = Attributes::of(instance).unwrap_or_default();
    if instance.instance.availability() == Availability::Enabled {
        attributes.maintenance = None;
        attributes.is_in_node_maintenance = false;
    }
    attributes
}

fn availability(attributes: &Attributes) -> Availability {
    if attributes.is_in_maintenance() {
        Availability::Disabled
    } else {
        Availability::Enabled
    }
}

/// Stores the attributes and the availability that follows from them. In this order, a disabled instance always has
/// its reason, also if the writes are sent one by one.
fn apply(plan: &mut Plan<'_>, instance: &ResolvedInstance, attributes: &Attributes) -> Result<(), Refusal> {
    let wanted = availability(attributes);
    plan.read(instance.key());
    if wanted == Availability::Disabled {
        plan.set_attributes(instance, attributes)?;
    }
    if wanted != instance.instance.availability() {
        plan.set_availability(instance.key(), wanted);
    }
    if wanted == Availability::Enabled {
        plan.set_attributes(instance, attributes)?;
    }
    Ok(())
}
