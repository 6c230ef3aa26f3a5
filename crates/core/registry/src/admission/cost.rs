//! Estimates how long a command occupies the state machine of every member.

use quorate_model::keys::Operation;
use quorate_state::Command;

/// A shorter command with few items costs about as much as a single write.
const LONG_COMMAND_LEN_MIN: usize = 8 << 10;

/// Enough for a registration of the Consul API with its lease and some checks, or for the transaction of a lock.
const FEW_ITEMS_MAX: usize = 8;

/// The bytes of a typical registration. An item of a few bytes can cost as much, because it changes a whole instance.
const ITEM_LEN_MIN: usize = 256;

/// The bytes that an encoded command counts towards the limit of batches in flight. `None` for a small command.
pub(super) fn batch_len(encoded_len: usize, items: usize) -> Option<usize> {
    let is_small = encoded_len < LONG_COMMAND_LEN_MIN && items <= FEW_ITEMS_MAX;
    (!is_small).then(|| encoded_len.max(items.saturating_mul(ITEM_LEN_MIN)))
}

/// The number of items, if the command is a batch or a transaction.
pub(crate) fn batch_items(command: &Command) -> Option<usize> {
    if let Command::Batch { items, .. } = command {
        Some(items.len())
    } else if let Command::Atomic(batch) = command {
        Some(batch.operations.len())
    } else if let Command::WriteCopies(write) = command {
        Some(write.changes.len())
    } else if let Command::WriteKeys(write) = command {
        Some(write.transaction.operations.len())
    } else {
        command.verbs().map(|it| it.verbs.len())
    }
}

/// Whether the command examines all keys below a prefix, or all services of a namespace. That takes as long if the
/// command is rejected, so a caller can repeat it at will.
pub(super) fn scans(command: &Command) -> bool {
    if let Command::WriteKeys(write) = command {
        let mut operations = write.transaction.operations.iter();
        operations.any(|it| matches!(it, Operation::Delete(range) | Operation::Purge(range) if range.is_prefix()))
    } else {
        matches!(command, Command::SetOverride { spec, force: false, .. } if spec.target().service_key().is_none())
    }
}
