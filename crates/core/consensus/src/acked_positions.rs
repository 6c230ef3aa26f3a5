//! The log positions that the other members have acknowledged to this one as their leader.
//!
//! A member that loses entries after it has acknowledged them, because its disk did not keep synced data, must not
//! vote: the entries may have been committed with its acknowledgement. It cannot notice this itself if the log and
//! everything that could contradict it were rolled back together. The members that received the acknowledgements can.
//!
//! # Invariants
//! - The stored position of a member never decreases, unless the member leaves the cluster or a later leader has
//!   truncated its log.
//! - Within one leadership, a member has lost entries if its log ends before a position that it has acknowledged: only
//!   a later leader truncates its log, and the member then responds with the vote of that leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::MemberLabel;

use crate::type_config::{LeaderId, LogId};

/// The acknowledged positions of the other members. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct AckedPositions {
    /// One entry for each member. Locked for a look-up, never across an await.
    members: Arc<Mutex<BTreeMap<u64, PeerProgress>>>,
}

/// The highest log id that a member has acknowledged to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AckedPosition {
    pub(crate) log_id: LogId,
    /// The term of the leader that received the acknowledgement.
    pub(crate) term: u64,
}

#[derive(Debug)]
struct PeerProgress {
    highest: AckedPosition,
    /// The last leadership of this member in which the peer acknowledged entries, and the highest acknowledged index in
    /// it.
    leadership: LeaderId,
    matched: u64,
    /// Whether the peer has lost acknowledged entries.
    lost: bool,
}

// === impl AckedPositions ===

impl AckedPositions {
    /// Records that `member` acknowledged `log_id` to this member in its `leadership`.
    pub(crate) fn note(&self, member: u64, leadership: LeaderId, log_id: LogId) {
        let acked = AckedPosition {
            log_id,
            term: leadership.term,
        };
        let mut members = self.lock();
        let peer = members.entry(member).or_insert_with(|| PeerProgress {
            highest: acked,
            leadership,
            matched: log_id.index,
            lost: false,
        });
        peer.note(leadership, acked);
    }

    /// Returns the highest position that `member` has acknowledged.
    pub(crate) fn highest(&self, member: u64) -> Option<AckedPosition> {
        self.lock().get(&member).map(|peer| peer.highest)
    }

    /// Records that `member` reported a conflict at `index` to this member in its `leadership`. The leader finds the
    /// point where the two logs diverge this way, so a conflict is normal unless the member has acknowledged that entry
    /// in the same leadership.
    pub(crate) fn note_conflict(&self, label: &MemberLabel, leadership: LeaderId, index: u64) {
        let mut members = self.lock();
        let Some(peer) = members.get_mut(&label.id()) else {
            return;
        };
        if peer.leadership == leadership && index <= peer.matched {
            peer.mark_lost(label, index);
        }
    }

    /// Checks a vote that `member` grants to this member, with a log that ends at `last`. Returns whether the vote
    /// counts. The vote of a member that has lost entries does not.
    ///
    /// `before` is the acknowledged position at the time of the request: the response does not cover later
    /// acknowledgements. `following` is the term of the leader that the member follows, if it reported one. A leader of
    /// a later term than the acknowledged one may have truncated the log of the member, so that the stored position no
    /// longer applies.
    pub(crate) fn accept_vote(
        &self,
        label: &MemberLabel,
        before: Option<AckedPosition>,
        last: Option<LogId>,
        following: Option<u64>,
    ) -> bool {
        let Some(before) = before.filter(|before| Some(before.log_id) > last) else {
            return true;
        };
        let mut members = self.lock();
        if following.is_some_and(|term| term > before.term) {
            if members.get(&label.id()).is_some_and(|peer| peer.highest == before) {
                members.remove(&label.id());
            }
            return true;
        }
        if let Some(peer) = members.get_mut(&label.id()) {
            peer.mark_lost(label, last.map_or(0, |last| last.index + 1));
        }
        false
    }

    /// Whether `member` has lost acknowledged entries.
    pub(crate) fn has_lost(&self, member: u64) -> bool {
        self.lock().get(&member).is_some_and(|peer| peer.lost)
    }

    /// Whether `member`, which reports that its log ends at `last`, has all entries that it acknowledged to this member
    /// in its `leadership`. `false` if that is uncertain: because it has acknowledged more since it sent the report, or
    /// nothing yet.
    pub(crate) fn has_all_acked(&self, member: u64, leadership: LeaderId, last: u64) -> bool {
        let members = self.lock();
        let peer = members.get(&member).filter(|peer| !peer.lost);
        peer.is_some_and(|peer| peer.leadership == leadership && peer.matched <= last)
    }

    /// Removes the positions of all members but `members`. A member id is never reused.
    pub(crate) fn retain(&self, members: &BTreeSet<u64>) {
        self.lock().retain(|member, _| members.contains(member));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, PeerProgress>> {
        self.members.lock()
    }
}

// === impl PeerProgress ===

impl PeerProgress {
    fn note(&mut self, leadership: LeaderId, acked: AckedPosition) {
        // The same entry in a later term is a newer proof: the member still had it then.
        if (acked.log_id, acked.term) > (self.highest.log_id, self.highest.term) {
            self.highest = acked;
        }
        let index = acked.log_id.index;
        if self.leadership == leadership {
            self.matched = self.matched.max(index);
        } else if self.leadership < leadership {
            self.leadership = leadership;
            self.matched = index;
        }
    }

    fn mark_lost(&mut self, label: &MemberLabel, index: u64) {
        let member = label.id();
        if !std::mem::replace(&mut self.lost, true) {
            tracing::error!(
                member,
                name = label.name(),
                log_index = index,
                acknowledged = self.highest.log_id.index,
                "a member has lost log entries that it had acknowledged: its disk did not keep synced data. It \
                 receives no more entries, and its vote does not count. Remove it (`quorate member remove {member}`), \
                 wipe its directory and let it join as a new member"
            );
        }
    }
}

// === impl AckedPosition ===

impl AckedPosition {
    /// Whether a member has lost entries if its log ends at `last` when it starts and its vote is of `term`. A leader
    /// of a later term than the acknowledged one may have truncated the log.
    pub(crate) fn is_lost(&self, last: Option<LogId>, term: u64) -> bool {
        Some(self.log_id) > last && term <= self.term
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: u64 = 3;

    fn label(member: u64) -> MemberLabel {
        MemberLabel::new(member, None)
    }

    fn leadership(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    fn log_id(term: u64, index: u64) -> LogId {
        LogId::new(leadership(term), index)
    }

    fn with_position(log_id: LogId) -> AckedPositions {
        let positions = AckedPositions::default();
        positions.note(MEMBER, leadership(5), log_id);
        positions
    }

    #[test]
    fn highest_position_never_decreases() {
        let positions = with_position(log_id(5, 10));
        positions.note(MEMBER, leadership(5), log_id(5, 8));
        positions.note(MEMBER, leadership(6), log_id(4, 300));
        assert_eq!(positions.highest(MEMBER).unwrap().log_id, log_id(5, 10));
        positions.note(MEMBER, leadership(7), log_id(5, 10));
        let highest = AckedPosition {
            log_id: log_id(5, 10),
            term: 7,
        };
        assert_eq!(positions.highest(MEMBER), Some(highest));
        assert_eq!(positions.highest(4), None);
    }

    #[test]
    fn positions_of_removed_members_are_dropped() {
        let positions = with_position(log_id(5, 10));
        positions.note(4, leadership(5), log_id(5, 10));
        positions.retain(&BTreeSet::from([1, 4]));
        assert_eq!(positions.highest(MEMBER), None);
        assert!(positions.highest(4).is_some());
    }

    #[test]
    fn conflict_at_an_entry_acknowledged_in_the_same_leadership_is_a_loss() {
        let positions = with_position(log_id(5, 10));
        positions.note_conflict(&label(MEMBER), leadership(5), 11);
        assert!(!positions.has_lost(MEMBER));
        positions.note_conflict(&label(MEMBER), leadership(5), 10);
        assert!(positions.has_lost(MEMBER));
    }

    #[test]
    fn member_that_reports_less_than_it_acknowledged_does_not_have_all() {
        let positions = with_position(log_id(5, 10));
        assert!(positions.has_all_acked(MEMBER, leadership(5), 10));
        assert!(!positions.has_all_acked(MEMBER, leadership(5), 9));
        assert!(
            !positions.has_lost(MEMBER),
            "a report that may be older than the acknowledgement counted as a loss"
        );
        assert!(!positions.has_all_acked(MEMBER, leadership(6), 10));
        assert!(!positions.has_all_acked(4, leadership(5), 10));
        positions.note_conflict(&label(MEMBER), leadership(5), 10);
        assert!(!positions.has_all_acked(MEMBER, leadership(5), 10));
    }

    #[test]
    fn truncation_by_another_leader_is_no_loss() {
        let positions = with_position(log_id(5, 10));
        positions.note_conflict(&label(MEMBER), leadership(8), 4);
        assert!(!positions.has_lost(MEMBER));
        positions.note(MEMBER, leadership(8), log_id(5, 3));
        positions.note_conflict(&label(MEMBER), leadership(8), 4);
        assert!(!positions.has_lost(MEMBER));
        positions.note_conflict(&label(MEMBER), leadership(8), 3);
        assert!(positions.has_lost(MEMBER));
    }

    #[test]
    fn vote_of_a_member_that_lost_acknowledged_entries_does_not_count() {
        let positions = with_position(log_id(5, 10));
        let before = positions.highest(MEMBER);
        assert!(positions.accept_vote(&label(MEMBER), before, Some(log_id(5, 10)), None));
        assert!(positions.accept_vote(&label(MEMBER), before, Some(log_id(6, 3)), None));
        assert!(positions.accept_vote(&label(4), None, None, None));
        assert!(!positions.accept_vote(&label(MEMBER), before, Some(log_id(5, 9)), None));
        assert!(positions.has_lost(MEMBER));
        assert!(!with_position(log_id(5, 10)).accept_vote(&label(MEMBER), before, None, Some(5)));
    }

    #[test]
    fn late_vote_is_checked_against_the_position_at_the_time_of_the_request() {
        let positions = with_position(log_id(5, 9));
        let before = positions.highest(MEMBER);
        positions.note(MEMBER, leadership(6), log_id(6, 10));
        assert!(positions.accept_vote(&label(MEMBER), before, Some(log_id(5, 9)), None));
        assert!(!positions.has_lost(MEMBER));
    }

    #[test]
    fn vote_counts_if_a_later_leader_may_have_truncated_the_log() {
        let positions = with_position(log_id(5, 10));
        let before = positions.highest(MEMBER);
        assert!(positions.accept_vote(&label(MEMBER), before, Some(log_id(4, 9)), Some(6)));
        // The next vote is checked without the removed position.
        let before = positions.highest(MEMBER);
        assert!(positions.accept_vote(&label(MEMBER), before, Some(log_id(4, 9)), None));
        assert!(!positions.has_lost(MEMBER));
    }

    #[test]
    fn start_with_a_shorter_log_is_a_loss_unless_a_later_leader_truncated_it() {
        let acknowledged = with_position(log_id(4, 10)).highest(MEMBER).unwrap();
        assert!(acknowledged.is_lost(None, 0));
        assert!(acknowledged.is_lost(Some(log_id(4, 9)), 5));
        assert!(!acknowledged.is_lost(Some(log_id(4, 9)), 6));
        assert!(!acknowledged.is_lost(Some(log_id(4, 10)), 5));
        assert!(!acknowledged.is_lost(Some(log_id(5, 2)), 5));
    }
}
