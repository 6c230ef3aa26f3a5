//! `SetQuota`, and the rules by which quotas reject writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    Availability, EffectiveState, Health, Instance, InstanceKey,
    keys::{Key, KeyEntry, KeyPattern, limits::SMALL_LOCK_LEN_MAX},
    limits::LARGE_INSTANCE_LEN_MAX,
    traffic::{CONSUL_KEY, HEALTH_KEY, WEIGHTS_KEY},
};

use super::{Applied, MutationApplied};
use crate::{
    AtomicBatch, Mutation, Outcome, QuotaLimits, Rejection, State, Usage, quotas::UsageChange, traffic::NODES,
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

pub(super) fn set(state: &mut State, pattern: &KeyPattern, limits: QuotaLimits) -> Applied {
    Ok((Outcome::QuotaSet(state.set_quota(pattern, limits)?), Vec::new()))
}

/// Applies a mutation that is not part of an atomic batch.
pub(super) fn mutate(state: &mut State, mutation: &Mutation) -> MutationApplied {
    if matches!(mutation, Mutation::Register { .. } | Mutation::Update { .. }) {
        write_instance(state, mutation.key(), |state| super::mutate(state, mutation))
    } else {
        super::mutate(state, mutation)
    }
}

/// Applies a write of the instance at `key`, and undoes it if it exceeds a quota. Only a write near a limit pays for
/// the copy of the state.
pub(super) fn write_instance(
    state: &mut State,
    key: &InstanceKey,
    write: impl FnOnce(&mut State) -> MutationApplied,
) -> MutationApplied {
    if state.quotas().has_room(key, LARGEST_INSTANCE) {
        return write(state);
    }
    let mut before = state.clone();
    let applied = write(state)?;
    let checked = check_instances(&mut before, state, &[key]);
    if checked.is_err() {
        *state = before;
    }
    checked.map(|()| applied)
}

/// Judges the net effect of an atomic batch that has changed `before` to `after`.
pub(super) fn check_batch(before: &mut State, after: &State, batch: &AtomicBatch) -> Result<(), Rejection> {
    let mut seen = BTreeSet::new();
    let keys: Vec<&InstanceKey> = batch
        .mutations()
        .map(Mutation::key)
        .filter(|key| seen.insert(*key))
        .collect();
    check_instances(before, after, &keys)
}

fn check_instances(before: &mut State, after: &State, keys: &[&InstanceKey]) -> Result<(), Rejection> {
    let quotas = before.quotas().clone();
    quotas.check(keys.iter().filter_map(|key| judged_change(before, after, key)))?;
    quotas.check(keys.iter().filter_map(|key| excessive_change(before, after, key)))
}

/// Judges the net effect of planned writes of keys.
pub(super) fn check_keys(state: &State, writes: &BTreeMap<Key, Option<Arc<KeyEntry>>>) -> Result<(), Rejection> {
    state.quotas().check(writes.iter().filter_map(|(key, new)| {
        let stored = state.keys().entry(key);
        let (old, new) = (stored.as_deref(), new.as_deref());
        let change = UsageChange::of_key(key, old, new);
        let is_exempt = change.added_bytes() > 0 && old.zip(new).is_some_and(|(old, new)| is_release(state, old, new));
        (!is_exempt).then_some(change)
    }))
}

/// A release stores a comment, and in the Consul API also a value.
fn is_release(state: &State, old: &KeyEntry, new: &KeyEntry) -> bool {
    let (namespace, name) = (new.key.namespace.as_str(), new.key.name.as_str());
    let may_grow =
        || new.value.len() <= SMALL_LOCK_LEN_MAX && state.quotas().excess_bytes(namespace, name) < EXCESS_MAX;
    old.holder.is_some() && new.holder.is_none() && (new.value.len() <= old.value.len() || may_grow())
}

/// The change of an instance, unless its growth is exempt. `before` keeps an index that this builds, so that refused
/// writes do not build it again.
fn judged_change<'a>(before: &mut State, after: &State, key: &'a InstanceKey) -> Option<UsageChange<'a>> {
    let (old, new) = (before.instance(key), after.instance(key));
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
    let (old, new) = (before.instance(key), after.instance(key));
    let (old, new) = (old.as_deref(), new.as_deref());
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
