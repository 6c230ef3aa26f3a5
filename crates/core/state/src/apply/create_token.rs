//! `CreateToken`: stores a token.

use quorate_model::Token;

use super::Applied;
use crate::{Effect, Outcome, Rejection, State};

/// If there are too many tokens, replaces the one that expired first. Until then, expired tokens are retained, so that
/// operators can look them up.
pub(super) fn apply(state: &mut State, token: &Token) -> Applied {
    if let Some(role) = token.roles().iter().find(|role| state.access().role(role).is_none()) {
        let role = role.clone();
        return Err(Rejection::RoleNotFound { role });
    }
    if state.access().token(token.id).is_some() {
        return Err(Rejection::TokenExists);
    }
    if let Err(over_limit) = state.access().check_token_capacity() {
        let expired = state.access().first_expired_token(token.created_at_ms);
        state.remove_token(expired.ok_or(over_limit)?);
    }
    state.put_token(token.clone());
    let effect = Effect::Changed;
    Ok((Outcome::AccessChanged { effect }, Vec::new()))
}
