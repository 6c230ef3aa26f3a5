//! `EndLeases`: one step of ending the sessions or the leases of a token.

use quorate_model::{LeaseId, limits::EVENTS_PER_ENTRY_MAX};

use super::{LeaseEnd, end_strict_lease, guard_rules};
use crate::{EndLeases, Event, LeasesEnded, Outcome, State};

/// The leases that a step examines. Skipping one is only a lookup.
const EXAMINED_MAX: usize = 16 * EVENTS_PER_ENTRY_MAX;

/// Removing so many retained outcomes counts as one event. A step then removes no more than one lease can have.
const OUTCOMES_PER_EVENT: usize = 32;

/// Each lease ends as by its revocation, so that its keys get the delay of a break.
pub(super) fn apply(state: &mut State, request: &EndLeases) -> (Outcome, Vec<Event>) {
    let (selected, next) = select(state, request);
    let count = selected.len() as u64;
    let mut events = Vec::new();
    for id in selected {
        events.extend(if state.is_strict(id) {
            end_strict_lease(state, id, LeaseEnd::Revocation)
        } else {
            state.end_lease(id)
        });
    }
    guard_rules::drop_recovered(state, &mut events);
    (Outcome::LeasesEnded(LeasesEnded { count, next }), events)
}

/// The leases of this step, and [`LeasesEnded::next`].
fn select(state: &State, request: &EndLeases) -> (Vec<LeaseId>, Option<LeaseId>) {
    let mut selected = Vec::new();
    let mut cost = 0;
    let mut last = None;
    for (examined, record) in state.leases_of_token(request.token, request.after).enumerate() {
        let id = record.lease().id;
        let ends = record
            .strict()
            .map_or(request.all && !record.holds_copies(), |strict| !strict.has_ended);
        if ends {
            cost += 1 + record.instance_count() + record.key_count();
            cost += record.retained_outcome_count() / OUTCOMES_PER_EVENT;
        }
        if examined == EXAMINED_MAX || (cost > EVENTS_PER_ENTRY_MAX && !selected.is_empty()) {
            return (selected, last);
        }
        selected.extend(ends.then_some(id));
        last = Some(id);
    }
    (selected, None)
}
