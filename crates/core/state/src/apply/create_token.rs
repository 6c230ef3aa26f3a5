//! `CreateToken` and `ImportToken`: store a token.
//!
//! An imported secret contains no id, so it is found by its hash. Its id is random: the readers of lists and logs could
//! test guesses against a derived one. A secret has one token, so that a revocation is complete.

use quorate_model::Token;

use super::Applied;
use crate::{Effect, Outcome, Rejection, State};

/// If there are too many tokens, replaces the one that expired first. Until then, expired tokens are retained, so that
/// operators can look them up.
pub(super) fn apply(state: &mut State, token: &Token) -> Applied {
    check_roles(state, token)?;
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

/// A secret belongs to one token. The command has to name the id of that token, because the audit records it.
pub(super) fn import(state: &mut State, token: &Token, replaces: bool) -> Applied {
    let Some(stored) = state.access().imported_token(token.hash) else {
        return apply(state, token);
    };
    let is_same = stored.roles() == token.roles() && stored.expires_at_ms == token.expires_at_ms;
    if stored.id != token.id || !(is_same || replaces) {
        return Err(Rejection::TokenExists);
    }
    let effect = if is_same {
        Effect::Unchanged
    } else {
        check_roles(state, token)?;
        state.put_token(token.clone());
        state.record_narrowed_access();
        Effect::Changed
    };
    Ok((Outcome::AccessChanged { effect }, Vec::new()))
}

fn check_roles(state: &State, token: &Token) -> Result<(), Rejection> {
    if let Some(role) = token.roles().iter().find(|role| state.access().role(role).is_none()) {
        let role = role.clone();
        return Err(Rejection::RoleNotFound { role });
    }
    Ok(())
}
