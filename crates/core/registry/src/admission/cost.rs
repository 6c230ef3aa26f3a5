//! The cost of a command: the time by which it delays all later log entries, and the caller that is charged for it.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    time::Duration,
};

use quorate_model::{Availability, InstanceKey, OverrideKind, TokenId, Verdict};
use quorate_state::{Command, Mutation, Operation, State, Verbs};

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
    /// In the state machine, if the command causes its whole fan-out.
    pub(super) possible: Duration,
    /// The same key for all commands of the team that change only the same instance.
    pub(super) instance: Option<CallerKey>,
    /// Whether the command takes that instance out of traffic.
    pub(super) takes_out: bool,
    /// On the network and the disk, which work at the same time as the state machine.
    pub(super) transfer: Duration,
    /// Whether the outcome contains the values of keys.
    pub(super) returns_values: bool,
}

impl Cost {
    /// The cost without a fan-out.
    pub(crate) fn of(caller: CallerKey, command: &Command, encoded_len: usize, state: &State) -> Self {
        let returns_values = command.verbs().is_some_and(Verbs::returns_values);
        let len = encoded_len + usize::from(returns_values) * VALUES_LEN;
        let (team, instance) = (team_of(caller, state).unwrap_or(caller), only_instance(command));
        Self {
            caller,
            team,
            apply: state.estimate_apply_time(command).min(HEAVY_SHARE),
            possible: Duration::ZERO,
            instance: instance.map(|key| queue_key((team, key))),
            takes_out: instance.is_some() && (disables(command) || mutations(command).any(takes_out)),
            transfer: HEAVY_SHARE * u32::try_from(len).unwrap_or(u32::MAX) / HEAVY_SHARE_LEN,
            returns_values,
        }
    }
}

fn team_of(caller: CallerKey, state: &State) -> Option<CallerKey> {
    let CallerKey::Token(id) = caller else { return None };
    Some(queue_key(state.access().token(id)?.roles()))
}

/// A key by which a queue groups commands.
fn queue_key(group: impl Hash) -> CallerKey {
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(group);
    CallerKey::Token(TokenId::from_random(hash))
}

/// The instance that a command changes, unless it changes none or several.
fn only_instance(command: &Command) -> Option<&InstanceKey> {
    if let Command::SetOverride { spec, .. } = command {
        return spec.target().instance();
    }
    if let Command::ClearOverride { target, .. } = command {
        return target.instance();
    }
    let mut keys = mutations(command).map(Mutation::key);
    keys.next().filter(|first| keys.all(|key| key == *first))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "only three commands contain mutations")]
fn mutations(command: &Command) -> impl DoubleEndedIterator<Item = &Mutation> {
    let (single, items, operations) = match command {
        Command::Mutate(mutation) => (Some(mutation), &[][..], &[][..]),
        Command::Batch { items, .. } => (None, &items[..], &[][..]),
        Command::Atomic(batch) => (None, &[][..], &batch.operations[..]),
        _ => (None, &[][..], &[][..]),
    };
    let of_operations = operations.iter().filter_map(|operation| match operation {
        Operation::Mutate(mutation) => Some(mutation),
        Operation::Grant(_) | Operation::Revive(_) | Operation::Release(_) => None,
    });
    (single.into_iter().chain(items.iter().map(|(_, mutation)| mutation))).chain(of_operations)
}

fn disables(command: &Command) -> bool {
    matches!(command, Command::SetOverride { spec, .. } if spec.target().kind() == OverrideKind::Disable)
}

/// Whether a mutation takes its instance out of traffic.
fn takes_out(mutation: &Mutation) -> bool {
    match mutation {
        Mutation::Register { spec, .. } => (0..spec.checks().iter().count())
            .any(|index| spec.checks().options(index).initial == Some(Verdict::Critical)),
        Mutation::ReportCheck { verdict, .. } => *verdict == Verdict::Critical,
        Mutation::SetAvailability { availability, .. } | Mutation::ForceAvailability { availability, .. } => {
            *availability != Availability::Enabled
        }
        Mutation::Deregister { .. } => true,
        Mutation::Update { .. } => false,
    }
}
