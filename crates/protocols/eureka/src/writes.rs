//! Registrations, heartbeats, and changes of registered instances.

use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use quorate_gateway::{Failure as _, Reason, RequestBody};
use quorate_model::{
    Availability, CheckOutput, Consistency, Health, Instance, InstanceKey, InstancePatch, InvalidValue, Lifetime,
    Patch, Permission, Precondition, Renewal, ServiceAction, Takeover, Verdict,
};
use quorate_registry::ReadableCatalog;
use quorate_state::{AtomicBatch, Condition, Exemption, Mutation, Operation};

use crate::{
    attributes::Attributes,
    metadata,
    refusal::Refusal,
    registration::{CHECK, OWNER, Registration},
    request::Request,
    status::Status,
};

/// The attempts of a write whose instance changes meanwhile. Each failure is the success of another write.
const ATTEMPTS_MAX: usize = 64;

/// `POST apps/APP`
pub(crate) async fn register(request: &Request<'_>, body: RequestBody) -> Result<Response, Refusal> {
    authorize(request, ServiceAction::Register).await?;
    let registration = Registration::parse(&request.service()?, request.body(body).await?.bytes())?;
    let now_ms = request.call.registry().clock().wall_ms();
    let plan = |before: Option<&Instance>, _: &ReadableCatalog| plan_registration(&registration, before, now_ms);
    let was_outdated = !change(request, &registration.key, plan).await?;
    if was_outdated {
        renew(request, &registration.key, Consistency::Stale).await?;
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The mutations for a registration. None if the stored one is newer.
pub(crate) fn plan_registration(
    registration: &Registration,
    before: Option<&Instance>,
    now_ms: u64,
) -> Result<Vec<Mutation>, Refusal> {
    let (
        key,
        Attributes {
            status, dirty_at_ms, ..
        },
    ) = (&registration.key, &registration.attributes);
    let mut stored = before.and_then(Attributes::of).unwrap_or_default();
    if let Some(live) = before.filter(|before| before.lapse().is_none() || before.origin().is_some()) {
        require_own(Some(live))?;
        if live.lease().is_some() && dirty_at_ms.is_some() && *dirty_at_ms < stored.dirty_at_ms {
            return Ok(Vec::new());
        }
    }
    // A client ends only the drain that its own status has begun.
    let availability = before.map_or(Availability::Enabled, Instance::availability);
    let was_own_drain = stored.drains_itself && availability == Availability::Draining;
    let status = status.overridden(stored.has_up_override);
    stored.drains_itself = status == Status::OutOfService && (was_own_drain || availability == Availability::Enabled);
    let register = Mutation::Register {
        key: key.clone(),
        spec: registration.spec(&stored)?,
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Ttl(registration.ttl),
        registered_at_ms: now_ms,
    };
    let mut mutations = vec![register, report(key, status)];
    match (was_own_drain, stored.drains_itself) {
        (false, true) => mutations.push(set_availability(key, Availability::Draining)),
        (true, false) => mutations.push(set_availability(key, Availability::Enabled)),
        _ => {}
    }
    Ok(mutations)
}

/// `PUT apps/APP/ID`. After 404, the client registers again.
pub(crate) async fn heartbeat(request: &Request<'_>) -> Result<Response, Refusal> {
    authorize(request, ServiceAction::Register).await?;
    let key = request.instance()?;
    let dirty_at_ms = request.parameter("lastDirtyTimestamp").map(|text| text.parse::<i64>());
    let dirty_at_ms = dirty_at_ms.transpose();
    let dirty_at_ms = dirty_at_ms.map_err(|_| InvalidValue::new("lastDirtyTimestamp", "it is not an integer"))?;
    // This member may lag behind a registration through another one.
    for consistency in [Consistency::Stale, Consistency::Linearizable] {
        let stored = renew(request, &key, consistency).await?;
        if stored.is_some_and(|stored| stored.dirty_at_ms.is_none() || dirty_at_ms <= stored.dirty_at_ms) {
            return Ok(StatusCode::OK.into_response());
        }
    }
    Err(Refusal::not_found())
}

/// Renews the lease of an instance of this API, and returns its attributes. None if it lacks one of these.
async fn renew(
    request: &Request<'_>,
    key: &InstanceKey,
    consistency: Consistency,
) -> Result<Option<Attributes>, Refusal> {
    let call = request.call;
    let registry = request.call.registry();
    let found = registry
        .read_catalog(consistency, call.time_left())
        .await?
        .value
        .instance(key);
    let own = found.filter(|found| is_own(&found.instance));
    let Some((lease, own)) = own.and_then(|own| Some((own.lease()?, own))) else {
        return Ok(None);
    };
    let renewed = registry
        .leases()
        .renew_leases(vec![(lease, None)], call.time_left())
        .await?;
    let exists = renewed.value.iter().any(|it| it.renewal != Renewal::Unknown);
    Ok(Attributes::of(&own.instance).filter(|_| exists))
}

/// `DELETE apps/APP/ID`
///
/// The Java client does not repeat this request after a 503, so its instance then stays until its lease lapses.
pub(crate) async fn deregister(request: &Request<'_>) -> Result<Response, Refusal> {
    authorize(request, ServiceAction::Register).await?;
    let plan = |before: Option<&Instance>, _: &ReadableCatalog| {
        let key = require_own(before)?.key().clone();
        Ok(vec![Mutation::Deregister { key, generation: None }])
    };
    change(request, &request.instance()?, plan).await?;
    Ok(StatusCode::OK.into_response())
}

/// `PUT apps/APP/ID/status?value=`
///
/// Every value but `UP` disables the instance. That outlasts registrations and lapses, but not its removal.
pub(crate) async fn set_status(request: &Request<'_>) -> Result<Response, Refusal> {
    authorize(request, ServiceAction::SetAvailability).await?;
    let missing = || InvalidValue::new("status", "add the parameter value, such as ?value=OUT_OF_SERVICE");
    let is_up = request.parameter("value").ok_or_else(missing)?.parse::<Status>()? == Status::Up;
    let plan = |before: Option<&Instance>, catalog: &ReadableCatalog| {
        let before = require_own(before)?;
        if !is_up {
            return Ok(vec![set_availability(before.key(), Availability::Disabled)]);
        }
        // As in Eureka, an instance that is up gets no override.
        if before.availability() == Availability::Enabled && passes_own_check(before) {
            return Ok(Vec::new());
        }
        // The check passes as well: some clients register as `STARTING`, and then only set their status.
        plan_enabling(before, catalog, Status::Up, true)
    };
    change(request, &request.instance()?, plan).await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE apps/APP/ID/status`. The registered status applies again, or `?value=UP` until the next registration.
pub(crate) async fn clear_status(request: &Request<'_>) -> Result<Response, Refusal> {
    authorize(request, ServiceAction::SetAvailability).await?;
    // Other values would last for longer than in Eureka, where `UNKNOWN` makes the client register again.
    let is_up = request
        .parameter("value")
        .is_some_and(|value| value.eq_ignore_ascii_case(Status::Up.as_str()));
    let plan = |before: Option<&Instance>, catalog: &ReadableCatalog| {
        let before = require_own(before)?;
        let stored = Attributes::of(before).unwrap_or_default();
        let has_override = stored.has_up_override || before.availability() != Availability::Enabled;
        if !has_override && is_up {
            return Ok(Vec::new());
        }
        plan_enabling(before, catalog, if is_up { Status::Up } else { stored.status }, false)
    };
    change(request, &request.instance()?, plan).await?;
    Ok(StatusCode::OK.into_response())
}

/// The mutations that give an instance a status, and store or remove the override `UP`.
fn plan_enabling(
    before: &Instance,
    catalog: &ReadableCatalog,
    status: Status,
    has_up_override: bool,
) -> Result<Vec<Mutation>, Refusal> {
    let key = before.key();
    let mut mutations = vec![set_availability(key, Availability::Enabled)];
    let Some(stored) = Attributes::of(before) else {
        return Ok(mutations);
    };
    let changes_check = passes_own_check(before) == status.is_critical();
    // An operator may enable an instance, but does not report on its health. The registry refuses the removal of an
    // override that is in effect, because success would be a false response.
    let removes_override = stored.has_up_override && status != Status::Up;
    if !removes_override && !catalog.may_register(&key.service_key()) {
        return Ok(mutations);
    }
    let drains_itself = status == Status::OutOfService;
    if drains_itself {
        mutations = vec![set_availability(key, Availability::Draining)];
    }
    if stored.has_up_override != has_up_override || stored.drains_itself || drains_itself {
        let attributes = Attributes {
            drains_itself,
            has_up_override,
            ..stored
        };
        let mut parts = before.spec().clone().into_parts();
        metadata::store(&mut parts, attributes, [])?;
        let patch = InstancePatch {
            metadata: Some(parts.metadata),
            ..InstancePatch::default()
        };
        let key = key.clone();
        let generation = None;
        mutations.push(Mutation::Update { key, generation, patch });
    }
    mutations.extend(changes_check.then(|| report(key, status)));
    Ok(mutations)
}

/// The health of the instance also depends on other checks, such as those of its node.
fn passes_own_check(instance: &Instance) -> bool {
    let mut checks = instance.checks();
    checks.any(|(check, state)| check.name == *CHECK && state.health == Health::Passing)
}

/// `PUT apps/APP/ID/metadata?KEY=VALUE`
pub(crate) async fn set_metadata(request: &Request<'_>) -> Result<Response, Refusal> {
    authorize(request, ServiceAction::Register).await?;
    let plan = |before: Option<&Instance>, _: &ReadableCatalog| {
        let before = require_own(before)?;
        // Without attributes, the next heartbeat makes the client register again.
        let attributes = Attributes::of(before).ok_or_else(Refusal::not_found)?;
        let mut parts = before.spec().clone().into_parts();
        metadata::store(&mut parts, attributes, request.parameters().into_owned())?;
        let patch = InstancePatch {
            version: parts.version.map_or(Patch::Clear, Patch::Set),
            weight: Some(parts.weight),
            locality: Some(parts.locality),
            metadata: Some(parts.metadata),
            ..InstancePatch::default()
        };
        let key = before.key().clone();
        let generation = None;
        Ok(vec![Mutation::Update { key, generation, patch }])
    };
    change(request, &request.instance()?, plan).await?;
    Ok(StatusCode::OK.into_response())
}

/// Refuses a caller without a permission for the application, before the response can depend on its instances.
async fn authorize(request: &Request<'_>, action: ServiceAction) -> Result<(), Refusal> {
    let call = request.call;
    let permission = Permission::Service(action, request.service()?);
    let authorizing = call
        .registry()
        .authorize(permission, Consistency::Stale, call.time_left());
    Ok(authorizing.await?)
}

/// Reads an instance, and commits the planned mutations in one log entry unless the instance has changed meanwhile.
/// Returns whether there were any.
async fn change(
    request: &Request<'_>,
    key: &InstanceKey,
    plan: impl Fn(Option<&Instance>, &ReadableCatalog) -> Result<Vec<Mutation>, Refusal>,
) -> Result<bool, Refusal> {
    let call = request.call;
    let registry = request.call.registry();
    for _ in 0..ATTEMPTS_MAX {
        let catalog = registry
            .read_catalog(Consistency::Linearizable, call.time_left())
            .await?
            .value;
        let before = catalog.instance(key).map(|before| before.instance);
        let mutations = plan(before.as_deref(), &catalog)?;
        drop(catalog);
        if mutations.is_empty() {
            return Ok(false);
        }
        let unchanged = before.map(|before| Precondition::UnchangedSince(before.modify_revision()));
        let batch = AtomicBatch {
            key: None,
            conditions: vec![Condition::Instance(
                key.clone(),
                unchanged.unwrap_or(Precondition::Absent),
            )],
            operations: mutations.into_iter().map(Operation::Mutate).collect(),
        };
        match registry
            .writes()
            .write_atomic(batch, call.time_left())
            .await
            .map_err(Refusal::from)
        {
            Ok(written) => {
                call.wait_applied(written.header.revision).await;
                return Ok(true);
            }
            Err(refusal) if refusal.reason() == Reason::StaleGeneration => {}
            Err(refusal) => return Err(refusal),
        }
    }
    let text = "too many requests change this instance: try again";
    Err(Refusal::new(Reason::Overloaded, text))
}

fn is_own(instance: &Instance) -> bool {
    instance.spec().holder().owner.as_ref() == Some(&OWNER)
}

/// Refuses to change an instance of another API, whose owner would not notice and whose minimum would not apply.
fn require_own(instance: Option<&Instance>) -> Result<&Instance, Refusal> {
    let instance = instance.ok_or_else(Refusal::not_found)?;
    if let Some(origin) = instance.origin() {
        let key = instance.key();
        let origin = &origin.name;
        let text = format!("{key} is a copy from the origin {origin}: change it there, or use another id");
        return Err(Refusal::new(Reason::AlreadyExists, text));
    }
    if !is_own(instance) {
        let text = format!("{} was registered over another API: change it there", instance.key());
        return Err(Refusal::new(Reason::AlreadyExists, text));
    }
    Ok(instance)
}

fn report(key: &InstanceKey, status: Status) -> Mutation {
    let (verdict, output) = if status.is_critical() {
        // Below feature level 4, the output changes only together with the health, so it cannot name the status.
        (
            Verdict::Critical,
            "the client has registered as STARTING, DOWN or UNKNOWN",
        )
    } else {
        (Verdict::Passing, "")
    };
    Mutation::ReportCheck {
        key: key.clone(),
        generation: None,
        check: CHECK.clone(),
        verdict,
        output: CheckOutput::from_lossy(output),
    }
}

/// The minimum of the service does not apply.
fn set_availability(key: &InstanceKey, availability: Availability) -> Mutation {
    Mutation::ForceAvailability {
        key: key.clone(),
        availability,
        drain: None,
        exemption: Exemption::ForeignApi,
    }
}
