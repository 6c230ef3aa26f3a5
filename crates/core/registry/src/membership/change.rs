//! Membership changes at the request of operators, executed by the leader.

use std::time::Duration;

use quorate_consensus::{
    ChangeError, JoinError, MemberInfo, MemberOutcome, MemberRequest, MembershipChange, MembershipError, Role, Status,
};
use quorate_model::{MemberId, MemberLabel};
use quorate_state::{
    Command,
    applied_entry::{Author, LeaderCause},
};

use super::{
    Membership,
    join::{JoinDecision, JoiningNode},
    removal_check::MemberIdState,
    reservation::{reservation_nonce, retired_nonce},
    rules::{Decision, MembershipRules},
};
use crate::{backoff::LEADER_RETRY, deadline::Deadline};

/// The time for which a leader retries a change that is blocked: enough until all members have responded to a new
/// leader, and until a follower under load has caught up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for another member to take over leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason why one attempt failed.
pub(super) enum ChangeFailure {
    /// A retry may succeed. The error applies if it does not.
    Retryable(ChangeError),
    /// A retry would fail as well.
    Final(ChangeError),
}

impl From<ChangeError> for ChangeFailure {
    fn from(error: ChangeError) -> Self {
        Self::Final(error)
    }
}

impl From<JoinError> for ChangeFailure {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Retry(problem) | JoinError::Running(problem) => Self::Retryable(ChangeError::Busy(problem)),
            JoinError::Refused(reason) => Self::Final(ChangeError::Refused(reason)),
        }
    }
}

impl From<MembershipError> for ChangeFailure {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::NotLeader(leader) => Self::Final(ChangeError::NotLeader(leader)),
            MembershipError::InProgress => Self::Retryable(ChangeError::Busy(error.to_string())),
            MembershipError::Refused(reason) => Self::Final(ChangeError::Refused(reason)),
            MembershipError::OutcomeUnknown(problem) => Self::Final(ChangeError::OutcomeUnknown(problem)),
        }
    }
}

// === impl Membership ===

impl Membership {
    /// Executes `request` if this member is the leader.
    pub(super) async fn change_as_leader(
        &self,
        request: &MemberRequest,
        author: Author,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeError> {
        let retry_until = self.clock.now() + RETRY_TIMEOUT;
        let mut backoff = LEADER_RETRY;
        loop {
            let error = match self.try_change(request, author.clone(), deadline).await {
                Ok(outcome) => return Ok(outcome),
                Err(ChangeFailure::Final(error)) => return Err(error),
                Err(ChangeFailure::Retryable(error)) => error,
            };
            if self.clock.now() >= retry_until || deadline.wait_for(backoff.wait()).await.is_err() {
                return Err(error);
            }
        }
    }

    async fn try_change(
        &self,
        request: &MemberRequest,
        author: Author,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeFailure> {
        let busy = |problem: &str| ChangeFailure::Retryable(ChangeError::Busy(problem.to_owned()));
        let lock = deadline.wait_for(self.change_lock.lock()).await;
        let _guard = lock.map_err(|_| busy("another membership change is in progress"))?;
        let status = self.consensus.status();
        if status.role != Role::Leader {
            return Err(ChangeError::NotLeader(status.leader).into());
        }
        if self.consensus.membership().is_joint() {
            return Err(busy("another membership change is incomplete"));
        }
        let _attribution = self.consensus.membership().attribute_to(author);
        match request {
            MemberRequest::Add(info) => self.add_as_leader(info, &status, deadline).await,
            MemberRequest::Update {
                id,
                peer_address,
                client_address,
            } => {
                let addresses = (peer_address, client_address);
                self.update_as_leader(*id, addresses, &status, deadline).await
            }
            MemberRequest::FinishUpgrade => self.finish_upgrade(&status, deadline).await,
            MemberRequest::TransferLeader(to) => self.transfer_leadership(*to, &status, deadline).await,
            MemberRequest::Remove(id) => {
                let decision = self.rules(&status).remove(*id);
                if let Decision::NotFound(id) = decision {
                    return self.remove_unknown(id, deadline).await;
                }
                self.execute(decision, *id, deadline).await
            }
            MemberRequest::Replace { old, new } => {
                let decision = self.rules(&status).replace(*old, *new);
                self.execute(decision, *new, deadline).await
            }
            MemberRequest::Promote(id) => {
                let decision = self.rules(&status).promote(*id);
                self.execute(decision, *id, deadline).await
            }
            MemberRequest::MakeSpare(id) => {
                let decision = self.rules(&status).make_spare(*id);
                self.execute(decision, *id, deadline).await
            }
            MemberRequest::Demote(id) => {
                let decision = self.rules(&status).demote(*id);
                self.execute(decision, *id, deadline).await
            }
        }
    }

    pub(super) fn rules<'a>(&self, status: &'a Status) -> MembershipRules<'a> {
        let ids = status.members.iter().map(|member| member.id);
        MembershipRules {
            status,
            leader: self.own_id(),
            silence_max: 2 * self.consensus.timing().election_max,
            unlinked: ids
                .clone()
                .filter(|id| !self.consensus.monitoring().is_linked_with(*id))
                .collect(),
            disks: ids
                .filter_map(|id| Some((id, self.consensus.monitoring().disk_space(id)?)))
                .collect(),
        }
    }

    /// Executes `decision`, which is about `member_id`.
    async fn execute(
        &self,
        decision: Decision,
        member_id: MemberId,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeFailure> {
        let outcome = |changed| MemberOutcome { member_id, changed };
        match decision {
            Decision::Apply(change) => self.apply_change(change, deadline).await.map(|()| outcome(true)),
            Decision::AlreadyDone => Ok(outcome(false)),
            Decision::StepDown => Err(self.step_down(deadline).await),
            Decision::NotYet(reason) => Err(ChangeFailure::Retryable(ChangeError::Refused(reason))),
            Decision::Refuse(reason) => Err(ChangeError::Refused(reason).into()),
            Decision::NoQuorum(problem) => Err(ChangeFailure::Retryable(ChangeError::Busy(problem))),
            Decision::NotFound(_) => Err(ChangeError::NotFound.into()),
        }
    }

    /// Applies a change to the membership.
    async fn apply_change(&self, change: MembershipChange, deadline: &Deadline) -> Result<(), ChangeFailure> {
        match change {
            MembershipChange::Remove(id) | MembershipChange::Replace { old: id, .. } => {
                self.retire_id(id, deadline).await?;
            }
            MembershipChange::Promote(_)
            | MembershipChange::Demote(_)
            | MembershipChange::MakeSpare(_)
            | MembershipChange::Finish => {}
        }
        let time_left = deadline.left().map_err(|_| out_of_time())?;
        // Before the change, which may remove the member.
        let label = match change {
            MembershipChange::Promote(id)
            | MembershipChange::Demote(id)
            | MembershipChange::MakeSpare(id)
            | MembershipChange::Remove(id)
            | MembershipChange::Replace { old: id, .. } => Some(self.consensus.label(id)),
            MembershipChange::Finish => None,
        };
        self.consensus.membership().change_membership(change, time_left).await?;
        let name = label.as_ref().and_then(MemberLabel::name);
        tracing::info!(%change, name, "changed the membership");
        Ok(())
    }

    /// Applies a change, unless another member has become the leader. That member continues.
    pub(super) async fn apply_change_unless_replaced(
        &self,
        change: MembershipChange,
        deadline: &Deadline,
    ) -> Result<(), String> {
        match self.apply_change(change, deadline).await {
            Ok(()) | Err(ChangeFailure::Final(ChangeError::NotLeader(_))) => Ok(()),
            Err(ChangeFailure::Final(error) | ChangeFailure::Retryable(error)) => {
                Err(format!("cannot {change}: {error}"))
            }
        }
    }

    /// Retires the id of a member before its removal, so that no node can get it: not even one that requested it and
    /// never received the response.
    async fn retire_id(&self, id: MemberId, deadline: &Deadline) -> Result<(), ChangeFailure> {
        self.catch_up(deadline).await?;
        let Some(reserved) = self.consensus.view().nonce_of(id) else {
            return Ok(());
        };
        let nonce = retired_nonce(id);
        if nonce != reserved {
            self.propose_member(&Command::ClaimMember { id, reserved, nonce }, deadline)
                .await?;
        }
        Ok(())
    }

    /// Transfers leadership, so that another member can make the change. The requester retries it there.
    async fn step_down(&self, deadline: &Deadline) -> ChangeFailure {
        let Some(successor) = self.consensus.succession().transfer_candidate() else {
            let problem = "the leader has to transfer leadership first, and no other voter responds".to_owned();
            return ChangeFailure::Retryable(ChangeError::Busy(problem));
        };
        let Ok(time_left) = deadline.left() else {
            return out_of_time();
        };
        let leader = self
            .consensus
            .succession()
            .hand_over(successor, LeaderCause::Leaving, time_left.min(TRANSFER_TIMEOUT))
            .await;
        ChangeError::NotLeader(leader).into()
    }

    /// Removes a member that is not part of the membership: succeeds if the member was removed before, and fails if it
    /// never existed.
    ///
    /// A quorum has to confirm this member first. A deposed leader may not know the member yet.
    async fn remove_unknown(&self, member_id: MemberId, deadline: &Deadline) -> Result<MemberOutcome, ChangeFailure> {
        let changed = false;
        match deadline.wait_for(self.confirm_id_state(member_id)).await {
            Ok(Some(MemberIdState::Removed)) => Ok(MemberOutcome { member_id, changed }),
            Ok(Some(MemberIdState::NeverAssigned)) => Err(ChangeError::NotFound.into()),
            Ok(Some(MemberIdState::Member) | None) | Err(_) => {
                let problem = format!("no quorum has confirmed yet that member {member_id} was removed");
                Err(ChangeFailure::Retryable(ChangeError::Busy(problem)))
            }
        }
    }

    /// Adds a node that has not started yet, and reserves an id for it.
    async fn add_as_leader(
        &self,
        info: &MemberInfo,
        status: &Status,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeFailure> {
        self.catch_up(deadline).await?;
        let nonce = reservation_nonce(&info.peer_address);
        let assigned_id = self.consensus.view().member_of(nonce);
        match self.join_decision(status, JoiningNode { info, assigned_id }) {
            JoinDecision::Admit => {}
            JoinDecision::AlreadyMember(member_id) => return existing_reservation(status, member_id, info),
            JoinDecision::Running(reason) | JoinDecision::Refuse(reason) => {
                return Err(ChangeError::Refused(reason).into());
            }
        }
        if let Some(problem) = self.rules(status).cannot_commit() {
            return Err(ChangeFailure::Retryable(ChangeError::Busy(problem)));
        }
        let member_id = self.allocate_id(nonce, deadline).await?;
        self.add_learner(member_id, info.clone(), deadline).await?;
        Ok(MemberOutcome {
            member_id,
            changed: true,
        })
    }

    async fn transfer_leadership(
        &self,
        to: Option<MemberId>,
        status: &Status,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeFailure> {
        let outcome = |member_id, changed| MemberOutcome { member_id, changed };
        let rules = self.rules(status);
        let to = match to {
            Some(own) if own == self.own_id() => return Ok(outcome(own, false)),
            Some(id) => id,
            None => self
                .consensus
                .succession()
                .transfer_candidate()
                .ok_or_else(|| no_transfer_target(&rules))?,
        };
        match rules.cannot_lead(to) {
            None => {}
            Some(decision) => return self.execute(decision, to, deadline).await,
        }
        let is_responsive = rules
            .find(to)
            .is_some_and(|member| self.consensus.succession().is_responsive(member));
        let label = self.consensus.label(to);
        if !is_responsive {
            let reason =
                format!("member {label} has not responded to the last heartbeats, and would not take over at once");
            return Err(ChangeFailure::Retryable(ChangeError::Refused(reason)));
        }
        let time_left = deadline.left().map_err(|_| out_of_time())?;
        self.consensus.succession().note_chosen_leader(to);
        match self.consensus.succession().transfer_leadership(to, time_left).await {
            Some(leader) if leader == to => Ok(outcome(to, true)),
            Some(other) => {
                let other = self.consensus.label(other);
                Err(unknown(format!("member {other} is the leader now, not member {label}")).into())
            }
            None => Err(unknown(format!(
                "member {label} has not taken over in time, and may still do so"
            ))
            .into()),
        }
    }
}

fn out_of_time() -> ChangeFailure {
    ChangeFailure::Retryable(ChangeError::Busy("the change did not start in time".to_owned()))
}

fn unknown(problem: String) -> ChangeError {
    ChangeError::OutcomeUnknown(problem)
}

fn no_transfer_target(rules: &MembershipRules<'_>) -> ChangeFailure {
    if rules.voters().len() == 1 {
        let reason = "there is no other voter".to_owned();
        return ChangeError::Refused(reason).into();
    }
    ChangeFailure::Retryable(ChangeError::Refused("no other voter responds".to_owned()))
}

/// The result if an operator adds the same node again.
fn existing_reservation(
    status: &Status,
    member_id: MemberId,
    info: &MemberInfo,
) -> Result<MemberOutcome, ChangeFailure> {
    let is_same = status
        .members
        .iter()
        .any(|member| member.id == member_id && member.info == *info);
    if is_same {
        let changed = false;
        return Ok(MemberOutcome { member_id, changed });
    }
    let reason = format!(
        "member {member_id} was added for the peer address {} with other parameters: remove it first",
        info.peer_address
    );
    Err(ChangeError::Refused(reason).into())
}
