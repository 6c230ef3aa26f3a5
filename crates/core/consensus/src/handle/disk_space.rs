//! The disk space of the members, which their reports carry.
//!
//! A member that is short of space keeps appending, and exits when its disk is full. So no quorum may depend on it: while
//! the voters with space are no majority, the leader rejects commands that make the state grow.

use quorate_model::MemberId;

use crate::Monitoring;
use crate::health::DiskSpace;

impl Monitoring<'_> {
    /// Records the space on the disk of this member. The end of a shortage resumes snapshots.
    pub fn report_disk(self, space: DiskSpace) {
        let before = self.consensus.health.set_disk_space(space);
        if before.shortage.is_some() && space.shortage.is_none() {
            self.consensus.snapshots.resume();
        }
    }

    /// The space on the disk of a member; absent without a recent report.
    pub fn disk_space(self, member: MemberId) -> Option<DiskSpace> {
        if member == self.consensus.identity.member_id {
            return Some(self.consensus.health.disk_space());
        }
        Some(self.consensus.health.report_of(member)?.space)
    }

    /// Returns why the cluster rejects commands that make the state grow; `None` if it accepts them.
    pub fn read_only_reason(self) -> Option<String> {
        if !self.consensus.health.read_only.get() {
            return None;
        }
        let topology = self.topology();
        let shortages = topology.short_voters().into_iter();
        let shortages = shortages.map(|(id, shortage)| format!("member {} {shortage}", self.consensus.label(id)));
        let shortages = shortages.reduce(|all, next| format!("{all}, {next}"))?;
        Some(format!("{shortages}, and the other running voters are no majority"))
    }
}
