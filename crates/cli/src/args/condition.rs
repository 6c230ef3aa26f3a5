//! Conditions of writes.

use clap::Args;
use quorate_model::{Precondition, Revision};

/// The condition of a write on its instance.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConditionArgs {
    /// Write only if the instance exists and has not changed after this revision, such as its `modifyRevision`.
    ///
    /// 0 is the same as --if-absent.
    /// If a condition does not hold, the command changes nothing, and exits with 1.
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
    /// Write only if the instance does not exist.
    #[arg(long, conflicts_with = "if_revision")]
    if_absent: bool,
}

// === impl ConditionArgs ===

impl ConditionArgs {
    /// The condition, if one is given.
    pub(crate) fn precondition(&self) -> Option<Precondition> {
        match self.if_revision {
            None => self.if_absent.then_some(Precondition::Absent),
            Some(0) => Some(Precondition::Absent),
            Some(revision) => Some(Precondition::UnchangedSince(Revision::new(revision))),
        }
    }
}
