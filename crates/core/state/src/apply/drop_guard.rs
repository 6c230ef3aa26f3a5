//! `DropGuard`: an operator drops a guard, because the lapsed instances have really stopped.

use quorate_model::GuardScope;

use super::guard_rules;
use crate::{Event, Outcome, State};

/// Drops the guard. Succeeds if it is not raised.
pub(super) fn apply(state: &mut State, scope: &GuardScope) -> (Outcome, Vec<Event>) {
    let existed = state.guards().raised(scope).is_some();
    let event = existed.then(|| guard_rules::drop_guard(state, scope));
    (Outcome::GuardDropped { existed }, event.into_iter().collect())
}
