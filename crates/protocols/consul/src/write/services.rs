//! `/v1/agent/service`: registers and removes services on the node of the client.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use quorate_consul_mapping::attributes::{Attributes, ServiceId};
use quorate_model::{Address, Endpoint, FeatureLevel, InstanceKey, Port, ResolvedInstance};

use super::{
    edit::Edit,
    maintenance,
    plan::{Plan, execute},
};
use crate::{call::Call, lookup, refusal::Refusal, request::service::ServiceDefinition};

/// The further addresses that a service remembers of its program: enough for a NAT gateway or a host with several.
const SOURCES_MAX: usize = 8;

/// How long a firewall that drops connections delays the registration of a service without a check.
const HOST_WAIT_MAX: Duration = Duration::from_millis(250);

pub(crate) async fn register(call: Arc<Call>) -> Result<(), Refusal> {
    let service = ServiceDefinition::parse(call.fields().await?)?;
    let replaces_checks = call.parameters.boolean("replace-existing-checks")?;
    let reached = reached_host(&call, &service).await;
    execute(&call, |plan| {
        plan_registration(plan, &service, replaces_checks, reached.as_ref())
    })
    .await
}

/// The address of the client, if it is that of a service without a check, and responds at its port. Only then is a later
/// silence evidence that the host is gone, and not the effect of a firewall.
async fn reached_host(call: &Call, service: &ServiceDefinition) -> Option<String> {
    let ip = call.admitted.address()?.ip().to_canonical();
    let host = ip.to_string();
    if ip.is_loopback() || !service.checks.is_empty() || !(service.address.is_empty() || service.address == host) {
        return None;
    }
    let endpoint = Endpoint {
        address: host.parse().ok()?,
        port: u32::from(service.port).try_into().ok()?,
        protocol: None,
    };
    let is_reached = call.shared.instances.reaches_host(&endpoint, HOST_WAIT_MAX).await;
    is_reached.then_some(host)
}

async fn plan_registration<'a>(
    mut plan: Plan<'a>,
    service: &ServiceDefinition,
    replaces_checks: bool,
    reached: Option<&String>,
) -> Result<Plan<'a>, Refusal> {
    let agent = &plan.call.agent;
    let node = node_of_same(&mut plan, service)?.unwrap_or_else(|| agent.clone());
    let reached = reached.filter(|_| plan.view.0.feature_level() >= FeatureLevel::HOST_CHECKS);
    let define = |edit: &mut Edit| {
        edit.define(service);
        edit.reached_host = reached.cloned();
        if replaces_checks {
            edit.retain_checks(&service.checks);
        }
    };
    put(&mut plan, &node, service, define).await?;
    Ok(plan)
}

/// The other node on which the same program is registered: with this name, id, port and address. The client then
/// connects from several addresses.
fn node_of_same(plan: &mut Plan<'_>, service: &ServiceDefinition) -> Result<Option<String>, Refusal> {
    let key = ServiceId::new(&plan.call.agent, &service.id).key(&service.name)?;
    let is_registered = plan.view.0.instance(&key).is_some();
    let Some((address, port)) = service.identifying_endpoint().filter(|_| !is_registered) else {
        return Ok(None);
    };
    let found = lookup::at_endpoint(plan.call, &plan.view, &key, &service.id, (&address, port));
    // Its name and its port may change, once the service knows this address of its program.
    let found = found.or_else(|| lookup::from_source(plan.call, &plan.view, &service.id, &address));
    if let Some(found) = &found {
        plan.read(&key);
        return Ok(Some(ServiceId::of(found).node));
    }
    require_none_at(plan, &key, (address, port));
    Ok(None)
}

fn require_none_at(plan: &mut Plan<'_>, key: &InstanceKey, endpoint: (Address, Port)) {
    plan.require_none_added(|set| {
        set.service = Some(key.service.clone());
        set.id = key.id.as_str().split_once(':').map(|(_, id)| id.to_owned());
        set.endpoint = Some(endpoint);
    });
}

/// Registers a service on a node. `define` changes its previous registration, or an empty one.
pub(super) async fn put(
    plan: &mut Plan<'_>,
    node: &str,
    service: &ServiceDefinition,
    define: impl FnOnce(&mut Edit),
) -> Result<(), Refusal> {
    let id = ServiceId::new(node, &service.id);
    let key = id.key(&service.name)?;
    let mut edit = plan.edit_or_create(&key, &id).await?;
    // The id may have belonged to a service with another name. One of others is no conflict.
    let mut replaced: Vec<_> = plan
        .view
        .changeable(&lookup::keys_on(plan.call, &plan.view, node, Some(&service.id)))
        .collect();
    replaced.retain(|instance| *instance.key() != key && Attributes::of(instance).is_some());
    let mut before = plan.view.0.instance(&key);
    if let (None, Some(renamed)) = (&before, replaced.first()) {
        // As in Consul, the checks and the maintenance belong to the id.
        edit = plan.edit(renamed).await?;
        edit.restart_recent_probes(
            plan.call
                .registry()
                .clock()
                .wall_ms()
                .saturating_sub(renamed.registered_at_ms()),
        );
        edit.availability = maintenance::inherited(renamed);
        before = Some(renamed.clone());
    }
    // A restarted program gets the full time of `DeregisterCriticalServiceAfter`.
    edit.restarts = !plan.is_continued
        && before
            .as_ref()
            .is_some_and(|before| edit.attributes.removal_times(before).next().is_some());
    define(&mut edit);
    plan.require_none_added(|set| {
        let parts = key.id.as_str().split_once(':');
        (set.node, set.id) = parts.map(|(node, id)| (node.to_owned(), id.to_owned())).unzip();
    });
    edit.attributes.has_shared_id |= replaced.iter().filter_map(Attributes::of).any(|old| old.has_shared_id);
    plan.mark_shared_ids(&key, &id, &mut edit.attributes);
    let agent = &plan.call.agent;
    let sources = &mut edit.attributes.sources;
    if !service.is_external && agent != node && !sources.contains(agent) {
        sources.insert(0, agent.clone());
        sources.truncate(SOURCES_MAX);
    }
    if plan.view.node(node).is_in_maintenance() {
        maintenance::join_node(&mut edit, before.as_ref());
    }
    if let Some(renamed) = before.filter(|before| *before.key() != key) {
        check_overrides(plan, &renamed, &key, &edit)?;
    }
    plan.store(&key, &edit)?;
    for instance in &replaced {
        plan.remove(instance);
    }
    Ok(())
}

/// An override names the service, and only an operator may set the override for the new name.
fn check_overrides(plan: &Plan<'_>, renamed: &ResolvedInstance, key: &InstanceKey, edit: &Edit) -> Result<(), Refusal> {
    let spec = edit.to_spec(plan.call.new_incarnation())?;
    if !plan.view.0.escapes_override(renamed, spec, &key.service_key()) {
        return Ok(());
    }
    let text = format!(
        "An override applies to {}, but not to {key}: keep the name, or ask an operator to clear the override or to set \
         it for the new name too (`quorate override list`)",
        renamed.key()
    );
    Err(Refusal::new(StatusCode::CONFLICT, text))
}

pub(crate) async fn deregister(call: Arc<Call>) -> Result<(), Refusal> {
    if call.argument.is_empty() {
        return Err(Refusal::internal("ServiceID missing"));
    }
    execute(&call, plan_deregistration).await
}

async fn plan_deregistration(mut plan: Plan<'_>) -> Result<Plan<'_>, Refusal> {
    let id = &plan.call.argument;
    let found = lookup::service_to_change(plan.call, &plan.view, id).await?;
    let instance = found.ok_or_else(|| Refusal::unknown_id("service", id))?;
    // Services that release 1 has registered have no marks yet.
    if let Some(mut attributes) = Attributes::of(&instance) {
        plan.mark_shared_ids(instance.key(), &ServiceId::of(&instance), &mut attributes);
    }
    plan.remove(&instance);
    Ok(plan)
}
