//! `ClearOverride`: removes an override.

use quorate_model::AnyOverrideTarget;

use super::{Applied, minimum_rules};
use crate::{Event, Outcome, State};

/// Removes the override, unless a service would have fewer available instances than its minimum.
pub(super) fn apply(state: &mut State, target: &AnyOverrideTarget) -> Applied {
    minimum_rules::check_clearing(state, target)?;
    Ok(force(state, target))
}

/// Removes the override. Succeeds if it does not exist.
pub(super) fn force(state: &mut State, target: &AnyOverrideTarget) -> (Outcome, Vec<Event>) {
    let event = state.remove_any_override(target);
    let existed = event.is_some();
    (Outcome::OverrideCleared { existed }, event.into_iter().collect())
}
