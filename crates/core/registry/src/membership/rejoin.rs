//! Join requests with `rejoin`: the node replaces the member that has its peer address, and has lost its data.
//!
//! An orchestrator restarts each process with the same configuration, and cannot add `--replace` for one start. The
//! rules are those of `--replace`: a new id, a quorum of the others, and one joint change. The setting is off by
//! default, because any node with the address of a silent member replaces it.

use quorate_consensus::{JoinError, Member, MembershipChange, TargetRole};
use quorate_model::MemberId;

use super::{
    Membership,
    join::{JoiningNode, LeaderView},
    rules::{describe_silence, is_voter},
};
use crate::deadline::Deadline;

/// The next step for a node that rejoins.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RejoinStep {
    /// Continue as for a node that has requested this role.
    Join(TargetRole),
    /// Remove this member first: it lost its data before it had reached its target role.
    Remove(MemberId),
    /// Wait, for this reason.
    Wait(String),
}

// === impl Membership ===

impl Membership {
    /// The role with which `node` joins. The caller holds the lock for changes.
    pub(super) async fn rejoin_role(
        &self,
        node: JoiningNode<'_>,
        deadline: &Deadline,
    ) -> Result<TargetRole, JoinError> {
        let status = self.consensus.status();
        match next_step(self.leader_view(&status), node) {
            RejoinStep::Join(role) => Ok(role),
            RejoinStep::Wait(reason) => Err(JoinError::Retry(reason)),
            RejoinStep::Remove(id) => {
                let removing = self.apply_change_unless_replaced(MembershipChange::Remove(id), deadline);
                removing.await.map_err(JoinError::Retry)?;
                let reason = format!("member {id} had this peer address and had not caught up: it is being removed");
                Err(JoinError::Retry(reason))
            }
        }
    }
}

fn next_step(view: LeaderView<'_>, JoiningNode { info, assigned_id }: JoiningNode<'_>) -> RejoinStep {
    let has_address = |member: &&Member| member.info.peer_address == info.peer_address;
    let holders = || view.members.iter().filter(has_address);
    // A repeated request keeps its role, and so does a node with `replace`.
    if let Some(own) = holders().find(|member| Some(member.id) == assigned_id) {
        return RejoinStep::Join(own.info.target_role);
    }
    if matches!(info.target_role, TargetRole::Successor(_)) {
        return RejoinStep::Join(info.target_role);
    }
    if let Some(running) = holders().find(|member| !view.is_replaceable(member)) {
        let state = if running.id == view.leader {
            "is the leader".to_owned()
        } else {
            describe_silence(Some(view.silence(running)))
        };
        return RejoinStep::Wait(format!(
            "member {} has the peer address {} and {state}: this node replaces that member after some seconds of \
             silence; if the member is another node, stop this node and correct advertise_peer",
            running.label(),
            info.peer_address
        ));
    }
    let is_catching_up = |member: &&Member| !is_voter(member) && !member.info.target_role.stays_learner();
    match (holders().find(is_catching_up), holders().next()) {
        (Some(unfinished), _) => RejoinStep::Remove(unfinished.id),
        (None, Some(lost)) => RejoinStep::Join(TargetRole::Successor(lost.id)),
        (None, None) => RejoinStep::Join(info.target_role),
    }
}

#[cfg(test)]
mod tests;
