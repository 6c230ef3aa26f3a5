//! `SetRole` and `SetRoleIf`: create a role, or replace its rules.

use quorate_model::{Role, RoleCondition, RoleName, RuleKind};

use super::Applied;
use crate::{Effect, Outcome, Rejection, State};

pub(super) fn apply(state: &mut State, role: &Role) -> Applied {
    if *role.name() == RoleName::admin() {
        return Err(Rejection::BuiltInRole);
    }
    let current = state.access().role(role.name());
    let role = &role.replacing(current.as_ref());
    if current.as_ref() == Some(role) {
        let effect = Effect::Unchanged;
        return Ok((Outcome::AccessChanged { effect }, Vec::new()));
    }
    state.access().check_role_capacity(role.name())?;
    // A new rule for keys counts too: watchers need the whole state to receive the keys that it adds.
    let needs_new_checks = current.is_some_and(|current| {
        current.rules().iter().any(|rule| !role.rules().contains(rule))
            || RuleKind::Keys
                .select(current.rules())
                .ne(RuleKind::Keys.select(role.rules()))
    });
    state.put_role(role);
    if needs_new_checks {
        state.record_narrowed_access();
    }
    let effect = Effect::Changed;
    Ok((Outcome::AccessChanged { effect }, Vec::new()))
}

/// A write that changes nothing succeeds regardless of its condition, so that a member can propose it again.
pub(super) fn apply_if(state: &mut State, role: &Role, expected: Option<u128>) -> Applied {
    let current = state.access().role(role.name());
    let changes_role = *role.name() != RoleName::admin() && current != Some(role.replacing(current.as_ref()));
    if changes_role && RoleCondition::of(current.as_ref()).digest() != expected {
        return Err(Rejection::ConditionFailed { index: 0 });
    }
    apply(state, role)
}
