//! `DeleteRole`: deletes a role.

use std::sync::Arc;

use quorate_model::{ObjectName, RoleName};

use super::Applied;
use crate::{Outcome, Rejection, State};

/// Rejected while a token has the role, even an expired one, or an issuer names it. So each of their roles exists.
pub(super) fn apply(state: &mut State, name: &RoleName) -> Applied {
    if *name == RoleName::admin() {
        return Err(Rejection::BuiltInRole);
    }
    let tokens = state.access().tokens_with(name);
    if tokens > 0 {
        let tokens = u32::try_from(tokens).unwrap_or(u32::MAX);
        return Err(Rejection::RoleInUse { tokens });
    }
    let issuers = Arc::clone(state.access().logins().issuers());
    if let Some(user) = (issuers.values()).find(|it| it.issuer.named_roles().any(|role| role == *name)) {
        let reason = format!("the issuer {} gives this role: change its bindings first", user.name);
        return Err(Rejection::AccessChangeRefused { reason });
    }
    let existed = state.remove_role(name);
    state.follow_removal(&ObjectName::Role(name.clone()));
    // A claim may have selected the role.
    if existed && !issuers.is_empty() {
        state.record_narrowed_access();
    }
    Ok((Outcome::AccessRemoved { existed }, Vec::new()))
}
