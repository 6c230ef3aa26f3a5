//! `Update`: changes parts of an instance's spec.

use quorate_model::{Generation, InstanceKey, InstancePatch};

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
    // Each part is valid, and the checks match the endpoints. Only the total size can be over the limit.
    let limit = Limit::InstanceLen;
    let patched = current.spec().patched(patch);
    let spec = patched.map_err(|_| Rejection::LimitExceeded { limit })?;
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
