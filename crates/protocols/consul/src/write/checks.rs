//! `/v1/agent/check`: adds and removes checks, and records the results of TTL checks.

use std::sync::Arc;

use quorate_consul_mapping::attributes::{self, Attributes, ServiceId};
use quorate_gateway::{Error, Reason};
use quorate_model::{CheckName, ResolvedInstance, Verdict};

use super::{
    early_renewal,
    plan::{Plan, execute},
    store::has_result,
};
use crate::{
    call::Call,
    lookup,
    mapping::{checks, ttl::Timer},
    refusal::Refusal,
    request::check::{CheckDefinition, parse_status},
};

/// Adds a check to a service or to the node of the client.
pub(crate) async fn register(call: Arc<Call>) -> Result<(), Refusal> {
    let check = CheckDefinition::parse(call.fields().await?, true)?;
    execute(&call, |plan| plan_registration(plan, &check)).await
}

async fn plan_registration<'a>(mut plan: Plan<'a>, check: &CheckDefinition) -> Result<Plan<'a>, Refusal> {
    let call = plan.call;
    if check.service_id.is_empty() {
        let key = attributes::node_key(&call.agent)?;
        let mut edit = plan.edit_or_create(&key, &ServiceId::new(&call.agent, "")).await?;
        edit.put_check(check);
        plan.store(&key, &edit)?;
        return Ok(plan);
    }
    let found = lookup::service_to_change(call, &plan.view, &check.service_id).await?;
    let instance =
        found.ok_or_else(|| Refusal::internal(format!("ServiceID {:?} does not exist", check.service_id)))?;
    let mut edit = plan.edit(&instance).await?;
    edit.put_check(check);
    plan.mark_shared_ids(instance.key(), &ServiceId::of(&instance), &mut edit.attributes);
    plan.store(instance.key(), &edit)?;
    Ok(plan)
}

pub(crate) async fn deregister(call: Arc<Call>) -> Result<(), Refusal> {
    execute(&call, plan_deregistration).await
}

async fn plan_deregistration(mut plan: Plan<'_>) -> Result<Plan<'_>, Refusal> {
    let call = plan.call;
    let found = find(&plan).await?;
    remove(&mut plan, &found, &call.argument).await?;
    Ok(plan)
}

/// Removes the check with an id from instances.
pub(super) async fn remove(plan: &mut Plan<'_>, instances: &[ResolvedInstance], id: &str) -> Result<(), Refusal> {
    for instance in instances {
        if !plan.has_room(false) {
            break;
        }
        let mut edit = plan.edit(instance).await?;
        edit.remove_check(id);
        plan.store(instance.key(), &edit)?;
    }
    Ok(())
}

pub(crate) async fn pass(call: Arc<Call>) -> Result<(), Refusal> {
    report(&call, Verdict::Passing, call.parameters.get("note").unwrap_or_default()).await
}

pub(crate) async fn warn(call: Arc<Call>) -> Result<(), Refusal> {
    report(&call, Verdict::Warning, call.parameters.get("note").unwrap_or_default()).await
}

pub(crate) async fn fail(call: Arc<Call>) -> Result<(), Refusal> {
    report(
        &call,
        Verdict::Critical,
        call.parameters.get("note").unwrap_or_default(),
    )
    .await
}

/// Reports the result in the body.
pub(crate) async fn update(call: Arc<Call>) -> Result<(), Refusal> {
    let mut fields = call.fields().await?;
    let status = fields.text("Status")?;
    let output = fields.text("Output")?;
    fields.finish()?;
    let verdict = parse_status(&status);
    let verdict = verdict.ok_or_else(|| Refusal::bad_request(format!("Invalid check status: '{status}'")))?;
    report(&call, verdict, &output).await
}

async fn report(call: &Call, verdict: Verdict, output: &str) -> Result<(), Refusal> {
    // If the renewal fails, the report has the result.
    let renew = || async { Box::pin(renew_early(call, verdict, output)).await.unwrap_or(false) };
    let is_comparing = || call.shared.index.entries().has_outdated_services();
    tokio::select! {
        biased;
        result = execute(call, |plan| plan_report(plan, verdict, output)) => result,
        () = early_renewal::until_too_old(renew, is_comparing), if verdict != Verdict::Critical => {
            let text = "the TTL was renewed, but this member is busy with a large change: repeat the report";
            Err(Error::new(Reason::OutcomeUnknown, text).into())
        }
    }
}

/// Renews a check while this member is behind, for example with the writes of other callers. Returns `false` if
/// the report needs a log entry.
async fn renew_early(call: &Call, verdict: Verdict, output: &str) -> Result<bool, Refusal> {
    let plan = Plan::new(call, call.view()?, false);
    plan_report(plan, verdict, output).await?.commit_renewals().await
}

/// A repeated status only renews leases.
async fn plan_report<'a>(mut plan: Plan<'a>, verdict: Verdict, output: &str) -> Result<Plan<'a>, Refusal> {
    let id = &plan.call.argument;
    let foreign = lookup::foreign_ttl_checks(plan.call, &plan.view, id);
    if !foreign.is_empty() {
        for (instance, name) in foreign {
            plan_foreign_report(&mut plan, &instance, name, (verdict, output));
        }
        return Ok(plan);
    }
    for instance in find(&plan).await? {
        if !plan.has_room(true) {
            break;
        }
        let key = instance.key();
        let attributes = Attributes::of(&instance).unwrap_or_default();
        plan.call.authorize(key).await?;
        let name: CheckName = checks::name(&ServiceId::of(&instance).id, id).parse()?;
        let lease = instance.lease().filter(|_| attributes.has_ttl(name.as_str()));
        let lease = lease.ok_or_else(|| Refusal::internal(format!("CheckID {id:?} does not have associated TTL")))?;
        let mut needs_entry = !has_result(&instance, name.as_str(), verdict);
        let timers = Timer::needed_by(key, &attributes, instance.spec().checks());
        if let Some(timer) = timers.iter().find(|timer| timer.check == name.as_str()) {
            needs_entry |= plan.restart_timer(timer)?.is_none();
        }
        if needs_entry {
            plan.read(key);
            plan.report(key, name, verdict, output);
        } else if let Some(timer) = plan.view.0.check_timer(key, &name) {
            plan.renew(timer);
        }
        // The result comes first: a revival would show an expired check with its previous status.
        plan.restart(lease);
    }
    Ok(plan)
}

/// The lease of such an instance belongs to its agent, so a report renews only the timer of the check.
fn plan_foreign_report(plan: &mut Plan<'_>, instance: &ResolvedInstance, name: CheckName, result: (Verdict, &str)) {
    let key = instance.key();
    let (verdict, output) = result;
    let is_repeated = has_result(instance, name.as_str(), verdict);
    match plan.view.0.check_timer(key, &name) {
        Some(timer) if is_repeated => plan.renew(timer),
        None if is_repeated && verdict == Verdict::Critical => {}
        _ if plan.has_room(false) => {
            plan.read(key);
            plan.report(key, name, verdict, output);
        }
        _ => {}
    }
}

/// The instances with the check that the path names.
async fn find(plan: &Plan<'_>) -> Result<Vec<ResolvedInstance>, Refusal> {
    let id = plan.call.required("Missing check ID")?;
    let found = lookup::check_to_change(plan.call, &plan.view, id).await?;
    if found.is_empty() {
        // Programs for Consul before 1.11 register again, or retry, only after these words.
        let words = format!("CheckID {id:?} does not have associated TTL");
        return Err(Refusal::unknown_id("check", id).followed_by(&words));
    }
    Ok(found)
}
