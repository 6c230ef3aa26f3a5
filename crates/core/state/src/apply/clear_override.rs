//! `ClearOverride`: removes an override.

use quorate_model::AnyOverrideTarget;

use super::{Applied, minimum_rules};
use crate::{Outcome, State};

/// Removes the override, unless a service would have fewer available instances than its minimum. Succeeds if the
/// override does not exist.
pub(super) fn apply(state: &mut State, target: &AnyOverrideTarget, force: bool) -> Applied {
    if !force {
        minimum_rules::check_clearing(state, target)?;
    }
    let event = state.remove_override(target);
    let existed = event.is_some();
    Ok((Outcome::OverrideCleared { existed }, event.into_iter().collect()))
}
