//! The minimum of available instances: rejects drains, disables and overrides that would leave too few.
//!
//! Only a change that lowers the number is rejected. An unavailable instance can therefore always be taken out.

use std::collections::BTreeMap;

use quorate_model::{
    Availability, Instance, InstanceKey, NamespaceName, OverrideSpec, OverrideTarget, ServiceKey, VersionOverrideSpec,
    ZoneName, limits,
};

use crate::{Event, Mutation, Rejection, Shortfall, State};

/// The services that a rejection names. Further ones would not fit into the message of an error.
const NAMED_MAX: usize = 8;

/// The instances that the check of one override of a zone examines. That takes some ten milliseconds, in which the
/// member applies nothing else.
const EXAMINED_MAX: usize = 131_072;

/// The available instances of the services that the mutations of one entry take instances from. A service is counted
/// once, and the events of the entry keep its number current. Overrides do not change within such an entry.
#[derive(Debug, Default)]
pub(super) struct AvailableCounts {
    counts: BTreeMap<ServiceKey, usize>,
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
        let counts = |instance: &Instance| state.overrides().of_service(&service).counts_as_available(instance);
        if required == 0 || !state.catalog().instance(key).is_some_and(|instance| counts(instance)) {
            return Ok(());
        }
        self.follow(state, events);
        let count = self.counts.entry(service.clone());
        // The mutations of one entry cannot take a larger number below the minimum.
        let remaining = count
            .or_insert_with(|| state.counted_available_up_to(&service, required + limits::BATCH_ITEMS_MAX))
            .saturating_sub(1);
        reject((remaining < required).then(|| shortfall(&service, remaining, required)))
    }

    fn follow(&mut self, state: &State, events: &[Event]) {
        for event in events.iter().skip(self.seen) {
            let Some(service) = event.instance_key().map(InstanceKey::service_key) else {
                continue;
            };
            let Some(count) = self.counts.get_mut(&service) else {
                continue;
            };
            let overrides = state.overrides().of_service(&service);
            let [before, after] = [event.instance_before(), event.instance_after()]
                .map(|instance| usize::from(instance.is_some_and(|instance| overrides.counts_as_available(instance))));
            *count = (*count + after).saturating_sub(before);
        }
        self.seen = events.len();
    }
}

/// Rejects an override of an instance or a zone that would leave a service fewer instances than its minimum.
pub(super) fn check_override(state: &State, spec: &OverrideSpec) -> Result<(), Rejection> {
    match spec.target() {
        OverrideTarget::Weight { .. } if spec.weight().is_some_and(|weight| weight.get() > 0) => Ok(()),
        OverrideTarget::Disable { key } | OverrideTarget::Weight { key } => {
            AvailableCounts::default().check_instance(state, key, &[])
        }
        OverrideTarget::ZoneOut {
            namespace,
            service: None,
            zone,
        } => check_namespace(state, namespace, zone),
        OverrideTarget::ZoneOut {
            namespace,
            service: Some(service),
            zone,
        } => {
            let (namespace, service) = (namespace.clone(), service.clone());
            let key = ServiceKey { namespace, service };
            let required = state.min_available(&key).get();
            reject(find_shortfall(state, &key, required, |instance| is_in(instance, zone)))
        }
    }
}

/// Rejects an override of a version that would leave fewer instances than the minimum, or none.
pub(super) fn check_version(state: &State, spec: &VersionOverrideSpec) -> Result<(), Rejection> {
    let (target, weight) = (spec.target(), spec.weight());
    if weight.is_some_and(|weight| weight.get() > 0) {
        return Ok(());
    }
    let has_own_weight = |instance: &Instance| {
        let key = instance.key().clone();
        state.override_at(&OverrideTarget::Weight { key }).is_some()
    };
    let is_removed = |instance: &Instance| {
        instance.spec().version() == Some(&target.version) && (weight.is_none() || !has_own_weight(instance))
    };
    let required = state.min_available(&target.service).get().max(1);
    reject(find_shortfall(state, &target.service, required, is_removed))
}

/// The sender may operate the whole namespace, so the rejection may name each service.
fn check_namespace(state: &State, namespace: &NamespaceName, zone: &ZoneName) -> Result<(), Rejection> {
    let (mut shortfalls, mut examined) = (Vec::new(), 0);
    for (key, minimum) in state.minimums_in(namespace) {
        if examined > EXAMINED_MAX {
            reject(shortfalls)?;
            let reason = "too many instances have to be checked against the minimums of their services: override the \
                          zone for each service, or force the change";
            return Err(Rejection::Invalid {
                reason: reason.to_owned(),
            });
        }
        shortfalls.extend(find_shortfall(state, key, minimum.get(), |instance| {
            examined += 1;
            is_in(instance, zone)
        }));
    }
    reject(shortfalls)
}

/// The shortfall of a service without the instances that `is_removed` selects. Stops at the required number, and calls
/// `is_removed` for each instance that it examines.
fn find_shortfall(
    state: &State,
    key: &ServiceKey,
    required: u16,
    mut is_removed: impl FnMut(&Instance) -> bool,
) -> Option<Shortfall> {
    let (overrides, required) = (state.overrides().of_service(key), usize::from(required));
    let (mut remaining, mut lowers) = (0, false);
    for instance in state.catalog().service(key)?.instances() {
        if remaining >= required {
            break;
        }
        match (is_removed(instance), overrides.counts_as_available(instance)) {
            (true, true) => lowers = true,
            (false, true) => remaining += 1,
            (_, false) => {}
        }
    }
    (lowers && remaining < required).then(|| shortfall(key, remaining, required))
}

fn is_in(instance: &Instance, zone: &ZoneName) -> bool {
    instance.spec().locality().zone.as_ref() == Some(zone)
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
