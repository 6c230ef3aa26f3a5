//! `SetQuota`, and the rules by which quotas reject writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    EffectiveState, Instance, InstanceKey,
    keys::{Key, KeyEntry, KeyPattern, limits::SMALL_LOCK_LEN_MAX},
    limits::LARGE_INSTANCE_LEN_MAX,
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

/// The bytes that a change of status may add to an instance regardless of quotas: enough for a few attributes.
const STATUS_LEN_MAX: u64 = 128;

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
    let before = state.clone();
    let applied = write(state)?;
    let checked = before.quotas().check(judged_change(&before, state, key).into_iter());
    if checked.is_err() {
        *state = before;
    }
    checked.map(|()| applied)
}

/// Judges the net effect of an atomic batch that has changed `before` to `after`.
pub(super) fn check_batch(before: &State, after: &State, batch: &AtomicBatch) -> Result<(), Rejection> {
    let mut seen = BTreeSet::new();
    let keys = batch.mutations().map(Mutation::key).filter(|key| seen.insert(*key));
    before
        .quotas()
        .check(keys.filter_map(|key| judged_change(before, after, key)))
}

/// Judges the net effect of planned writes of keys.
pub(super) fn check_keys(state: &State, writes: &BTreeMap<Key, Option<Arc<KeyEntry>>>) -> Result<(), Rejection> {
    state.quotas().check(writes.iter().filter_map(|(key, new)| {
        let (old, new) = (state.keys().get(key).map(Arc::as_ref), new.as_deref());
        let change = UsageChange::of_key(key, old, new);
        let is_exempt = change.added_bytes() > 0 && old.zip(new).is_some_and(|(old, new)| is_release(old, new));
        (!is_exempt).then_some(change)
    }))
}

/// A release stores a comment, and in the Consul API also a value.
fn is_release(old: &KeyEntry, new: &KeyEntry) -> bool {
    old.holder.is_some() && new.holder.is_none() && new.value.len() <= old.value.len().max(SMALL_LOCK_LEN_MAX)
}

/// The change of an instance, unless its growth is exempt. The Consul API, the Eureka API and mirrors record drains and
/// health in metadata, and quotas must not keep an instance in traffic.
fn judged_change<'a>(before: &State, after: &State, key: &'a InstanceKey) -> Option<UsageChange<'a>> {
    let (old, new) = (before.instance(key), after.instance(key));
    let change = UsageChange::of_instance(key, old.as_deref(), new.as_deref());
    let is_exempt = match (old.as_deref(), new.as_deref()) {
        (Some(old), Some(new)) => {
            let begins_maintenance = new.is_in_maintenance() && !old.is_in_maintenance();
            let concerns_status = old.health() != new.health() || !is_available(old) || !is_available(new);
            begins_maintenance || (concerns_status && change.added_bytes() <= STATUS_LEN_MAX)
        }
        (None, Some(new)) => new.is_in_maintenance() && key.service_key() == *NODES,
        (_, None) => false,
    };
    (!is_exempt || change.added_bytes() == 0).then_some(change)
}

fn is_available(instance: &Instance) -> bool {
    EffectiveState::of(instance).is_available(instance)
}
