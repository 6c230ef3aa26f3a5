//! Estimates the cost of a command.
//!
//! Only the admission of writes uses estimates, so they can change without a feature level.
//!
//! The unit is an ordinary write. Commands in flight can fill a service or a prefix that the view shows as empty, so a
//! command that does not name its objects has a fixed minimum.

use quorate_model::{LeaseId, keys::TransactionParts};

use super::State;
use crate::{Command, ConsulCommand, LeaseRecord, Verb};

/// An ordinary write takes about 100 µs on its way through a cluster. In that time, the state machine writes so many
/// instances, keys or leases.
const WRITTEN_PER_WRITE: usize = 5;

/// The same for instances that it only examines.
const EXAMINED_PER_WRITE: usize = 200;

/// The objects that a command is assumed to write if it does not name them. Commands in flight can fill a service or a
/// prefix that is still empty.
const UNNAMED: usize = 1_280;

impl State {
    /// The cost of `command` in a state like this state, in ordinary writes. At least 1.
    pub fn cost(&self, command: &Command) -> usize {
        let examined = self.fan_out(command).unwrap_or_default().0 as usize;
        (self.written_by(command) / WRITTEN_PER_WRITE + examined / EXAMINED_PER_WRITE).max(1)
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other commands of callers write one object"
    )]
    fn written_by(&self, command: &Command) -> usize {
        match command {
            Command::Batch { items, .. } => items.len(),
            Command::Atomic(batch) => batch.operations.len(),
            Command::WriteCopies(write) => write.changes.len(),
            Command::RevokeLease { id } | Command::FailDeniedChecks(id, _) => self.attached_to(*id),
            Command::SetOverride { spec, .. } if spec.target().instance().is_none() => UNNAMED,
            Command::ClearOverride { target, .. } if target.instance().is_none() => UNNAMED,
            Command::SetServiceSettings { .. }
            | Command::RaiseGuard { .. }
            | Command::DropGuard { .. }
            | Command::SetQuota(..)
            | Command::EndLeases(_) => UNNAMED,
            Command::WriteKeys(write) if has_prefix(&write.transaction) => UNNAMED,
            Command::WriteKeys(write) => write.transaction.operations.len(),
            Command::Consul(command) => match &**command {
                ConsulCommand::Write(write) if write.verbs.iter().all(|it| matches!(it, Verb::Key(..))) => {
                    write.verbs.len()
                }
                ConsulCommand::Write(_) => UNNAMED,
                ConsulCommand::DestroySession(id) => self.attached_to(id.lease()),
                _ => 1,
            },
            _ => 1,
        }
    }

    fn attached_to(&self, id: LeaseId) -> usize {
        self.lease(id).map_or(0, LeaseRecord::key_count) + self.lease_instances(id).count()
    }
}

fn has_prefix(transaction: &TransactionParts) -> bool {
    transaction.operations.iter().any(|it| it.range().is_prefix())
}
