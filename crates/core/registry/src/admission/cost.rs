//! The cost of a command: the time by which it delays all later log entries.

use std::time::Duration;

use quorate_state::{Command, State, Verbs};

use super::budget::HEAVY_IN_FLIGHT_MAX;

/// The bytes that use the whole budget of heavy commands: eight full entries of batches. More do not commit faster.
const HEAVY_LEN_MAX: u32 = 512 << 10;

/// Transactions of the Consul API in flight that write and read. Each outcome may have 2 MiB, and those of all forwarded
/// commands have to fit into one message.
const READING_WRITES_MAX: u32 = 2;

/// The estimated cost of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    /// In the state machine. Never zero.
    pub(super) apply: Duration,
    /// On the network and the disk, which work at the same time as the state machine.
    pub(super) transfer: Duration,
}

impl Cost {
    pub(crate) fn of(command: &Command, encoded_len: usize, state: &State) -> Self {
        let mut len = u32::try_from(encoded_len).unwrap_or(u32::MAX);
        if command.verbs().is_some_and(Verbs::returns_values) {
            len = len.max(HEAVY_LEN_MAX / READING_WRITES_MAX);
        }
        Self {
            apply: state.estimate_apply_time(command),
            transfer: HEAVY_IN_FLIGHT_MAX * len / HEAVY_LEN_MAX,
        }
    }
}
