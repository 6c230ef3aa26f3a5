//! `Governance`: sets a minimum, forces an override, or changes an override of a version.

use quorate_model::{AnyOverrideTarget, ExpiresAfter, VersionOverride, VersionOverrideSpec};

use super::{Applied, clear_override, minimum_rules, set_override, set_service_settings};
use crate::{Effect, GovernanceCommand, Outcome, State};

pub(super) fn apply(state: &mut State, command: &GovernanceCommand) -> Applied {
    match command {
        GovernanceCommand::SetMinimum {
            service,
            min_available,
            patch,
            reset,
        } => set_service_settings::apply(state, service, (patch, Some(*min_available)), *reset),
        GovernanceCommand::ForceOverride {
            spec,
            expires_after,
            set_at_ms,
        } => set_override::force(state, spec, *expires_after, *set_at_ms),
        GovernanceCommand::SetVersionOverride {
            spec,
            expires_after,
            set_at_ms,
            force,
        } => {
            if !force {
                minimum_rules::check_version(state, spec)?;
            }
            set_version_override(state, spec, *expires_after, *set_at_ms)
        }
        GovernanceCommand::ClearVersionOverride(target) => {
            clear_override::apply(state, &AnyOverrideTarget::Version(target.clone()))
        }
        GovernanceCommand::ForceClearOverride(target) => Ok(clear_override::force(state, target)),
    }
}

/// Another `set_at_ms` alone does not count as a change, another expiry does.
fn set_version_override(
    state: &mut State,
    spec: &VersionOverrideSpec,
    expires_after: Option<ExpiresAfter>,
    set_at_ms: u64,
) -> Applied {
    let expires_at = expires_after.map(|after| state.log_time().plus_ms(after.as_ms()));
    match state.overrides().get_version(spec.target()) {
        Some(current) if current.spec == *spec && current.expires_at == expires_at => {
            let (revision, effect) = (current.revision, Effect::Unchanged);
            return Ok((Outcome::OverrideSet { revision, effect }, Vec::new()));
        }
        Some(_) => {}
        None => state.overrides().check_capacity()?,
    }
    let (revision, effect) = (state.revision(), Effect::Changed);
    let event = state.put_version_override(VersionOverride::new(spec.clone(), revision, set_at_ms, expires_at));
    Ok((Outcome::OverrideSet { revision, effect }, vec![event]))
}
