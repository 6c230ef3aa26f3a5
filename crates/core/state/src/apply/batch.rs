//! `Batch`: applies several mutations in one entry. With a request key, each of them takes effect once.

use quorate_model::{RequestKey, limits};

use super::{Applied, guard_rules, minimum_rules::AvailableCounts, quota_rules::mutate};
use crate::{
    Event, ItemOutcome, Limit, Mutation, Outcome, Rejection, State,
    leases::{OutcomeKey, RetainedOutcome},
};

/// Applies the items in order. The outcome of one item does not affect the others.
pub(super) fn apply(state: &mut State, key: Option<&RequestKey>, items: &[(u32, Mutation)]) -> Applied {
    if items.len() > limits::BATCH_ITEMS_MAX {
        let limit = Limit::BatchItems;
        return Err(Rejection::LimitExceeded { limit });
    }
    if let Some(key) = key {
        state.leases().check_request_key(key)?;
        state.move_window(key.lease(), key.window_start());
    }
    let mut events = Vec::with_capacity(items.len());
    let mut counts = AvailableCounts::default();
    let outcomes = items.iter().map(|(part, mutation)| match key {
        None => apply_item(state, mutation, &mut counts, &mut events),
        Some(key) => apply_once(state, key, *part, mutation, &mut counts, &mut events),
    });
    let outcomes = outcomes.collect();
    guard_rules::drop_recovered(state, &mut events);
    Ok((Outcome::Batch(outcomes), events))
}

/// Applies an item unless its outcome is retained from an earlier attempt. Looks it up before any validation: the state
/// has changed since, and the same mutation might be rejected now.
fn apply_once(
    state: &mut State,
    key: &RequestKey,
    part: u32,
    mutation: &Mutation,
    counts: &mut AvailableCounts,
    events: &mut Vec<Event>,
) -> ItemOutcome {
    let digest = mutation.digest();
    let item_key = OutcomeKey::new(key, part);
    if let Some(retained) = state.leases().outcome(&item_key) {
        return if retained.digest == digest {
            retained.outcome.clone()
        } else {
            Err(Rejection::KeyReused)
        };
    }
    // An item is not applied if its outcome cannot be retained: a retry would apply it again.
    state.ensure_outcome_capacity(item_key.lease)?;
    let outcome = apply_item(state, mutation, counts, events);
    let retained = RetainedOutcome {
        digest,
        outcome: outcome.clone(),
    };
    state.retain_outcome(item_key, retained);
    state.record_lease_use(item_key.lease);
    outcome
}

fn apply_item(
    state: &mut State,
    mutation: &Mutation,
    counts: &mut AvailableCounts,
    events: &mut Vec<Event>,
) -> ItemOutcome {
    counts.check(state, mutation, events)?;
    mutate(state, mutation, events)
}
