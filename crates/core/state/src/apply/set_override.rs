//! `SetOverride`: sets an operator override.

use quorate_model::{ExpiresAfter, Override, OverrideSpec};

use super::{Applied, minimum_rules};
use crate::{Counted, Effect, Outcome, State};

/// Sets the override, unless a service would have fewer available instances than its minimum. Another
/// `set_at_ms` alone does not count as a change, another expiry does.
pub(super) fn apply(
    state: &mut State,
    spec: &OverrideSpec,
    expires_after: Option<ExpiresAfter>,
    set_at_ms: u64,
    force: bool,
) -> Applied {
    if !force {
        minimum_rules::check_override(state, spec)?;
    }
    let expires_at = expires_after.map(|after| state.log_time().plus_ms(after.as_ms()));
    match state.overrides().get(spec.target()) {
        Some(current) if current.spec == *spec && current.expires_at == expires_at => {
            let revision = current.revision;
            let effect = Effect::Unchanged;
            return Ok((Outcome::OverrideSet { revision, effect }, Vec::new()));
        }
        Some(_) => {}
        None => state.check_creation(Counted::Overrides, state.sender_token())?,
    }
    let revision = state.revision();
    let event = state.put_override(Override::new(spec.clone(), revision, set_at_ms, expires_at));
    let effect = Effect::Changed;
    Ok((Outcome::OverrideSet { revision, effect }, vec![event]))
}
