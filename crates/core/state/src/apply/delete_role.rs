//! `DeleteRole`: deletes a role.

use quorate_model::RoleName;

use super::Applied;
use crate::{Outcome, Rejection, State};

/// Rejected while a token has the role, even an expired one. So no caller loses permissions, and each role of a token
/// exists.
pub(super) fn apply(state: &mut State, name: &RoleName) -> Applied {
    if *name == RoleName::admin() {
        return Err(Rejection::BuiltInRole);
    }
    let tokens = state.access().tokens_with(name);
    if tokens > 0 {
        let tokens = u32::try_from(tokens).unwrap_or(u32::MAX);
        return Err(Rejection::RoleInUse { tokens });
    }
    let existed = state.remove_role(name);
    Ok((Outcome::AccessRemoved { existed }, Vec::new()))
}
