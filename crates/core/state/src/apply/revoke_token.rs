//! `RevokeToken`: removes a token.

use quorate_model::TokenId;

use crate::{Event, Outcome, State};

pub(super) fn apply(state: &mut State, id: TokenId) -> (Outcome, Vec<Event>) {
    let existed = state.remove_token(id);
    if existed {
        state.record_narrowed_access();
    }
    (Outcome::AccessRemoved { existed }, Vec::new())
}
