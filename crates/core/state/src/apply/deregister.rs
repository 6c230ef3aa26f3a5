//! `Deregister`: removes an instance.

use quorate_model::{Generation, InstanceKey};

use super::{MutationApplied, check_generation};
use crate::{MutationOutcome, State};

/// Removes the instance. If it does not exist, succeeds for any generation.
pub(super) fn apply(state: &mut State, key: &InstanceKey, generation: Option<Generation>) -> MutationApplied {
    if let Some(current) = state.catalog().instance(key) {
        check_generation(current, generation)?;
    }
    let event = state.remove(key);
    let existed = event.is_some();
    Ok((MutationOutcome::Deregistered { existed }, event))
}
