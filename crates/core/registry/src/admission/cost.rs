//! The cost of a command: the time by which it delays all later log entries, and the caller that is charged for it.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use quorate_model::TokenId;
use quorate_state::{Command, State, Verbs};

use super::budget::HEAVY_SHARE;
use crate::CallerKey;

/// The bytes that use a whole share of heavy commands: eight full entries of batches. More do not commit faster.
const HEAVY_SHARE_LEN: u32 = 512 << 10;

/// The bytes that an outcome with values counts. Few such commands are in flight, so few may wait within a share.
const VALUES_LEN: usize = 128 << 10;

/// The estimated cost of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    pub(super) caller: CallerKey,
    /// The same key for all tokens with the same roles. Any other caller is a team of its own.
    pub(super) team: CallerKey,
    /// In the state machine. Never zero.
    pub(super) apply: Duration,
    /// On the network and the disk, which work at the same time as the state machine.
    pub(super) transfer: Duration,
    /// Whether the outcome contains the values of keys.
    pub(super) returns_values: bool,
}

impl Cost {
    pub(crate) fn of(caller: CallerKey, command: &Command, encoded_len: usize, state: &State) -> Self {
        let returns_values = command.verbs().is_some_and(Verbs::returns_values);
        let len = encoded_len + usize::from(returns_values) * VALUES_LEN;
        Self {
            caller,
            team: team_of(caller, state).unwrap_or(caller),
            apply: state.estimate_apply_time(command).min(HEAVY_SHARE),
            transfer: HEAVY_SHARE * u32::try_from(len).unwrap_or(u32::MAX) / HEAVY_SHARE_LEN,
            returns_values,
        }
    }
}

fn team_of(caller: CallerKey, state: &State) -> Option<CallerKey> {
    let CallerKey::Token(id) = caller else { return None };
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(state.access().token(id)?.roles());
    Some(CallerKey::Token(TokenId::from_random(hash)))
}
