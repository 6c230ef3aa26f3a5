//! The probers: the members that run checks.

use quorate_model::{CheckName, InstanceKey, MemberId, Revision, Vantage, assigned_probers};

/// The members that run checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probers {
    /// Revision at which this set was chosen. Check results refer to it.
    revision: Revision,
    /// In order, without duplicates.
    members: Box<[MemberId]>,
}

// === impl Probers ===

impl Probers {
    /// Creates the set that was chosen at `revision`. The members may be in any order.
    pub(crate) fn new(revision: Revision, members: &[MemberId]) -> Self {
        let mut members = members.to_vec();
        members.sort_unstable();
        members.dedup();
        Self {
            revision,
            members: members.into(),
        }
    }

    /// Revision at which this set was chosen.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The members, in order.
    pub fn members(&self) -> &[MemberId] {
        &self.members
    }

    /// The members that are assigned to the check `name` of the instance `key`.
    pub fn of(&self, key: &InstanceKey, name: &CheckName, vantage: Vantage) -> Vec<MemberId> {
        assigned_probers(&self.members, key, name, vantage.points())
    }
}
