//! `SetQuota`, and the rules by which quotas reject writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    Availability, EffectiveState, FeatureLevel, Health, Instance, InstanceKey, LeaseId, NamespaceName, ServiceKey,
    ServiceName,
    keys::{Key, KeyEntry, KeyPattern, limits::SMALL_LOCK_LEN_MAX},
    limits::{EVENTS_PER_ENTRY_MAX, LARGE_INSTANCE_LEN_MAX},
    traffic::{CONSUL_KEY, HEALTH_KEY, WEIGHTS_KEY},
};

use super::{Applied, MutationApplied};
use crate::{
    AtomicBatch, Event, ItemOutcome, Mutation, Outcome, QuotaLimits, QuotaRejection, Rejection, State, Usage,
    quotas::{UsageChange, part_matches},
    traffic::NODES,
};

/// More than any write of one instance adds.
const LARGEST_INSTANCE: Usage = Usage {
    instances: 1,
    keys: 0,
    bytes: 2 * LARGE_INSTANCE_LEN_MAX as u64,
};

/// The metadata in which the Consul API, the Eureka API and mirrors record drains and health.
const STATUS_KEYS: [&str; 4] = [CONSUL_KEY, "eureka.attributes", HEALTH_KEY, WEIGHTS_KEY];

/// The bytes that a change of status may add to that metadata regardless of quotas: enough for a few attributes.
const STATUS_GROWTH_MAX: u64 = 128;

/// The size of that metadata up to which it may grow so. Eureka's attributes of a cloud host take about half of it.
const STATUS_LEN_MAX: u64 = 4 << 10;

/// More than the encoding adds to the key and the value of an entry of metadata.
const ENTRY_OVERHEAD_LEN: usize = 32;

/// The excess of a quota up to which exempt writes may also store values, tags and metadata: enough for 1,000 small locks.
const EXCESS_MAX: u64 = 1 << 20;

/// The bytes that a change which takes an instance out may add beyond that excess: enough for a reason and a few tags.
const TAKE_OUT_GROWTH_MAX: u64 = 4 << 10;

/// An instance can return and be taken out repeatedly. Beyond this excess, it grows so only up to [`TAKE_OUT_LEN_MAX`].
const TAKE_OUT_EXCESS_MAX: u64 = 16 << 20;

/// Enough for an instance with dozens of routing rules in its tags.
const TAKE_OUT_LEN_MAX: usize = 8 << 10;

/// The lapsed leases that one write can displace. Each of them makes it judge all its instances again.
const DISPLACED_MAX: usize = 256;

/// The lapsed instances that are examined for one of a quota. Those of a single namespace are adjacent.
const SEARCHED_MAX: usize = 2_000;

pub(super) fn set(state: &mut State, pattern: &KeyPattern, limits: QuotaLimits) -> Applied {
    let outcome = state.set_quota(pattern, limits)?;
    state.follow_removal(&quorate_model::ObjectName::Quota(pattern.clone()));
    Ok((Outcome::QuotaSet(outcome), Vec::new()))
}

/// Applies a mutation that is not part of an atomic batch, and adds its events.
pub(super) fn mutate(state: &mut State, mutation: &Mutation, events: &mut Vec<Event>) -> ItemOutcome {
    if matches!(mutation, Mutation::Register { .. } | Mutation::Update { .. }) {
        return write_instance(state, mutation.key(), events, |state| super::mutate(state, mutation));
    }
    let (outcome, event) = super::mutate(state, mutation)?;
    events.extend(event);
    Ok(outcome)
}

/// Applies a write of the instance at `key` and adds its events, or undoes it if it exceeds a quota. Only a write near a
/// limit pays for the copy of the state.
pub(super) fn write_instance(
    state: &mut State,
    key: &InstanceKey,
    events: &mut Vec<Event>,
    write: impl FnOnce(&mut State) -> MutationApplied,
) -> ItemOutcome {
    let before = (!state.quotas().has_room(key, LARGEST_INSTANCE)).then(|| state.clone());
    let (outcome, event) = write(state)?;
    let earlier = events.len();
    events.extend(event);
    if let Some(mut before) = before
        && let Err(rejection) = make_room(&mut before, state, vec![key.clone()], events)
    {
        *state = before;
        events.truncate(earlier);
        return Err(rejection);
    }
    Ok(outcome)
}

/// Judges the net effect of an atomic batch that has changed `before` to `after`.
pub(super) fn check_batch(
    before: &mut State,
    after: &mut State,
    batch: &AtomicBatch,
    events: &mut Vec<Event>,
) -> Result<(), Rejection> {
    let keys: BTreeSet<&InstanceKey> = batch.mutations().map(Mutation::key).collect();
    make_room(before, after, keys.into_iter().cloned().collect(), events)
}

/// Judges the changes of the instances at `keys`. While new instances exceed a quota, a lapsed lease in it expires early.
/// The whole lease goes, because only that tells its holder to register again.
fn make_room(
    before: &mut State,
    after: &mut State,
    mut keys: Vec<InstanceKey>,
    events: &mut Vec<Event>,
) -> Result<(), Rejection> {
    let new = keys.iter().find(|key| before.instance(key).is_none());
    let service = new.map(InstanceKey::service_key);
    let may_displace = after.feature_level() >= FeatureLevel::LAST_RESORT;
    let mut displaced = 0;
    while let Err(rejection) = check_instances(before, after, &keys) {
        let has_room = may_displace && displaced < DISPLACED_MAX && events.len() < 2 * EVENTS_PER_ENTRY_MAX;
        let service = service.as_ref().filter(|_| has_room);
        let Some(lease) = service.and_then(|service| lapsed_lease(after, &rejection, service)) else {
            return Err(rejection);
        };
        let removed = after.expire_lease(lease);
        keys.extend(removed.iter().filter_map(Event::instance_key).cloned());
        keys.sort();
        keys.dedup();
        events.extend(removed);
        displaced += 1;
    }
    Ok(())
}

/// A lapsed lease in the quota that a rejection names, preferably one of `service`.
fn lapsed_lease(state: &State, rejection: &Rejection, service: &ServiceKey) -> Option<LeaseId> {
    let Rejection::Quota(rejection) = rejection else {
        return None;
    };
    let QuotaRejection::Exceeded { pattern, .. } = &**rejection else {
        return None;
    };
    let [namespaces, names] = pattern.parts();
    let is_in_quota = |key: &&InstanceKey| {
        part_matches(namespaces, key.namespace.as_str()) && part_matches(names, key.service.as_str())
    };
    let first = ServiceKey {
        namespace: namespaces.0.parse().unwrap_or_else(|_| NamespaceName::lowest()),
        service: names.0.parse().unwrap_or_else(|_| ServiceName::lowest()),
    };
    let of_service = state.lapsed_from(service.clone()).take(1);
    let key = of_service
        .chain(state.lapsed_from(first).take(SEARCHED_MAX))
        .find(is_in_quota)?;
    state.instance(key)?.lease()
}

fn check_instances(before: &mut State, after: &State, keys: &[InstanceKey]) -> Result<(), Rejection> {
    let quotas = before.quotas().clone();
    quotas.check(keys.iter().filter_map(|key| judged_change(before, after, key)))?;
    quotas.check(keys.iter().filter_map(|key| excessive_change(before, after, key)))
}

/// Judges the net effect of planned writes of keys.
pub(super) fn check_keys(state: &State, writes: &BTreeMap<Key, Option<Arc<KeyEntry>>>) -> Result<(), Rejection> {
    state.quotas().check(writes.iter().filter_map(|(key, new)| {
        let stored = state.keys().entry(key);
        let old = stored.as_deref();
        let new = new.as_deref();
        let change = UsageChange::of_key(key, old, new);
        let is_exempt = change.added_bytes() > 0 && old.zip(new).is_some_and(|(old, new)| is_release(state, old, new));
        (!is_exempt).then_some(change)
    }))
}

/// A release stores a comment, and in the Consul API also a value.
fn is_release(state: &State, old: &KeyEntry, new: &KeyEntry) -> bool {
    let namespace = new.key.namespace.as_str();
    let name = new.key.name.as_str();
    let may_grow =
        || new.value.len() <= SMALL_LOCK_LEN_MAX && state.quotas().excess_bytes(namespace, name) < EXCESS_MAX;
    old.holder.is_some() && new.holder.is_none() && (new.value.len() <= old.value.len() || may_grow())
}

/// The change of an instance, unless its growth is exempt. `before` keeps an index that this builds, so that refused
/// writes do not build it again.
fn judged_change<'a>(before: &mut State, after: &State, key: &'a InstanceKey) -> Option<UsageChange<'a>> {
    let old = before.instance(key);
    let new = after.instance(key);
    let change = UsageChange::of_instance(key, old.as_deref(), new.as_deref());
    let added = change.added_bytes();
    let is_exempt = match (old.as_deref(), new.as_deref()) {
        _ if added == 0 => false,
        (Some(old), Some(new)) => takes_out(old, new) || records_status(old, new, added),
        // The record of a node without instances takes nothing out of traffic.
        (None, Some(new)) => key.service_key() == *NODES && fails_node(new) && before.has_instances_on(&key.id),
        (_, None) => false,
    };
    (!is_exempt).then_some(change)
}

/// The change of an instance whose quota is exceeded by more than [`EXCESS_MAX`]. Only [`STATUS_LEN_MAX`] bytes of each
/// instance are exempt then, and small changes that take it out, so that any sequence of exempt writes has a bound.
fn excessive_change<'a>(before: &State, after: &State, key: &'a InstanceKey) -> Option<UsageChange<'a>> {
    let excess = after
        .quotas()
        .excess_bytes(key.namespace.as_str(), key.service.as_str());
    if excess <= EXCESS_MAX {
        return None;
    }
    let old = before.instance(key);
    let new = after.instance(key);
    let old = old.as_deref();
    let new = new.as_deref();
    let change = UsageChange::of_instance(key, old, new);
    if old.is_none() && key.service_key() == *NODES {
        return (change.added_bytes() > STATUS_LEN_MAX).then_some(change);
    }
    if let Some((old, new)) = old.zip(new)
        && takes_out(old, new)
        && change.added_bytes() <= TAKE_OUT_GROWTH_MAX
        && (excess <= TAKE_OUT_EXCESS_MAX || new.spec().encoded_len() <= TAKE_OUT_LEN_MAX)
    {
        return None;
    }
    let exempt = |it: &Instance| ((it.spec().encoded_len() - labels_len(it)) as u64).min(STATUS_LEN_MAX);
    Some(change.without_bytes(old.map_or(0, exempt), new.map_or(0, exempt)))
}

/// The length of the tags, and of the metadata that records no status.
fn labels_len(instance: &Instance) -> usize {
    let entries = instance.spec().metadata().iter();
    entries
        .filter(|(key, _)| !STATUS_KEYS.contains(&key.as_str()))
        .map(|(key, value)| key.as_str().len() + value.as_str().len())
        .chain(instance.spec().tags().iter().map(|tag| tag.as_str().len()))
        .sum()
}

/// Whether a change adds a reason to withhold traffic. A further reason counts too, because the first may end earlier.
fn takes_out(old: &Instance, new: &Instance) -> bool {
    let reasons = |instance: &Instance| {
        [
            !gets_traffic(instance),
            instance.availability() != Availability::Enabled,
            instance.is_in_maintenance(),
        ]
    };
    let mut critical = new.checks().filter(|(_, state)| state.health == Health::Critical);
    reasons(old)
        .into_iter()
        .zip(reasons(new))
        .any(|(earlier, now)| now && !earlier)
        || critical.any(|(check, _)| {
            !(old.checks()).any(|(other, state)| other.name == check.name && state.health == Health::Critical)
        })
}

/// Whether a change adds only a few attributes of a status, such as a warning, or the reason of a maintenance.
fn records_status(old: &Instance, new: &Instance, added: u64) -> bool {
    let status_len = |instance: &Instance| -> u64 {
        let entries = instance.spec().metadata().iter();
        entries
            .filter(|(key, _)| STATUS_KEYS.contains(&key.as_str()))
            .map(|(key, value)| (ENTRY_OVERHEAD_LEN + key.as_str().len() + value.as_str().len()) as u64)
            .sum()
    };
    let is_small = added <= STATUS_GROWTH_MAX && status_len(new) <= STATUS_LEN_MAX;
    let is_status = new.is_in_maintenance() || (is_small && (old.health() != new.health() || !gets_traffic(old)));
    is_status && status_len(old) + added <= status_len(new)
}

fn fails_node(record: &Instance) -> bool {
    record.origin().is_none()
        && (record.is_in_maintenance() || matches!(record.health(), Health::Critical | Health::Unknown))
}

fn gets_traffic(instance: &Instance) -> bool {
    EffectiveState::of(instance).gets_traffic(instance)
}
