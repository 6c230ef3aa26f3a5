//! `SetProbers`: sets the members that run checks.

use quorate_model::{MemberId, limits};

use super::Applied;
use crate::{Effect, Outcome, Rejection, State, probers::Probers};

/// Sets the members. Setting the same members again changes nothing, so that the current assignments stay valid.
pub(super) fn apply(state: &mut State, members: &[MemberId]) -> Applied {
    if members.len() > limits::MEMBERS_MAX {
        let reason = format!(
            "{} members are over the limit of {}",
            members.len(),
            limits::MEMBERS_MAX
        );
        return Err(Rejection::Invalid { reason });
    }
    let next = Probers::new(state.revision(), members);
    let is_same = state.probers().map_or(&[][..], Probers::members) == next.members();
    let effect = if is_same {
        Effect::Unchanged
    } else {
        state.put_probers(next);
        Effect::Changed
    };
    Ok((Outcome::ProbersSet { effect }, Vec::new()))
}
