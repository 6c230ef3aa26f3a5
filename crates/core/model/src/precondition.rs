//! Conditions of writes.

use crate::{Instance, Revision};

/// What a conditional write requires of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Precondition {
    /// The instance does not exist.
    Absent,
    /// The instance exists.
    Exists,
    /// The instance exists, and has not changed after this revision, which the cluster has reached.
    UnchangedSince(Revision),
}

impl Precondition {
    /// Whether it holds for an instance in the state of the revision `now`.
    pub fn holds(self, instance: Option<&Instance>, now: Revision) -> bool {
        match self {
            Self::Absent => instance.is_none(),
            Self::Exists => instance.is_some(),
            Self::UnchangedSince(since) => {
                instance.is_some_and(|instance| (instance.modify_revision()..=now).contains(&since))
            }
        }
    }
}
