//! Read-only mode: while a voter is short of disk, the leader rejects commands that make the state grow.

use quorate_model::MemberId;

use super::Consensus;
use crate::status::MemberRole;

impl Consensus {
    /// Reports why the disk of this member must not be filled further, or `None` if it has enough space. If this member
    /// is a voter, its leader rejects commands that make the state grow. The end of a shortage resumes snapshots.
    pub fn report_disk(&self, reason: Option<String>) {
        if reason.is_none() && self.disk_reports.own_report().is_some() {
            self.snapshots.resume();
        }
        self.disk_reports.report_own(reason);
    }

    /// Returns why the cluster rejects commands that make the state grow, as far as this member knows; `None` if it
    /// accepts them. A follower receives the reason with each read index.
    pub fn read_only_reason(&self) -> Option<String> {
        if self.leads() {
            return self.leader_read_only_reason();
        }
        self.disk_reports.reported_by_leader()
    }

    /// Returns the reason if this member leads.
    pub(super) fn leader_read_only_reason(&self) -> Option<String> {
        let voter = |id| {
            let voter = self.member(id).filter(|member| member.role == MemberRole::Voter);
            voter.map(|member| member.label())
        };
        if !self.leads() {
            return None;
        }
        self.disk_reports.shortage_among_voters(voter)
    }

    /// Reports the free bytes on the disk of this member, for the list of members.
    pub fn report_free_disk(&self, bytes: u64) {
        self.disk_reports.report_own_free(bytes);
    }

    /// Records the disk report that `sender` sent to this member as its leader.
    pub(crate) fn note_disk_report(&self, sender: MemberId, reason: &str, free_bytes: Option<u64>) {
        if self.member(sender).is_some() {
            self.disk_reports.note_member(sender, reason);
            self.disk_reports.note_free(sender, free_bytes);
        }
    }

    fn leads(&self) -> bool {
        self.leader() == Some(self.identity.member_id)
    }
}
