//! `SetEnforcement`: enforces or opens access.

use crate::{Effect, Event, Outcome, State};

pub(super) fn apply(state: &mut State, enforced: bool) -> (Outcome, Vec<Event>) {
    let effect = if state.access().is_enforced() == enforced {
        Effect::Unchanged
    } else {
        state.set_enforced(enforced);
        Effect::Changed
    };
    (Outcome::AccessChanged { effect }, Vec::new())
}
