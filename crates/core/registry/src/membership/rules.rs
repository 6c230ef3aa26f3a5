//! The rules for membership changes, based on the leader's knowledge of the members.

use std::{collections::BTreeMap, fmt, time::Duration};

use quorate_consensus::{DiskSpace, Member, MemberRole, MembershipChange, Status, TargetRole};
use quorate_model::{MemberId, MemberLabel, limits};

/// A member that lacks at most this many entries has caught up: they fit in one message.
pub(super) const LAG_ENTRIES_MAX: u64 = 100;

/// Decides about membership changes.
#[derive(Debug, Clone)]
pub(super) struct MembershipRules<'a> {
    pub(super) status: &'a Status,
    /// The current leader.
    pub(super) leader: MemberId,
    /// A member that has not responded for longer counts as not running.
    pub(super) silence_max: Duration,
    /// The members whose link to the leader is broken. They may still respond to heartbeats.
    pub(super) unlinked: Vec<MemberId>,
    /// The disks of the members that have a recent report.
    pub(super) disks: BTreeMap<MemberId, DiskSpace>,
}

/// The decision about a requested change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// Apply this change.
    Apply(MembershipChange),
    /// The change has been made already.
    AlreadyDone,
    /// Another member has to make the change, because it removes the leader or its vote.
    StepDown,
    /// Refuse for this reason, which may disappear within moments.
    NotYet(String),
    /// Refuse for this reason.
    Refuse(String),
    /// No leader can commit the change, because too few voters respond.
    NoQuorum(String),
    /// This member does not exist.
    NotFound(MemberId),
}

/// Too few voters respond.
#[derive(Debug, Clone, PartialEq, Eq)]
struct VoterShortage {
    needed: usize,
    of: usize,
    silent: Vec<(MemberLabel, Option<Duration>)>,
}

// === impl Decision ===

impl Decision {
    /// Replaces a change that removes the leader's vote by a transfer of leadership.
    fn or_step_down(self, affects_leader: bool) -> Self {
        if affects_leader && matches!(self, Self::Apply(_)) {
            return Self::StepDown;
        }
        self
    }
}

// === impl MembershipRules ===

impl MembershipRules<'_> {
    pub(super) fn promote(&self, id: MemberId) -> Decision {
        let Some(member) = self.find(id) else {
            return Decision::NotFound(id);
        };
        if is_voter(member) {
            return Decision::AlreadyDone;
        }
        if self.voters().len() >= limits::VOTERS_MAX {
            return Decision::Refuse(format!(
                "the limit of {} voters is reached: demote or remove one first, or replace one by member {} with \
                 `member replace`",
                limits::VOTERS_MAX,
                member.label()
            ));
        }
        if let Some(reason) = self.unfit_reason(member) {
            return Decision::NotYet(reason);
        }
        let voters: Vec<_> = self.voters().into_iter().chain([id]).collect();
        self.apply_with_quorum(&voters, MembershipChange::Promote(id))
    }

    pub(super) fn demote(&self, id: MemberId) -> Decision {
        self.demote_to(id, TargetRole::Learner, MembershipChange::Demote(id))
    }

    pub(super) fn make_spare(&self, id: MemberId) -> Decision {
        self.demote_to(id, TargetRole::Spare, MembershipChange::MakeSpare(id))
    }

    fn demote_to(&self, id: MemberId, role: TargetRole, change: MembershipChange) -> Decision {
        match self.find(id) {
            None => Decision::NotFound(id),
            Some(member) if is_voter(member) => self.remove_voter(id, change),
            Some(member) if member.info.target_role == role => Decision::AlreadyDone,
            Some(_) => self.apply_with_quorum(&self.voters(), change),
        }
    }

    pub(super) fn remove(&self, id: MemberId) -> Decision {
        let change = MembershipChange::Remove(id);
        match self.find(id) {
            None => Decision::NotFound(id),
            Some(member) if is_voter(member) => self.remove_voter(id, change),
            Some(_) => self.apply_with_quorum(&self.voters(), change),
        }
    }

    pub(super) fn replace(&self, old: MemberId, new: MemberId) -> Decision {
        if old == new {
            return Decision::Refuse(format!(
                "member {} cannot replace itself: specify two members",
                self.label(old)
            ));
        }
        let Some(new_member) = self.find(new) else {
            return Decision::NotFound(new);
        };
        let Some(old_member) = self.find(old) else {
            // This is a retry, and the first attempt succeeded.
            return if is_voter(new_member) {
                Decision::AlreadyDone
            } else {
                Decision::NotFound(old)
            };
        };
        if let Some(reason) = self.unfit_reason(new_member) {
            return Decision::NotYet(reason);
        }
        let mut voters = self.voters();
        if voters == [old] {
            let old = old_member.label();
            let new = new_member.label();
            return Decision::Refuse(format!(
                "member {old} is the only voter, and no other member could take over: promote member {new} first, then \
                 remove member {old}"
            ));
        }
        if is_voter(old_member) {
            voters.retain(|voter| *voter != old && *voter != new);
            voters.push(new);
        }
        self.apply_with_quorum(&voters, MembershipChange::Replace { old, new })
            .or_step_down(old == self.leader)
    }

    /// The reason why a voter cannot become the leader, if there is one.
    pub(super) fn cannot_lead(&self, to: MemberId) -> Option<Decision> {
        let Some(member) = self.find(to) else {
            return Some(Decision::NotFound(to));
        };
        if !is_voter(member) {
            let reason = if member.info.target_role == TargetRole::Spare {
                "is a spare and cannot lead: choose a voter"
            } else {
                "is a learner and cannot lead: promote it first"
            };
            return Some(Decision::Refuse(format!("member {} {reason}", member.label())));
        }
        self.unfit_reason(member).map(Decision::NotYet)
    }

    /// Decides on `change`, which removes a voter: the others must have a quorum.
    fn remove_voter(&self, id: MemberId, change: MembershipChange) -> Decision {
        let mut voters = self.voters();
        voters.retain(|voter| *voter != id);
        if voters.is_empty() {
            let id = self.label(id);
            return Decision::Refuse(format!("member {id} is the last voter: a cluster needs at least one"));
        }
        self.apply_with_quorum(&voters, change).or_step_down(id == self.leader)
    }

    /// Decides on `change`: the current voters must be able to commit it, and `voters` must have a quorum afterwards.
    fn apply_with_quorum(&self, voters: &[MemberId], change: MembershipChange) -> Decision {
        if let Some(problem) = self.cannot_commit() {
            return Decision::NoQuorum(problem);
        }
        match self.shortage(voters) {
            Some(shortage) => Decision::NotYet(format!(
                "the cluster would lose its quorum: {shortage}; {}",
                shortage.advice()
            )),
            None => self
                .broken_link(voters)
                .map_or(Decision::Apply(change), Decision::NotYet),
        }
    }

    /// The reason against `voters`, if their quorum needs a broken link, and the current quorum does not.
    fn broken_link(&self, voters: &[MemberId]) -> Option<String> {
        let works = |id: &&MemberId| self.is_responding(**id) && !self.unlinked.contains(id);
        let has_quorum = |voters: &[MemberId]| voters.iter().filter(works).count() > voters.len() / 2;
        let member = self.label(*voters.iter().find(|id| self.unlinked.contains(id))?);
        (has_quorum(&self.voters()) && !has_quorum(voters)).then(|| {
            format!("the cluster would lose its quorum: the link to member {member} is broken; see `quorate status`")
        })
    }

    /// The reason why no change can be committed, if too few voters respond.
    pub(super) fn cannot_commit(&self) -> Option<String> {
        let shortage = self.shortage(&self.voters())?;
        Some(format!("nothing can be committed at present: {shortage}"))
    }

    /// The shortage of voters, if too few of `voters` respond to commit anything.
    fn shortage(&self, voters: &[MemberId]) -> Option<VoterShortage> {
        let silent = voters.iter().filter(|voter| !self.is_responding(**voter));
        let silent: Vec<_> = silent
            .map(|voter| (self.label(*voter), self.time_since_response(*voter)))
            .collect();
        let of = voters.len();
        let needed = voters.len() / 2 + 1;
        (of - silent.len() < needed).then_some(VoterShortage { needed, of, silent })
    }

    /// The reason why a member cannot become a voter or the leader.
    pub(super) fn unfit_reason(&self, member: &Member) -> Option<String> {
        self.unready_reason(member).or_else(|| {
            let label = member.label();
            let Some(disk) = self.disks.get(&member.id) else {
                return Some(format!("member {label} has not reported its disk space yet"));
            };
            Some(format!("member {label} {}", disk.shortage?))
        })
    }

    /// The reason why a member is not current: it does not respond, or has not caught up.
    fn unready_reason(&self, member: &Member) -> Option<String> {
        if member.id == self.leader {
            return None;
        }
        let id = member.label();
        if !self.is_responding(member.id) {
            return Some(format!("member {id} {}", describe_silence(member.last_heard)));
        }
        let last_log = self.status.last_log.get();
        match member.matched {
            Some(matched) if last_log.saturating_sub(matched.get()) <= LAG_ENTRIES_MAX => None,
            Some(matched) => Some(format!(
                "member {id} has not caught up: it is at log index {matched} of {last_log}"
            )),
            None => Some(format!("member {id} has not caught up: it has no log entries yet")),
        }
    }

    pub(super) fn has_caught_up(&self, member: &Member) -> bool {
        self.unready_reason(member).is_none()
    }

    pub(super) fn voters(&self) -> Vec<MemberId> {
        let voters = self.status.members.iter().filter(|member| is_voter(member));
        voters.map(|member| member.id).collect()
    }

    pub(super) fn find(&self, id: MemberId) -> Option<&Member> {
        self.status.members.iter().find(|member| member.id == id)
    }

    fn label(&self, id: MemberId) -> MemberLabel {
        self.find(id)
            .map_or_else(|| MemberLabel::new(id.get(), None), Member::label)
    }

    pub(super) fn is_responding(&self, id: MemberId) -> bool {
        let is_recent = |silence| silence <= self.silence_max;
        id == self.leader || self.time_since_response(id).is_some_and(is_recent)
    }

    fn time_since_response(&self, id: MemberId) -> Option<Duration> {
        self.find(id)?.last_heard
    }
}

pub(super) fn is_voter(member: &Member) -> bool {
    match member.role {
        MemberRole::Voter => true,
        MemberRole::Learner => false,
    }
}

pub(super) fn describe_silence(silence: Option<Duration>) -> String {
    match silence {
        Some(silence) => format!("has been silent for {:.1} s", silence.as_secs_f64()),
        None => "has never responded".to_owned(),
    }
}

// === impl VoterShortage ===

impl VoterShortage {
    /// Advice for the operator: silent members have to be removed first.
    fn advice(&self) -> String {
        let ids: Vec<_> = self.silent.iter().map(|(id, _)| id.to_string()).collect();
        format!("bring member {0} back, or remove it first", ids.join(" and "))
    }
}

impl fmt::Display for VoterShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { needed, of, silent } = self;
        let silent: Vec<_> = silent
            .iter()
            .map(|(id, silence)| format!("member {id} {}", describe_silence(*silence)))
            .collect();
        write!(f, "{needed} of {of} voters are needed, and {}", silent.join(", "))
    }
}

#[cfg(test)]
mod tests;
