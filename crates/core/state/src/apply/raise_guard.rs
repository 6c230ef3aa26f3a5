//! `RaiseGuard`: an operator raises a guard, so that lapses do not remove instances from default responses.

use quorate_model::{GuardCause, GuardScope, GuardTime};

use super::{Applied, guard_rules};
use crate::{Effect, Outcome, State};

/// Raises the guard. If it is already raised, sets its new end.
pub(super) fn apply(state: &mut State, scope: &GuardScope, lasts: GuardTime) -> Applied {
    let drops_at = state.log_time().plus_ms(lasts.as_ms());
    let raised = state.guards().raised(scope);
    if raised.is_some_and(|guard| guard.cause == GuardCause::Operator && guard.drops_at == drops_at) {
        let effect = Effect::Unchanged;
        return Ok((Outcome::GuardRaised { effect }, Vec::new()));
    }
    let token = state.sender_token();
    guard_rules::check_capacity(state, scope, token)?;
    let event = guard_rules::raise(state, scope, GuardCause::Operator, lasts, token);
    let effect = Effect::Changed;
    Ok((Outcome::GuardRaised { effect }, vec![event]))
}
