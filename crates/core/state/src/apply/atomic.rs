//! `Atomic`: applies all operations of a batch if its conditions hold, or none.

use quorate_model::{LeaseId, Lifetime, RequestKey, Revision, Role, limits};

use super::{Applied, Guarding, grant_lease, guard_rules, minimum_rules::AvailableCounts, mutate, quota_rules};
use crate::{
    AtomicBatch, Condition, Event, InstanceSet, ItemOutcome, Limit, Mutation, Operation, Outcome, Rejection, Sender,
    State,
    format::batch_digest,
    leases::{OutcomeKey, RetainedOutcome, may_register},
    traffic::NODES,
};

/// The instances that the conditions of a batch examine: those that a busy cluster creates in a second. A sender with
/// an older view has to read again.
const EXAMINED_MAX: usize = 16_384;

/// Why a batch has no effect, with the position of the mutation if one was rejected.
type Failure = (Option<usize>, Rejection);

pub(super) fn apply(state: &mut State, batch: &AtomicBatch, sender: Option<&Sender>) -> Applied {
    let count = batch.mutations().count();
    if batch.operations.len().max(batch.conditions.len()) > limits::BATCH_ITEMS_MAX {
        let limit = Limit::BatchItems;
        return Err(Rejection::LimitExceeded { limit });
    }
    if count == 0 {
        let reason = "an atomic batch needs a write of an instance".to_owned();
        return Err(Rejection::Invalid { reason });
    }
    let Some(key) = &batch.key else {
        let (outcomes, events) = execute_or_undo(state, batch, sender);
        return Ok((Outcome::Batch(outcomes), events));
    };
    state.leases().check_request_key(key)?;
    let digest = batch_digest(batch);
    if let Some(outcomes) = retained(state, key, digest, count) {
        return Ok((Outcome::Batch(outcomes?), Vec::new()));
    }
    // A batch is not applied if its outcomes cannot be retained: a retry would apply it again.
    let mut changed = state.clone();
    changed.move_window(key.lease(), key.window_start());
    let (outcomes, events) = execute_or_undo(&mut changed, batch, sender);
    for (part, outcome) in (0..).zip(outcomes.iter().cloned()) {
        changed.ensure_outcome_capacity(key.lease())?;
        changed.retain_outcome(OutcomeKey::new(key, part), RetainedOutcome { digest, outcome });
    }
    changed.record_lease_use(key.lease());
    *state = changed;
    Ok((Outcome::Batch(outcomes), events))
}

/// The outcomes of an earlier attempt, if the request key was used.
fn retained(state: &State, key: &RequestKey, digest: u64, count: usize) -> Option<Result<Vec<ItemOutcome>, Rejection>> {
    let found = (0..)
        .take(count)
        .map(|part| state.leases().outcome(&OutcomeKey::new(key, part)));
    let is_used = found.clone().any(|retained| retained.is_some());
    let outcomes = found.map(|retained| {
        let same = retained.filter(|retained| retained.digest == digest);
        same.map(|retained| retained.outcome.clone())
            .ok_or(Rejection::KeyReused)
    });
    is_used.then(|| outcomes.collect())
}

fn execute_or_undo(state: &mut State, batch: &AtomicBatch, sender: Option<&Sender>) -> (Vec<ItemOutcome>, Vec<Event>) {
    let mut before = state.clone();
    let executed = execute(state, batch, sender).and_then(|(outcomes, mut events)| {
        let checked = quota_rules::check_batch(&mut before, state, batch, &mut events);
        checked
            .map(|()| (outcomes, events))
            .map_err(|rejection| (None, rejection))
    });
    executed.unwrap_or_else(|(position, rejection)| {
        *state = before;
        let outcomes = (0..batch.mutations().count()).map(|item| match position {
            Some(position) if position != item => Err(Rejection::Aborted),
            Some(_) | None => Err(rejection.clone()),
        });
        (outcomes.collect(), Vec::new())
    })
}

fn execute(
    state: &mut State,
    batch: &AtomicBatch,
    sender: Option<&Sender>,
) -> Result<(Vec<ItemOutcome>, Vec<Event>), Failure> {
    let enforced = sender.filter(|_| state.access().is_enforced());
    let roles = enforced.map(|sender| state.access().roles_of(sender));
    let roles = roles.as_deref();
    check_conditions(state, &batch.conditions, roles).map_err(|rejection| (None, rejection))?;
    let mut outcomes = Vec::new();
    let mut events = Vec::new();
    let mut granted = None;
    let mut counts = AvailableCounts::default();
    for operation in &batch.operations {
        match operation {
            Operation::Mutate(mutation) => {
                let attached = granted.and_then(|lease| mutation.with_granted(lease));
                let checked = counts.check(state, mutation, &events);
                let mutated = checked.and_then(|()| mutate(state, attached.as_ref().unwrap_or(mutation)));
                let (outcome, event) = mutated.map_err(|rejection| (Some(outcomes.len()), rejection))?;
                outcomes.push(Ok(outcome));
                events.extend(event);
            }
            Operation::Grant(grant) => {
                let (lease, _) = grant_lease::grant(state, grant, Guarding::Guarded, sender)
                    .map_err(|rejection| (None, rejection))?;
                if !may_use(state, lease.id, roles) {
                    let reason = "the owner and the incarnation belong to a lease of another caller".to_owned();
                    return Err((None, Rejection::Invalid { reason }));
                }
                granted = Some(lease.id);
            }
            Operation::Revive(id) => {
                let is_allowed = may_use(state, *id, roles) || state.denied_leases([*id].into_iter()).is_empty();
                if is_allowed && state.leases().is_lapsed(*id) {
                    events.extend(state.set_lapsed(*id, None));
                }
            }
            Operation::Release(id) => {
                let is_unused = state
                    .leases()
                    .of_client(*id)
                    .is_some_and(|record| record.instance_count() == 0);
                if is_unused && may_use(state, *id, roles) {
                    state.remove_lease(*id);
                }
            }
        }
        if events.len() > limits::EVENTS_PER_ENTRY_MAX {
            let limit = Limit::BatchItems;
            return Err((None, Rejection::LimitExceeded { limit }));
        }
    }
    guard_rules::drop_recovered(state, &mut events);
    Ok((outcomes, events))
}

/// `roles` are absent while access is open.
fn may_use(state: &State, lease: LeaseId, roles: Option<&[Role]>) -> bool {
    let record = state.lease(lease);
    record
        .zip(roles)
        .is_none_or(|(record, roles)| record.may_be_used_by(roles))
}

fn check_conditions(state: &State, conditions: &[Condition], roles: Option<&[Role]>) -> Result<(), Rejection> {
    // The state has the revision of this entry already, which no caller has seen.
    let reached = Revision::new(state.revision().get().saturating_sub(1));
    let mut budget = EXAMINED_MAX;
    for (index, condition) in (0..).zip(conditions) {
        let holds = match condition {
            Condition::Instance(key, required) => required.holds(state.instance(key).as_deref(), reached),
            Condition::NoneAdded(set, since) => is_none_added(state, (set, *since), roles, &mut budget),
        };
        if !holds {
            return Err(Rejection::ConditionFailed { index });
        }
    }
    Ok(())
}

/// Instances of other callers do not count, so that they cannot make the writes of this one fail.
fn is_none_added(
    state: &State,
    (set, since): (&InstanceSet, Revision),
    roles: Option<&[Role]>,
    budget: &mut usize,
) -> bool {
    if let Some(node) = set.node.as_ref().filter(|_| set.namespace == NODES.namespace) {
        return state.node_records(node).all(|record| record.create_revision() <= since);
    }
    state.created_after(since).all(|key| {
        let Some(left) = budget.checked_sub(1) else {
            return false;
        };
        *budget = left;
        let is_member = state.instance(key).is_some_and(|instance| set.contains(&instance));
        !is_member || roles.is_some_and(|roles| !may_register(roles, &key.service_key()))
    })
}

// === impl Mutation ===

impl Mutation {
    /// The registration with `lease`, if it refers to [`AtomicBatch::GRANTED`].
    pub fn with_granted(&self, lease: LeaseId) -> Option<Self> {
        let mut attached = (self.lease() == Some(AtomicBatch::GRANTED)).then(|| self.clone())?;
        if let Self::Register { lifetime, .. } = &mut attached {
            *lifetime = Lifetime::Lease(lease);
        }
        Some(attached)
    }
}
