//! Tracks voters with a nearly full disk. If the cluster kept growing while a voter cannot store more, it would lose
//! that voter.
//!
//! Each voter reports its disk to the leader with its read-index requests, several times a second. While a voter is
//! short of disk, the leader rejects commands that make the state grow, and reports the reason in its read-index
//! responses.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_model::{Clock, MemberId, MemberLabel};

/// A report expires after this time: the member has stopped, or reports to another leader.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// Maximum length of a stored reason, in characters: it is returned to clients.
const REASON_CHARS_MAX: usize = 200;

/// Reports about disks that are nearly full.
#[derive(Debug)]
pub(crate) struct DiskReports {
    clock: Arc<dyn Clock>,
    /// Locked for a look-up, never across an await.
    reports: Mutex<Reports>,
}

#[derive(Debug, Default)]
struct Reports {
    /// Why the disk of this member must not be filled further.
    own: Option<String>,
    /// Reports of other members to this one as their leader: at most one for each member.
    of_members: BTreeMap<MemberId, Report>,
    /// The report of the leader about the cluster.
    of_leader: Option<Report>,
    /// Free bytes on the disk of this member.
    own_free: Option<u64>,
    /// Free bytes on the disks of other members, and when they reported them to this one as their leader.
    free_of_members: BTreeMap<MemberId, (u64, Duration)>,
}

#[derive(Debug)]
struct Report {
    reason: String,
    at: Duration,
}

// === impl DiskReports ===

impl DiskReports {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            reports: Mutex::default(),
        }
    }

    /// Records why the disk of this member must not be filled further; `None` if it has enough space.
    pub(crate) fn report_own(&self, reason: Option<String>) {
        self.lock().own = reason;
    }

    /// The report that this member sends to its leader.
    pub(crate) fn own_report(&self) -> Option<String> {
        self.lock().own.clone()
    }

    /// Records the free bytes on the disk of this member.
    pub(crate) fn report_own_free(&self, bytes: u64) {
        self.lock().own_free = Some(bytes);
    }

    /// The free bytes that this member reports to its leader.
    pub(crate) fn own_free(&self) -> Option<u64> {
        self.lock().own_free
    }

    /// Records the free bytes that `member` reported to this member as its leader.
    pub(crate) fn note_free(&self, member: MemberId, bytes: Option<u64>) {
        let now = self.clock.now();
        let mut reports = self.lock();
        reports
            .free_of_members
            .retain(|_, (_, at)| now.saturating_sub(*at) <= REPORT_AGE_MAX);
        if let Some(bytes) = bytes {
            reports.free_of_members.insert(member, (bytes, now));
        }
    }

    /// The free bytes that `member` has reported recently.
    pub(crate) fn free_of(&self, member: MemberId) -> Option<u64> {
        let now = self.clock.now();
        let reports = self.lock();
        let (bytes, at) = reports.free_of_members.get(&member)?;
        (now.saturating_sub(*at) <= REPORT_AGE_MAX).then_some(*bytes)
    }

    /// Records the report that `member` sent to this member as its leader. An empty reason removes the report.
    pub(crate) fn note_member(&self, member: MemberId, reason: &str) {
        let report = self.report(reason);
        let now = self.clock.now();
        let mut reports = self.lock();
        reports.of_members.retain(|_, report| report.is_fresh(now));
        match report {
            Some(report) => drop(reports.of_members.insert(member, report)),
            None => drop(reports.of_members.remove(&member)),
        }
    }

    /// Whether `member` has recently reported a shortage to this member as its leader.
    pub(crate) fn is_short(&self, member: MemberId) -> bool {
        let (now, reports) = (self.clock.now(), self.lock());
        reports.of_members.get(&member).is_some_and(|it| it.is_fresh(now))
    }

    /// Records the report of the leader. An empty reason removes the report.
    pub(crate) fn note_leader(&self, reason: &str) {
        let report = self.report(reason);
        self.lock().of_leader = report;
    }

    /// Why this member as the leader rejects commands that make the state grow; `None` if no voter is short of disk.
    /// `voter` returns the label of a member that votes.
    pub(crate) fn shortage_among_voters(&self, voter: impl Fn(MemberId) -> Option<MemberLabel>) -> Option<String> {
        let now = self.clock.now();
        let reports = self.lock();
        if let Some(reason) = &reports.own {
            return Some(format!("on the leader, {reason}"));
        }
        let mut fresh = reports.of_members.iter().filter(|(_, report)| report.is_fresh(now));
        fresh.find_map(|(member, report)| Some(format!("on member {}, {}", voter(*member)?, report.reason)))
    }

    /// Why the leader rejects commands that make the state grow, according to its last report.
    pub(crate) fn reported_by_leader(&self) -> Option<String> {
        let now = self.clock.now();
        let reports = self.lock();
        let report = reports.of_leader.as_ref().filter(|report| report.is_fresh(now))?;
        Some(report.reason.clone())
    }

    fn report(&self, reason: &str) -> Option<Report> {
        (!reason.is_empty()).then(|| Report {
            reason: reason.chars().take(REASON_CHARS_MAX).collect(),
            at: self.clock.now(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Report ===

impl Report {
    fn is_fresh(&self, now: Duration) -> bool {
        now.saturating_sub(self.at) <= REPORT_AGE_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::ManualClock;

    #[expect(clippy::unnecessary_wraps, reason = "the signature of the argument")]
    fn voter(id: MemberId) -> Option<MemberLabel> {
        Some(MemberLabel::new(id.get(), None))
    }

    fn member(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    #[test]
    fn report_of_a_voter_counts_until_it_is_withdrawn_or_expires() {
        let clock = Arc::new(ManualClock::default());
        let reports = DiskReports::new(clock.clone());
        reports.note_member(member(2), "there is no space");
        assert_eq!(
            reports.shortage_among_voters(voter).as_deref(),
            Some("on member 2, there is no space")
        );
        assert_eq!(
            reports.shortage_among_voters(|id| voter(id).filter(|_| id != member(2))),
            None,
            "the report of a learner counted"
        );
        reports.note_member(member(2), "");
        assert_eq!(reports.shortage_among_voters(voter), None);

        reports.note_member(member(2), "there is no space");
        clock.advance(REPORT_AGE_MAX);
        assert!(reports.shortage_among_voters(voter).is_some());
        clock.advance(Duration::from_millis(1));
        assert_eq!(reports.shortage_among_voters(voter), None);
        reports.note_member(member(3), "");
        assert!(
            reports.lock().of_members.is_empty(),
            "an expired report was not removed"
        );
    }

    #[test]
    fn own_report_never_expires() {
        let clock = Arc::new(ManualClock::default());
        let reports = DiskReports::new(clock.clone());
        reports.report_own(Some("there is no space".to_owned()));
        clock.advance(REPORT_AGE_MAX * 2);
        assert_eq!(reports.own_report().as_deref(), Some("there is no space"));
        assert!(reports.shortage_among_voters(|_| None).is_some());
        reports.report_own(None);
        assert_eq!(reports.shortage_among_voters(voter), None);
    }

    #[test]
    fn report_of_the_leader_is_limited_in_length_and_expires() {
        let clock = Arc::new(ManualClock::default());
        let reports = DiskReports::new(clock.clone());
        reports.note_leader(&"ä".repeat(10_000));
        assert_eq!(reports.reported_by_leader().unwrap().chars().count(), REASON_CHARS_MAX);
        clock.advance(REPORT_AGE_MAX + Duration::from_millis(1));
        assert_eq!(reports.reported_by_leader(), None);
    }
}
