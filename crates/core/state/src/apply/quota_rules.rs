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

/// The excess of a quota up to which releases may store longer values: enough for 1,000 small locks.
const RELEASE_EXCESS_MAX: u64 = 1 << 20;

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
    let change = judged_change(&mut before, state, key);
    let checked = before.quotas().check(change.into_iter());
    if checked.is_err() {
        *state = before;
    }
    checked.map(|()| applied)
}

/// Judges the net effect of an atomic batch that has changed `before` to `after`.
pub(super) fn check_batch(before: &mut State, after: &State, batch: &AtomicBatch) -> Result<(), Rejection> {
    let mut seen = BTreeSet::new();
    let keys = batch.mutations().map(Mutation::key).filter(|key| seen.insert(*key));
    let quotas = before.quotas().clone();
    quotas.check(keys.filter_map(|key| judged_change(before, after, key)))
}

/// Judges the net effect of planned writes of keys.
pub(super) fn check_keys(state: &State, writes: &BTreeMap<Key, Option<Arc<KeyEntry>>>) -> Result<(), Rejection> {
    state.quotas().check(writes.iter().filter_map(|(key, new)| {
        let (old, new) = (state.keys().get(key).map(Arc::as_ref), new.as_deref());
        let change = UsageChange::of_key(key, old, new);
        let is_exempt = change.added_bytes() > 0 && old.zip(new).is_some_and(|(old, new)| is_release(state, old, new));
        (!is_exempt).then_some(change)
    }))
}

/// A release stores a comment, and in the Consul API also a value.
fn is_release(state: &State, old: &KeyEntry, new: &KeyEntry) -> bool {
    let may_grow =
        || new.value.len() <= SMALL_LOCK_LEN_MAX && state.quotas().excess_bytes(&new.key) < RELEASE_EXCESS_MAX;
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

/// Whether a change adds only a few attributes of a status, such as a warning or the return to traffic.
fn records_status(old: &Instance, new: &Instance, added: u64) -> bool {
    let status_len = |instance: &Instance| -> u64 {
        let entries = instance.spec().metadata().iter();
        entries
            .filter(|(key, _)| STATUS_KEYS.contains(&key.as_str()))
            .map(|(key, value)| (ENTRY_OVERHEAD_LEN + key.as_str().len() + value.as_str().len()) as u64)
            .sum()
    };
    (old.health() != new.health() || !gets_traffic(old))
        && added <= STATUS_GROWTH_MAX
        && (status_len(old) + added..=STATUS_LEN_MAX).contains(&status_len(new))
}

fn fails_node(record: &Instance) -> bool {
    record.origin().is_none()
        && (record.is_in_maintenance() || matches!(record.health(), Health::Critical | Health::Unknown))
}

fn gets_traffic(instance: &Instance) -> bool {
    EffectiveState::of(instance).gets_traffic(instance)
}
