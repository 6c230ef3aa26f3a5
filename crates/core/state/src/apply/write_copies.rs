//! `WriteCopies`: creates, replaces and removes the copies of an origin. The cluster manages their leases.
//!
//! The state machine manages the leases of copies, so a mirror has no state of its own, and a restart writes no copy. A
//! write names the process that holds the claim of its origin, and those of a replaced process are rejected.

use quorate_model::{
    Availability, Incarnation, Instance, InstanceKey, InstanceParts, InstanceSpec, Lease, LeaseId, LeaseKind, LeaseTtl,
    RemoveAfter, Sequence,
    claim::{self, ClaimRequest},
    limits, old_rules,
};

use super::{Applied, MutationApplied, quota_rules, update_instance};
use crate::{
    CopyWrite, CopyWriter, Counted, Effect, Event, LeaseRecord, Mutation, MutationOutcome, OriginCopies, Outcome,
    RegistrationChange, Rejection, State,
};

pub(super) fn apply(state: &mut State, write: &CopyWrite) -> Applied {
    if write.changes.len() > limits::COPIES_PER_WRITE_MAX {
        let reason = format!("a write has at most {} changes of copies", limits::COPIES_PER_WRITE_MAX);
        return Err(Rejection::Invalid { reason });
    }
    match &write.writer {
        CopyWriter::Unnamed => {}
        CopyWriter::Process(process) => check_holder(state, write, *process)?,
        CopyWriter::Claiming(request) => return change_claim(state, write, request),
    }
    let mut outcomes = Vec::new();
    let mut events = Vec::new();
    let mut last_lease = None;
    for change in &write.changes {
        let key = write.key_of(change);
        outcomes.push(if let Some(spec) = &change.spec {
            let put = |state: &mut State| put(state, write, key.clone(), spec, &mut last_lease);
            quota_rules::write_instance(state, &key, &mut events, put)
        } else {
            let (outcome, event) = remove(state, write, &key);
            events.extend(event);
            Ok(outcome)
        });
    }
    // A mirror without claims has replaced the holder, or an operator has removed the origin.
    let is_over = write.changes.is_empty() || !state.has_origin(&write.namespace, &write.origin.name);
    if write.writer == CopyWriter::Unnamed && is_over && state.has_inactive_claim(write) {
        state.put_claim(&write.key(), None);
    }
    Ok((Outcome::Batch(outcomes), events))
}

fn check_holder(state: &State, write: &CopyWrite, process: u64) -> Result<(), Rejection> {
    if state
        .claim(&write.key())
        .is_none_or(|it| it.process == process || state.precedes_restore(it))
    {
        return Ok(());
    }
    let reason = format!("another process has taken over the origin {}", write.origin.name);
    Err(Rejection::Invalid { reason })
}

fn change_claim(state: &mut State, write: &CopyWrite, request: &ClaimRequest) -> Applied {
    if let Some(next) = state.next_claim(write, request) {
        if state.lease(next.lease).is_none() {
            check_origin_capacity(state, write)?;
            // The limit of origins bounds these leases. That of leases must not prevent a takeover.
            let record = state.created_by_sender(new_lease(state, write, claim::TTL_MS)?);
            state.put_lease(record)?;
        }
        state.put_claim(&write.key(), Some(next));
    }
    Ok((Outcome::Batch(Vec::new()), Vec::new()))
}

/// Rejects a mutation of a copy. Its mirror would not notice the change, or would undo it.
pub(super) fn check_not_a_copy(state: &State, mutation: &Mutation) -> Result<(), Rejection> {
    if !state.has_copies() {
        return Ok(());
    }
    let Some(origin) = state.catalog().instance(mutation.key()).and_then(|it| it.origin()) else {
        return Ok(());
    };
    // Retained outcomes contain this text, so it must never change.
    let reason = format!(
        "the instance is a copy from {}: change it there, or set an override here",
        origin.name
    );
    Err(Rejection::Invalid { reason })
}

fn is_of(write: &CopyWrite, instance: &Instance) -> bool {
    instance.origin().is_some_and(|origin| origin.name == write.origin.name)
}

fn remove(state: &mut State, write: &CopyWrite, key: &InstanceKey) -> (MutationOutcome, Option<Event>) {
    let existed = state.instance(key).is_some_and(|current| is_of(write, &current));
    let event = existed.then(|| state.remove(key)).flatten();
    (MutationOutcome::Deregistered { existed }, event)
}

fn put(
    state: &mut State,
    write: &CopyWrite,
    key: InstanceKey,
    spec: &InstanceSpec,
    last_lease: &mut Option<LeaseId>,
) -> MutationApplied {
    let name = &write.origin.name;
    let now = state.revision();
    if !name.is_prefix_of(&key.id) || key.id.as_str().contains(':') {
        let reason = format!("the id of a copy must begin with \"{name}.\", and have no colon");
        return Err(Rejection::Invalid { reason });
    }
    let spec = spec.clone().into_copy(&write.origin);
    if let Some(current) = state.instance(&key) {
        return replace(state, write, &current, spec);
    }
    state.catalog().check_capacity(&key)?;
    let lease = last_lease.filter(|id| has_room(state, *id));
    let lease = Some(lease.map_or_else(|| lease_with_room(state, write), Ok)?);
    *last_lease = lease;
    let event = state.put(Instance::new(InstanceParts {
        key,
        spec,
        availability: Availability::Enabled,
        create_revision: now,
        modify_revision: now,
        generation: now.into(),
        registered_at_ms: write.written_at_ms,
        lease,
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    }));
    let outcome = MutationOutcome::Registered {
        generation: now.into(),
        revision: now,
        change: RegistrationChange::Created,
        lease,
    };
    Ok((outcome, Some(event)))
}

/// The copy keeps its lease. Only a renewal says that the source is current, so a suspect copy stays suspect.
fn replace(state: &mut State, write: &CopyWrite, current: &Instance, spec: InstanceSpec) -> MutationApplied {
    if !is_of(write, current) {
        let reason = "a local instance has the id of the copy: give one of them another id".to_owned();
        return Err(Rejection::Invalid { reason });
    }
    let outcome = |revision, effect| MutationOutcome::Updated {
        generation: current.generation(),
        revision,
        effect,
    };
    if *current.spec() == spec {
        return Ok((outcome(current.modify_revision(), Effect::Unchanged), None));
    }
    let event = update_instance(state, current, |parts| parts.spec = spec);
    Ok((outcome(state.revision(), Effect::Changed), Some(event)))
}

fn has_room(state: &State, id: LeaseId) -> bool {
    let has_room = |record: &LeaseRecord| record.instance_count() < limits::INSTANCES_PER_LEASE_MAX;
    (state.lease(id)).is_some_and(|record| record.lapsed().is_none() && has_room(record))
}

/// Finds a live lease of the origin for another copy, or creates one. A new lease has room for the whole write, and
/// ends with its last copy.
fn lease_with_room(state: &mut State, write: &CopyWrite) -> Result<LeaseId, Rejection> {
    check_origin_capacity(state, write)?;
    let copies = state.origin(&write.namespace, &write.origin.name);
    let found = copies
        .into_iter()
        .flat_map(OriginCopies::leases)
        .find(|id| has_room(state, *id));
    if let Some(id) = found {
        return Ok(id);
    }
    let record = new_lease(state, write, limits::COPY_TTL_MS)?;
    let id = record.lease().id;
    state.insert_lease(record)?;
    Ok(id)
}

fn check_origin_capacity(state: &State, write: &CopyWrite) -> Result<(), Rejection> {
    let is_new = !state.has_origin(&write.namespace, &write.origin.name) && state.claim(&write.key()).is_none();
    if is_new && state.feature_level() >= old_rules::TOKEN_SHARES {
        state.check_creation(Counted::Origins, state.sender_token())?;
    } else if is_new && state.origins().len() >= limits::ORIGINS_MAX {
        let reason = format!(
            "there are {} pairs of a namespace and an origin, which is the limit: remove the copies of another mirror",
            limits::ORIGINS_MAX
        );
        return Err(Rejection::Invalid { reason });
    }
    Ok(())
}

fn new_lease(state: &State, write: &CopyWrite, ttl_ms: u64) -> Result<LeaseRecord, Rejection> {
    let lease = Lease {
        id: state.revision().into(),
        owner: Some(format!("mirror {}", write.origin.name).try_into()?),
        incarnation: Incarnation::try_from(state.revision().get())?,
        ttl: LeaseTtl::from_ms(ttl_ms)?,
        remove_after: RemoveAfter::from_ms(limits::COPY_REMOVE_AFTER_MS)?,
        kind: LeaseKind::Own,
        granted_at_ms: write.written_at_ms,
    };
    Ok(LeaseRecord::new(lease, Sequence::FIRST, state.revision()).with_unguarded(true))
}
