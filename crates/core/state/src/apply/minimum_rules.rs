//! The minimum of available instances: rejects drains, disables and overrides that would leave too few.
//!
//! Only a change that lowers the number is rejected. An unavailable instance can therefore always be taken out.
//!
//! A check in a client would let two simultaneous drains both take the last spare instance. The drain of a process
//! itself is never refused: it stops anyway.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{
    AnyOverrideTarget, Availability, Instance, InstanceKey, NamespaceName, Override, OverrideSpec, ServiceKey, limits,
    old_rules,
};

use crate::{Event, Mutation, Rejection, Shortfall, State, overrides::Overrides};

/// The services that a rejection names. Further ones would not fit into the message of an error.
const NAMED_MAX: usize = 8;

/// The instances that the check of one override of a zone examines. That takes some ten milliseconds, in which the
/// member applies nothing else.
const EXAMINED_MAX: usize = 131_072;

/// The available instances of the services that the mutations of one entry take instances from. A service is counted
/// once, and the events of the entry keep its number current. Overrides do not change within such an entry.
#[derive(Debug, Default)]
pub(super) struct AvailableCounts {
    /// By the service, and by whether only instances with a port count, which may change within the entry.
    counts: BTreeMap<(ServiceKey, bool), usize>,
    /// The number of events that `counts` includes.
    seen: usize,
}

impl AvailableCounts {
    /// Rejects a drain or disable without a generation that would leave fewer instances than the minimum. `events` are
    /// those of the entry so far.
    pub(super) fn check(&mut self, state: &State, mutation: &Mutation, events: &[Event]) -> Result<(), Rejection> {
        match mutation {
            Mutation::SetAvailability {
                key,
                availability: Availability::Draining | Availability::Disabled,
                generation: None,
                ..
            } => self.check_instance(state, key, events),
            Mutation::SetAvailability { .. }
            | Mutation::ForceAvailability { .. }
            | Mutation::Register { .. }
            | Mutation::Update { .. }
            | Mutation::Deregister { .. }
            | Mutation::ReportCheck { .. } => Ok(()),
        }
    }

    fn check_instance(&mut self, state: &State, key: &InstanceKey, events: &[Event]) -> Result<(), Rejection> {
        let service = key.service_key();
        let required = usize::from(state.min_available(&service).get());
        let needs_port = state.minimum_needs_port(&service);
        let overrides = state.overrides().of_service(&service);
        let with_copies = counts_copies(state);
        let counts = |instance: &Instance| {
            (with_copies || instance.origin().is_none()) && overrides.counts_as_available(instance, needs_port)
        };
        if required == 0 || !state.catalog().instance(key).is_some_and(|instance| counts(instance)) {
            return Ok(());
        }
        self.follow(state, events);
        let count = self.counts.entry((service.clone(), needs_port));
        // The mutations of one entry cannot take a larger number below the minimum.
        let remaining = count
            .or_insert_with(|| state.counted_available_up_to(&service, required + limits::BATCH_ITEMS_MAX, with_copies))
            .saturating_sub(1);
        reject((remaining < required).then(|| shortfall(&service, remaining, required)))
    }

    fn follow(&mut self, state: &State, events: &[Event]) {
        for event in events.iter().skip(self.seen) {
            let Some(service) = event.instance_key().map(InstanceKey::service_key) else {
                continue;
            };
            let overrides = state.overrides().of_service(&service);
            for ((_, needs_port), count) in self.counts.range_mut((service.clone(), false)..=(service, true)) {
                let counts = |instance: &Arc<Instance>| overrides.counts_as_available(instance, *needs_port);
                let [before, after] = [event.instance_before(), event.instance_after()]
                    .map(|instance| usize::from(instance.is_some_and(counts)));
                *count = (*count + after).saturating_sub(before);
            }
        }
        self.seen = events.len();
    }
}

/// From level 4 on, a copy does not replace a local instance: its source may be draining it at the same time.
fn counts_copies(state: &State) -> bool {
    state.feature_level() < old_rules::CLAIMS
}

/// Rejects an override that would leave a service fewer instances than its minimum. An override of a version must also
/// leave at least one instance.
pub(super) fn check_override(state: &State, spec: &OverrideSpec) -> Result<(), Rejection> {
    let mut after = state.overrides().clone();
    let target = spec.target();
    after.put(&Arc::new(Override::new(spec.clone(), state.revision(), 0, None)));
    match target.service_key() {
        Some(service) => check_service(state, &after, &service, target.is_version().into()),
        None => check_namespace(state, &after, target.namespace()),
    }
}

/// Rejects the removal of an override that would uncover the weight 0, and leave fewer instances than the minimum.
pub(super) fn check_clearing(state: &State, target: &AnyOverrideTarget) -> Result<(), Rejection> {
    if state.feature_level() < old_rules::TRAFFIC {
        return Ok(());
    }
    let mut after = state.overrides().clone();
    let service = after.remove(target).and(target.service_key());
    service.map_or(Ok(()), |service| check_service(state, &after, &service, 0))
}

fn check_service(state: &State, after: &Overrides, key: &ServiceKey, at_least: u16) -> Result<(), Rejection> {
    let required = state.min_available(key).get().max(at_least);
    reject(compare(state, after, key, required, &mut 0))
}

/// The sender may operate the whole namespace, so the rejection may name each service.
fn check_namespace(state: &State, after: &Overrides, namespace: &NamespaceName) -> Result<(), Rejection> {
    let mut shortfalls = Vec::new();
    let mut examined = 0;
    for (key, minimum) in state.minimums_in(namespace) {
        if examined > EXAMINED_MAX {
            reject(shortfalls)?;
            let reason = "too many instances have to be checked against the minimums of their services: override the \
                          zone for each service, or force the change";
            return Err(Rejection::Invalid {
                reason: reason.to_owned(),
            });
        }
        shortfalls.extend(compare(state, after, key, minimum.get(), &mut examined));
    }
    reject(shortfalls)
}

/// The shortfall of a service if the overrides `after` replace the current overrides. Stops at the required number.
fn compare(
    state: &State,
    after: &Overrides,
    key: &ServiceKey,
    required: u16,
    examined: &mut usize,
) -> Option<Shortfall> {
    let before = state.overrides().of_service(key);
    let after = after.of_service(key);
    let needs_port = state.minimum_needs_port(key);
    let service = state.catalog().service(key)?;
    let mut judge = |required: u16, with_copies: bool| {
        let mut current = 0;
        let mut remaining = 0;
        let required = usize::from(required);
        for instance in service.instances() {
            if remaining >= required {
                break;
            }
            *examined += 1;
            if with_copies || instance.origin().is_none() {
                current += usize::from(before.counts_as_available(instance, needs_port));
                remaining += usize::from(after.counts_as_available(instance, needs_port));
            }
        }
        (remaining < current.min(required)).then(|| shortfall(key, remaining, required))
    };
    if counts_copies(state) || !state.has_copies() {
        return judge(required, true);
    }
    // The second count protects a service that depends on its copies from an override that disables them.
    judge(state.min_available(key).get(), false).or_else(|| judge(required, true))
}

fn shortfall(service: &ServiceKey, remaining: usize, required: usize) -> Shortfall {
    let [remaining, required] = [remaining, required].map(|count| u32::try_from(count).unwrap_or(u32::MAX));
    Shortfall {
        service: service.clone(),
        remaining,
        required,
    }
}

/// Returns a rejection unless there are no shortfalls.
fn reject(shortfalls: impl IntoIterator<Item = Shortfall>) -> Result<(), Rejection> {
    let mut shortfalls = shortfalls.into_iter();
    let services: Vec<Shortfall> = shortfalls.by_ref().take(NAMED_MAX).collect();
    if services.is_empty() {
        return Ok(());
    }
    let more = u32::try_from(shortfalls.count()).unwrap_or(u32::MAX);
    Err(Rejection::BelowMinimum { services, more })
}
