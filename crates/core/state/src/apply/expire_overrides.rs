//! `ExpireOverrides`: removes expired overrides.

use quorate_model::limits;

use crate::{Event, Outcome, State};

/// Removes the overrides that have expired by the log time. They stay in force until this command is applied.
pub(super) fn apply(state: &mut State) -> (Outcome, Vec<Event>) {
    let events = state.remove_expired_overrides(state.log_time(), limits::OVERRIDES_PER_EXPIRY_MAX);
    let count = u32::try_from(events.len()).unwrap_or(u32::MAX);
    (Outcome::OverridesExpired { count }, events)
}
