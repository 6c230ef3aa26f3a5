//! `RevokeToken`: removes a token.

use quorate_model::{Term, TokenId};

use crate::{Event, Outcome, State};

pub(super) fn apply(state: &mut State, id: TokenId, term: Term) -> (Outcome, Vec<Event>) {
    let existed = state.remove_token(id);
    if existed {
        state.record_narrowed_access();
        state.record_revocation(id, term);
    }
    (Outcome::AccessRemoved { existed }, Vec::new())
}
