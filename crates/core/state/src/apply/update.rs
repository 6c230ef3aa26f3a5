//! `Update`: changes parts of an instance's spec.

use quorate_model::{Generation, InstanceKey, InstancePatch, InstanceSpec, InvalidValue, old_rules};

use super::{MutationApplied, require_instance, update_instance};
use crate::{Effect, Limit, MutationOutcome, Rejection, State};

/// Replaces the given parts. A patch that changes nothing has no event.
pub(super) fn apply(
    state: &mut State,
    key: &InstanceKey,
    generation: Option<Generation>,
    patch: &InstancePatch,
) -> MutationApplied {
    let current = require_instance(state, key, generation)?;
    if let Some(endpoints) = &patch.endpoints {
        current.spec().checks().check_endpoints(endpoints)?;
    }
    let spec = check_len(state, current.spec().patched(patch))?;
    let outcome = |revision, effect| MutationOutcome::Updated {
        generation: current.generation(),
        revision,
        effect,
    };
    if spec == *current.spec() {
        return Ok((outcome(current.modify_revision(), Effect::Unchanged), None));
    }
    let event = update_instance(state, &current, |parts| parts.spec = spec);
    Ok((outcome(state.revision(), Effect::Changed), Some(event)))
}

/// Applies the limit of the feature level to a spec that the state has combined from valid parts. Only its size can be
/// invalid.
pub(super) fn check_len(state: &State, spec: Result<InstanceSpec, InvalidValue>) -> Result<InstanceSpec, Rejection> {
    let allows_large = state.feature_level() >= old_rules::LARGE_INSTANCES;
    let limit = match spec {
        Ok(spec) if allows_large || !spec.is_large() => return Ok(spec),
        Err(error) if allows_large && error.what() == "instance" => Limit::LargeInstanceLen,
        Ok(_) | Err(_) => Limit::InstanceLen,
    };
    Err(Rejection::LimitExceeded { limit })
}
