//! Membership changes. The leader makes them, one at a time, and records the target role of each member.
//!
//! The target roles are part of the membership, and determine which members stay after a change of the voters: a
//! removed voter with the target role learner or spare stays, any other leaves the cluster. So a new leader can
//! finish an interrupted change as it was intended.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use openraft::{
    ChangeMembers,
    async_runtime::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::Precondition,
};
use quorate_model::MemberId;
use quorate_state::applied_entry::{Author, ExchangeCause, MemberSummary};
use tokio::time::timeout;

use super::{Consensus, Metrics, member_id, member_in};
use crate::{
    causes::Attribution,
    error::MembershipError,
    status::{Member, Status},
    timing::Timing,
    type_config::{LogId, MemberInfo, Membership, TargetRole, TypeConfig},
};

type Change = ChangeMembers<u64, MemberInfo>;

/// A change of the members or voters, committed as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipChange {
    /// Makes a learner a voter permanently.
    Promote(MemberId),
    /// Makes a member a learner permanently.
    Demote(MemberId),
    /// Makes a member a spare.
    MakeSpare(MemberId),
    /// Removes a member.
    Remove(MemberId),
    /// Replaces a member. The new one becomes a voter if the old one was a voter.
    Replace {
        /// The member that is removed.
        old: MemberId,
        /// The member that takes its place.
        new: MemberId,
    },
    /// Finishes the change that an earlier leader began.
    Finish,
}

impl fmt::Display for MembershipChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promote(id) => write!(f, "promote member {id}"),
            Self::Demote(id) => write!(f, "demote member {id}"),
            Self::MakeSpare(id) => write!(f, "make member {id} a spare"),
            Self::Remove(id) => write!(f, "remove member {id}"),
            Self::Replace { old, new } => write!(f, "replace member {old} by {new}"),
            Self::Finish => f.write_str("finish the change of an earlier leader"),
        }
    }
}

/// A voter and a spare exchange their roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exchange {
    /// The member that loses its vote.
    pub voter: MemberId,
    /// The member that gets it.
    pub spare: MemberId,
    /// The reason, for the timeline.
    pub cause: ExchangeCause,
}

/// Arguments of a membership change in openraft.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    change: Change,
    /// Whether removed voters stay as learners.
    retain: bool,
}

/// The members of the cluster, their addresses and their changes.
#[derive(Debug, Clone, Copy)]
pub struct MemberChanges<'a> {
    pub(crate) consensus: &'a Consensus,
}

impl Consensus {
    /// The members of the cluster, their addresses and their changes.
    pub fn membership(&self) -> MemberChanges<'_> {
        MemberChanges { consensus: self }
    }

    /// Returns the heartbeat interval and the election timeouts.
    pub fn timing(&self) -> Timing {
        self.timing
    }
}

impl<'a> MemberChanges<'a> {
    /// Names the author of the next membership changes and transfers. The caller makes one change at a time.
    pub fn attribute_to(self, author: Author) -> Attribution<'a> {
        self.consensus.health.causes.attribute_to(author)
    }

    /// Adds a learner, without waiting until it has caught up.
    #[boxed]
    pub async fn add_learner(
        &self,
        id: MemberId,
        info: MemberInfo,
        time_left: Duration,
    ) -> Result<(), MembershipError> {
        // Its silence counts from now on.
        self.consensus.contacts().note(id.get());
        membership_result(timeout(time_left, self.consensus.raft().add_learner(id.get(), info, false)).await)
    }

    /// Changes the membership, unless it has changed since this member last read it.
    #[boxed]
    pub async fn change_membership(
        &self,
        change: MembershipChange,
        time_left: Duration,
    ) -> Result<(), MembershipError> {
        let (based_on, plan) = self.plan(change);
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: based_on,
        };
        let changing = self
            .consensus
            .raft()
            .change_membership_if(plan.change, plan.retain, [unchanged]);
        let result = membership_result(timeout(time_left, changing).await);
        result.map_err(|error| check_partial_change(error, based_on == self.membership_log_id()))
    }

    /// Makes an exchange in one joint change, unless the term or the members differ from those in `judged`.
    #[boxed]
    pub async fn exchange(
        &self,
        exchange: Exchange,
        judged: &Status,
        time_left: Duration,
    ) -> Result<(), MembershipError> {
        let (change, unchanged) = {
            let metrics = self.consensus.metrics();
            let metrics = metrics.borrow_watched();
            if !is_current(judged, &metrics) {
                return Err(MembershipError::InProgress);
            }
            let stored = &metrics.membership_config;
            let unchanged = [
                Precondition::LastMembershipLogId {
                    last_membership_log_id: *stored.log_id(),
                },
                Precondition::CommittedLeaderId {
                    committed_leader_id: metrics.vote.leader_id,
                },
            ];
            (plan_exchange(stored.membership(), exchange), unchanged)
        };
        let _attribution = self.consensus.health.causes.attribute_to(exchange.cause);
        let changing = self.consensus.raft().change_membership_if(change, true, unchanged);
        membership_result(timeout(time_left, changing).await)
    }

    /// Records new addresses or names of members in one membership change, unless the membership has changed since this
    /// member last read it. `update` must keep the target role.
    pub async fn update_members<T>(
        self,
        values: &BTreeMap<MemberId, T>,
        update: fn(&mut MemberInfo, &T),
        time_left: Duration,
    ) -> Result<(), MembershipError> {
        let (based_on, change) = {
            let metrics = self.consensus.metrics();
            let metrics = metrics.borrow_watched();
            let stored = &metrics.membership_config;
            (*stored.log_id(), with_updates(stored.membership(), values, update))
        };
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: based_on,
        };
        let changing = self.consensus.raft().change_membership_if(change, true, [unchanged]);
        membership_result(timeout(time_left, changing).await)
    }

    /// Whether the membership is a joint configuration: a change is not finished.
    pub fn is_joint(self) -> bool {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().len() > 1
    }

    /// Whether a change is not finished: the membership is joint, or not committed.
    pub fn is_changing(self) -> bool {
        let is_committed = {
            let metrics = self.consensus.metrics();
            let metrics = metrics.borrow_watched();
            *metrics.membership_config.log_id() <= metrics.local_committed
        };
        self.is_joint() || !is_committed
    }

    /// Whether the last membership lacks this member, or its unfinished change removes it. A removed member may not learn
    /// of the commit.
    pub fn is_leaving(self) -> bool {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        membership.get_node(&metrics.id).is_none() || departing_voters(membership).contains(&metrics.id)
    }

    /// Returns the members of the last membership if it is committed. An allocated member id that is not among them
    /// belongs to a removed member.
    pub fn committed_members(self) -> Option<Vec<MemberId>> {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        let since = stored.log_id().as_ref()?;
        let is_applied = metrics.last_applied.as_ref().is_some_and(|applied| since <= applied);
        let members = stored.membership().nodes();
        is_applied.then(|| members.filter_map(|(id, _)| member_id(Some(*id))).collect())
    }

    /// Returns the log id of the effective membership.
    fn membership_log_id(self) -> Option<LogId> {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        *metrics.membership_config.log_id()
    }

    fn plan(self, change: MembershipChange) -> (Option<LogId>, Plan) {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        let stored = &metrics.membership_config;
        (*stored.log_id(), plan(stored.membership(), change))
    }
}

fn plan(membership: &Membership, change: MembershipChange) -> Plan {
    let set_role = |id: MemberId, target_role: TargetRole| with_target_role(membership, id, target_role);
    let add = |id: MemberId| ChangeMembers::AddVoterIds(BTreeSet::from([id.get()]));
    let remove = |id: MemberId| ChangeMembers::RemoveVoters(BTreeSet::from([id.get()]));
    let leave = |id: MemberId| ChangeMembers::RemoveNodes(BTreeSet::from([id.get()]));
    let votes = |id: MemberId| membership.voter_ids().any(|voter| voter == id.get());
    let (changes, retain) = match change {
        MembershipChange::Promote(id) => (vec![set_role(id, TargetRole::Voter), Some(add(id))], true),
        MembershipChange::Demote(id) => (vec![set_role(id, TargetRole::Learner), Some(remove(id))], true),
        MembershipChange::MakeSpare(id) => (vec![set_role(id, TargetRole::Spare), Some(remove(id))], true),
        MembershipChange::Remove(id) if votes(id) => (vec![set_role(id, TargetRole::Voter), Some(remove(id))], false),
        MembershipChange::Remove(id) => (vec![Some(leave(id))], true),
        MembershipChange::Replace { old, new } if votes(old) => {
            let set_roles = [set_role(old, TargetRole::Voter), set_role(new, TargetRole::Voter)];
            let swap = [Some(remove(old)), Some(add(new))];
            (set_roles.into_iter().chain(swap).collect(), false)
        }
        MembershipChange::Replace { old, new } => {
            (vec![inherit_target_role(membership, old, new), Some(leave(old))], true)
        }
        MembershipChange::Finish => {
            // Only a change of the voters ends a joint configuration, even if it adds none.
            let end_joint = ChangeMembers::AddVoterIds(BTreeSet::new());
            let depart = ChangeMembers::RemoveNodes(departing_voters(membership));
            (vec![Some(end_joint), Some(depart)], true)
        }
    };
    let successor = reassign_successor(membership, change);
    let change = ChangeMembers::Batch(changes.into_iter().flatten().chain(successor).collect());
    Plan { change, retain }
}

fn plan_exchange(membership: &Membership, Exchange { voter, spare, .. }: Exchange) -> Change {
    let changes = [
        with_target_role(membership, voter, TargetRole::Spare),
        with_target_role(membership, spare, TargetRole::Voter),
        Some(ChangeMembers::RemoveVoters(BTreeSet::from([voter.get()]))),
        Some(ChangeMembers::AddVoterIds(BTreeSet::from([spare.get()]))),
    ];
    ChangeMembers::Batch(changes.into_iter().flatten().collect())
}

/// Whether `judged` has the current term and members, and no change is unfinished.
fn is_current(judged: &Status, metrics: &Metrics) -> bool {
    let membership = metrics.membership_config.membership();
    let is_same =
        |old: &Member| member_in(metrics, old.id.get()).is_some_and(|it| it.role == old.role && it.info == old.info);
    judged.term.get() == metrics.current_term
        && membership.get_joint_config().len() == 1
        && membership.nodes().count() == judged.members.len()
        && judged.members.iter().all(is_same)
}

/// Sets the target role of a member, unless it has that role already.
fn with_target_role(membership: &Membership, id: MemberId, target_role: TargetRole) -> Option<Change> {
    let info = membership.get_node(&id.get())?;
    let info = MemberInfo {
        target_role,
        ..info.clone()
    };
    let differs = membership.get_node(&id.get()) != Some(&info);
    differs.then(|| ChangeMembers::SetNodes(BTreeMap::from([(id.get(), info)])))
}

/// Updates members. The voters stay unchanged.
fn with_updates<T>(membership: &Membership, values: &BTreeMap<MemberId, T>, update: fn(&mut MemberInfo, &T)) -> Change {
    let infos = values.iter().filter_map(|(id, value)| {
        let mut info = membership.get_node(&id.get())?.clone();
        update(&mut info, value);
        Some((id.get(), info))
    });
    ChangeMembers::SetNodes(infos.collect())
}

/// Gives the successor of a learner the target role of that learner. Any learner that replaces a spare becomes one.
fn inherit_target_role(membership: &Membership, old: MemberId, new: MemberId) -> Option<Change> {
    let old_role = membership.get_node(&old.get())?.target_role;
    let new_role = membership.get_node(&new.get())?.target_role;
    let is_learner = membership.voter_ids().all(|voter| voter != new.get());
    let inherits = new_role == TargetRole::Successor(old) || (old_role == TargetRole::Spare && is_learner);
    inherits.then(|| with_target_role(membership, new, old_role))?
}

/// A successor whose predecessor is gone becomes a voter. If `change` removes the predecessor and leaves the place of a
/// learner or a spare vacant, this gives that place to the successor instead.
fn reassign_successor(membership: &Membership, change: MembershipChange) -> Option<Change> {
    let (old, new) = match change {
        MembershipChange::Remove(old) => (old, None),
        MembershipChange::Replace { old, new } => (old, Some(new)),
        MembershipChange::Promote(_)
        | MembershipChange::Demote(_)
        | MembershipChange::MakeSpare(_)
        | MembershipChange::Finish => return None,
    };
    let learner_role = |id: MemberId| {
        let role = membership.get_node(&id.get())?.target_role;
        role.stays_learner().then_some(role)
    };
    let vacant = learner_role(old).or_else(|| learner_role(new?))?;
    let mut nodes = membership.nodes();
    let (id, _) = nodes.find(|(_, info)| info.target_role == TargetRole::Successor(old))?;
    let successor = member_id(Some(*id)).filter(|id| Some(*id) != new)?;
    with_target_role(membership, successor, vacant)
}

/// Returns the voters that the unfinished change removes and that do not stay as learners.
fn departing_voters(membership: &Membership) -> BTreeSet<u64> {
    let target = membership.get_joint_config().last();
    let removed = membership
        .voter_ids()
        .filter(|id| target.is_some_and(|target| !target.contains(id)));
    let is_learner = |id: &u64| {
        membership
            .get_node(id)
            .is_some_and(|info| info.target_role.stays_learner())
    };
    removed.filter(|id| !is_learner(id)).collect()
}

/// Returns the members as they will be once an unfinished change is finished.
pub(crate) fn member_summaries(membership: &Membership) -> Vec<MemberSummary> {
    let departing = departing_voters(membership);
    let staying = membership.nodes().filter(|(id, _)| !departing.contains(*id));
    staying.filter_map(|(id, _)| member_summary(membership, *id)).collect()
}

pub(crate) fn member_summary(membership: &Membership, id: u64) -> Option<MemberSummary> {
    let info = membership.get_node(&id)?;
    let voters = membership.get_joint_config().last();
    Some(MemberSummary {
        id: member_id(Some(id))?,
        name: info.name.clone(),
        peer_address: info.peer_address.clone(),
        client_address: info.client_address.clone(),
        is_voter: voters.is_some_and(|voters| voters.contains(&id)),
        is_spare: info.target_role == TargetRole::Spare,
        zone: info.zone.clone(),
        replaces: match info.target_role {
            TargetRole::Successor(old) => Some(old),
            TargetRole::Voter | TargetRole::Learner | TargetRole::Spare => None,
        },
    })
}

type WriteResult<T> = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn membership_result<T>(result: Result<WriteResult<T>, tokio::time::error::Elapsed>) -> Result<(), MembershipError> {
    let unknown = |problem: String| Err(MembershipError::OutcomeUnknown(problem));
    match result {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(error))) => Err(change_error(error)),
        Ok(Err(RaftError::Fatal(error))) => unknown(error.to_string()),
        Err(_) => unknown("it was not committed in time, but may still be committed".to_owned()),
    }
}

fn change_error(error: ClientWriteError<TypeConfig>) -> MembershipError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => MembershipError::NotLeader(member_id(forward.leader_id)),
        ClientWriteError::LogEntryDiscarded(_) => {
            MembershipError::OutcomeUnknown("the leader changed before it was committed".to_owned())
        }
        // `PreconditionFailed`: the membership has changed since this member read it.
        ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        )
        | ClientWriteError::PreconditionFailed(_) => MembershipError::InProgress,
        ClientWriteError::ChangeMembershipError(error) => MembershipError::Refused(error.to_string()),
    }
}

/// A change of the voters may take two entries. openraft does not report which of them failed because this member no
/// longer leads. If the membership has changed since, the first entry may have been committed: the change is not
/// undone, and the next leader finishes it.
fn check_partial_change(error: MembershipError, is_unchanged: bool) -> MembershipError {
    match error {
        MembershipError::NotLeader(_) if !is_unchanged => {
            MembershipError::OutcomeUnknown("the leader changed during the membership change".to_owned())
        }
        MembershipError::NotLeader(_)
        | MembershipError::InProgress
        | MembershipError::Refused(_)
        | MembershipError::OutcomeUnknown(_) => error,
    }
}

#[cfg(test)]
mod tests;
