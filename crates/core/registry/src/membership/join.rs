//! Join requests of new nodes. They become learners with new ids.

use std::time::Duration;

use quorate_consensus::{
    Applicant, JoinError, Member, MemberInfo, MembershipError, PeerRequestError, Status, TargetRole, request_join,
};
use quorate_model::{FeatureLevel, JoinNonce, MemberId, MemberName, ZoneName, limits};
use quorate_state::{Command, Outcome, Rejection, snapshot::MEMBERSHIP_LEN_MAX};

use super::{
    Membership,
    reservation::reservation_nonce,
    rules::{describe_silence, is_voter},
};
use crate::{Error, backoff::LEADER_RETRY, deadline::Deadline, route::Retry};

/// A member can be replaced by a joining node after it has not responded for this time.
const REPLACEABLE_AFTER: Duration = Duration::from_secs(3);

/// The encoded length of a membership without its members: two sets of voters, and a log position.
const MEMBERSHIP_FRAME_LEN_MAX: usize = 512;

/// The encoded length of a member without its name, zone and addresses: its id, its target role, and four lengths.
const MEMBER_FRAME_LEN_MAX: usize = 32;

const NO_QUORUM_ADVICE: &str =
    "if a majority of the voters has lost its data, restore a backup: see docs/operate/backups.md#restore";

const OUT_OF_TIME: &str = "the operation timed out";

/// The decision about a joining node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum JoinDecision {
    /// Add it as a new member.
    Admit,
    /// It is this member already, and repeats a request after losing the response.
    AlreadyMember(MemberId),
    /// The member at its address is still running, as this text says.
    Running(String),
    /// It cannot join with these parameters, for this reason.
    Refuse(String),
}

/// A node that requests to join.
#[derive(Debug, Clone, Copy)]
pub(super) struct JoiningNode<'a> {
    pub(super) info: &'a MemberInfo,
    /// The id that it got for an earlier request.
    pub(super) assigned_id: Option<MemberId>,
}

/// The members, as their leader sees them.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeaderView<'a> {
    pub(super) members: &'a [Member],
    pub(super) leader: MemberId,
    /// The time since this member became the leader. Before that, it received no responses of the others.
    pub(super) led_for: Duration,
}

// === impl Membership ===

impl Membership {
    pub(super) async fn admit(&self, applicant: Applicant, deadline: &Deadline) -> Result<MemberId, JoinError> {
        let member_id = self.own_id();
        match self.consensus.leader() {
            Some(leader) if leader == member_id => self.admit_as_leader(applicant, deadline).await,
            Some(leader) if applicant.quota > 0 => self.forward_to_leader(leader, applicant, deadline).await,
            Some(leader) => {
                let leader = self.consensus.label(leader);
                let own = self.consensus.label(member_id);
                Err(retry(format!("member {leader} is the leader, not member {own}")))
            }
            None => Err(retry(format!("there is no leader at present; {NO_QUORUM_ADVICE}"))),
        }
    }

    /// Forwards the request to the leader. The leader does not forward it again.
    async fn forward_to_leader(
        &self,
        leader: MemberId,
        applicant: Applicant,
        deadline: &Deadline,
    ) -> Result<MemberId, JoinError> {
        let unknown = || retry(format!("the address of leader {leader} is not known yet"));
        let leading = self.consensus.member(leader).ok_or_else(unknown)?;
        let address = self.consensus.membership().address_in_use(&leading);
        let applicant = Applicant { quota: 0, ..applicant };
        let time_left = deadline.left().map_err(|_| retry(OUT_OF_TIME))?;
        let response = request_join(&self.connector, &address, &applicant, time_left).await;
        let admitted = response.map_err(|error| match error {
            PeerRequestError::Postponed { is_running: true, .. } => JoinError::Running(error.to_string()),
            PeerRequestError::Unreachable { .. } | PeerRequestError::Postponed { .. }
                if !self.consensus.membership().leader_responds() =>
            {
                retry(format!("leader {}: {error}; {NO_QUORUM_ADVICE}", leading.label()))
            }
            PeerRequestError::Unreachable { .. } | PeerRequestError::Postponed { .. } => {
                JoinError::Retry(error.to_string())
            }
            PeerRequestError::Refused { problem, .. } => JoinError::Refused(problem),
        })?;
        let own = self.consensus.identity();
        if admitted.cluster_id != own.cluster_id {
            return Err(retry(format!(
                "another cluster responds at {address}, the address of leader {}",
                leading.label()
            )));
        }
        Ok(admitted.member_id)
    }

    async fn admit_as_leader(&self, mut applicant: Applicant, deadline: &Deadline) -> Result<MemberId, JoinError> {
        // Neither a replacement nor a removal could succeed, so they must not be advised.
        if let Some(problem) = self.rules(&self.consensus.status()).cannot_commit() {
            return Err(retry(format!("{problem}; {NO_QUORUM_ADVICE}")));
        }
        let lock = deadline.wait_for(self.change_lock.lock()).await;
        let _guard = lock.map_err(|_| retry("other membership changes are in progress"))?;
        // Check the node before an id is assigned to it: a rejected node may retry for ever.
        self.catch_up(deadline).await?;
        // A founder has no feature level before its first command.
        if self.consensus.view().cluster().is_none() {
            return Err(retry(Rejection::NotBootstrapped.to_string()));
        }
        let level = self.consensus.view().feature_level();
        if applicant.supported_level < level {
            return Err(JoinError::Refused(format!(
                "the cluster uses feature level {level}, and this node supports only {}: install a newer version",
                applicant.supported_level
            )));
        }
        if level < FeatureLevel::SERVED {
            return Err(retry(self.upgrade_obstacle()));
        }
        let assigned_id = self.consensus.view().member_of(applicant.nonce);
        if assigned_id.is_none()
            && let Some(reserved) = self.reservation(&self.consensus.status(), &applicant.info)?
        {
            return self.claim_reservation(reserved, &applicant, deadline).await;
        }
        if applicant.rejoins {
            let info = &applicant.info;
            applicant.info.target_role = self.rejoin_role(JoiningNode { info, assigned_id }, deadline).await?;
        }
        let status = self.consensus.status();
        let info = &applicant.info;
        match self.join_decision(&status, JoiningNode { info, assigned_id }) {
            JoinDecision::Admit => {}
            JoinDecision::AlreadyMember(id) => return Ok(id),
            JoinDecision::Running(reason) => return Err(JoinError::Running(reason)),
            JoinDecision::Refuse(reason) => return Err(JoinError::Refused(reason)),
        }
        let id = self.allocate_id(applicant.nonce, deadline).await?;
        warn_if_voter_limit_reached(&status.members, id, &applicant.info);
        self.add_learner(id, applicant.info, deadline).await?;
        Ok(id)
    }

    /// Waits until this member, which may have just become the leader, has applied its log.
    pub(super) async fn catch_up(&self, deadline: &Deadline) -> Result<(), JoinError> {
        let caught_up = self.consensus.wait_applied(self.consensus.status().last_log);
        let caught_up = deadline.wait_for(caught_up).await.map_err(|_| retry(OUT_OF_TIME))?;
        caught_up.map_err(|stopping| retry(stopping.to_string()))
    }

    pub(super) fn join_decision(&self, status: &Status, node: JoiningNode<'_>) -> JoinDecision {
        let was_assigned = |id| self.consensus.view().last_member().is_some_and(|last| id <= last);
        decide_join(self.leader_view(status), node, was_assigned)
    }

    pub(super) fn leader_view<'a>(&self, status: &'a Status) -> LeaderView<'a> {
        LeaderView {
            members: &status.members,
            leader: self.own_id(),
            led_for: self.leader_term.led_for(status.term, self.clock.now()),
        }
    }

    /// The member that an operator added for the node at this address, if there is one.
    fn reservation(&self, status: &Status, info: &MemberInfo) -> Result<Option<MemberId>, JoinError> {
        let reserved = self.consensus.view().member_of(reservation_nonce(&info.peer_address));
        let Some(member) = status.members.iter().find(|member| Some(member.id) == reserved) else {
            return Ok(None);
        };
        check_reservation(member, info).map_err(JoinError::Refused)?;
        Ok(Some(member.id))
    }

    /// Assigns a reserved member to the node. No other node can claim it afterwards.
    async fn claim_reservation(
        &self,
        id: MemberId,
        applicant: &Applicant,
        deadline: &Deadline,
    ) -> Result<MemberId, JoinError> {
        let command = Command::ClaimMember {
            id,
            reserved: reservation_nonce(&applicant.info.peer_address),
            nonce: applicant.nonce,
        };
        let claimed = self.propose_member(&command, deadline).await?;
        tracing::info!(
            member = %claimed,
            name = applicant.info.name.as_ref().map(MemberName::as_str),
            peer_address = %applicant.info.peer_address,
            "a node has joined as the member that was added for it"
        );
        Ok(claimed)
    }

    /// Returns the id for this nonce. Repeated requests return the same id.
    pub(super) async fn allocate_id(&self, nonce: JoinNonce, deadline: &Deadline) -> Result<MemberId, JoinError> {
        self.propose_member(&Command::AllocateMember { nonce }, deadline).await
    }

    /// Proposes a command that returns a member id.
    pub(super) async fn propose_member(&self, command: &Command, deadline: &Deadline) -> Result<MemberId, JoinError> {
        let encoded = command.encode().map_err(|error| retry(error.to_string()))?;
        // The same nonce gets the same id.
        let applied = self.route.propose(encoded, Retry::Idempotent, deadline).await;
        let outcome = applied.map_err(|error: Error| retry(error.to_string()))?.outcome;
        if let Outcome::MemberAllocated(id) = outcome {
            return Ok(id);
        }
        let Outcome::Rejected(rejection) = outcome else {
            return Err(retry("the outcome is not a member id"));
        };
        if rejection == Rejection::NotBootstrapped {
            return Err(retry(rejection.to_string()));
        }
        Err(JoinError::Refused(rejection.to_string()))
    }

    pub(super) async fn add_learner(
        &self,
        id: MemberId,
        info: MemberInfo,
        deadline: &Deadline,
    ) -> Result<(), JoinError> {
        let peer_address = info.peer_address.clone();
        let mut backoff = LEADER_RETRY;
        loop {
            let time_left = deadline.left().map_err(|_| retry(OUT_OF_TIME))?;
            match self
                .consensus
                .membership()
                .add_learner(id, info.clone(), time_left)
                .await
            {
                Ok(()) => break,
                Err(MembershipError::InProgress) => backoff.wait().await,
                Err(MembershipError::Refused(reason)) => return Err(JoinError::Refused(reason)),
                Err(error @ (MembershipError::NotLeader(_) | MembershipError::OutcomeUnknown(_))) => {
                    return Err(retry(error.to_string()));
                }
            }
        }
        let name = info.name.as_ref().map(MemberName::as_str);
        tracing::info!(member = %id, name, %peer_address, "added a learner");
        Ok(())
    }
}

fn retry(problem: impl Into<String>) -> JoinError {
    JoinError::Retry(problem.into())
}

/// Decides whether a node may join.
///
/// An address belongs to one member. A node that has lost its data joins with a new id, and must not be taken for the
/// old member. Only the replacement of a member that does not respond may reuse its addresses.
pub(super) fn decide_join(
    view: LeaderView<'_>,
    node: JoiningNode<'_>,
    was_assigned: impl Fn(MemberId) -> bool,
) -> JoinDecision {
    let JoiningNode { info, assigned_id } = node;
    let LeaderView { members, .. } = view;
    let others = || members.iter().filter(|member| Some(member.id) != assigned_id);
    let predecessor = replaced_member(info.target_role);
    let mut unrelated = others().filter(|member| Some(member.id) != predecessor);
    if let Some(reason) = unrelated.find_map(|other| address_conflict(other, info)) {
        return JoinDecision::Refuse(reason);
    }
    match members.iter().find(|member| Some(member.id) == assigned_id) {
        Some(member) if member.info.peer_address == info.peer_address => return JoinDecision::AlreadyMember(member.id),
        Some(Member { id, info, .. }) => {
            let id = info.label(id.get());
            return JoinDecision::Refuse(format!(
                "this node has joined as member {id} at the peer address {}: give it that address again, or wipe its \
                 data and let it join as a new member",
                info.peer_address
            ));
        }
        None if members.len() >= limits::MEMBERS_MAX => {
            return JoinDecision::Refuse(format!(
                "the cluster has reached the limit of {} members: remove one first",
                members.len()
            ));
        }
        None => {}
    }
    if let Some(reason) = addresses_too_long(members.iter().map(|member| &member.info).chain([info])) {
        return JoinDecision::Refuse(reason);
    }
    match predecessor {
        Some(old) => decide_replacement(view, old, was_assigned),
        None => JoinDecision::Admit,
    }
}

/// The reason why the addresses and names of the members are too long, if they are. The membership is part of every snapshot,
/// which has limited space for it.
pub(super) fn addresses_too_long<'a>(infos: impl Iterator<Item = &'a MemberInfo>) -> Option<String> {
    let addresses = infos.map(|info| {
        let name = info.name.as_ref().map_or("", MemberName::as_str);
        let zone = info.zone.as_ref().map_or("", ZoneName::as_str);
        name.len() + zone.len() + info.peer_address.to_string().len() + info.client_address.to_string().len()
    });
    let len = MEMBERSHIP_FRAME_LEN_MAX + addresses.map(|len| len + MEMBER_FRAME_LEN_MAX).sum::<usize>();
    (len > MEMBERSHIP_LEN_MAX).then(|| {
        format!(
            "with these addresses, those of all members would take up to {len} bytes, and the limit is \
             {MEMBERSHIP_LEN_MAX}: use shorter names, or remove a member first"
        )
    })
}

/// Decides whether a node may join as the replacement of `old`.
fn decide_replacement(view: LeaderView<'_>, old: MemberId, was_assigned: impl Fn(MemberId) -> bool) -> JoinDecision {
    let members = view.members;
    let replacement = members
        .iter()
        .find(|member| replaced_member(member.info.target_role) == Some(old));
    let member = members.iter().find(|member| member.id == old);
    let label = member.map_or_else(|| old.to_string(), |member| member.label().to_string());
    if let Some(replacement) = replacement {
        return JoinDecision::Refuse(format!(
            "member {} is already the replacement of member {label}: remove member {} first to use another one",
            replacement.label(),
            replacement.id
        ));
    }
    let Some(member) = member else {
        // The member was removed already, so the node joins as an additional one.
        if was_assigned(old) {
            return JoinDecision::Admit;
        }
        return JoinDecision::Refuse(format!("member {old} does not exist, and cannot be replaced"));
    };
    if view.is_replaceable(member) {
        return JoinDecision::Admit;
    }
    if old == view.leader && !members.iter().any(|member| member.id != old && is_voter(member)) {
        return JoinDecision::Refuse(format!(
            "member {label} is the only voter, and no other member could take over: let this node join at its own \
             addresses without --replace, and when it is a voter, remove the old member with `quorate member remove \
             {old}`"
        ));
    }
    // Joining nodes of version 0.4.0 recognize these texts, and give up if they persist.
    let state = if old == view.leader {
        "is the leader, so it is running".to_owned()
    } else {
        let silence = describe_silence(Some(view.silence(member)));
        format!("{silence}, which is too short for a replacement")
    };
    JoinDecision::Running(format!("member {label} {state}: {}", replacement_advice(view)))
}

/// Advice for a node that is to replace a running member. It never advises stopping that member: the operator may have
/// meant another one that is down, and the cluster would lose its quorum.
fn replacement_advice(view: LeaderView<'_>) -> String {
    match view.members.iter().find(|member| view.is_replaceable(member)) {
        Some(silent) => format!(
            "member {} {}; to replace that member, use --replace {}",
            silent.label(),
            describe_silence(Some(view.silence(silent))),
            silent.id
        ),
        None => "to replace a running member, let this node join at its own addresses without --replace, and use \
                 `quorate member replace`"
            .to_owned(),
    }
}

// === impl LeaderView ===

impl LeaderView<'_> {
    pub(super) fn silence(&self, member: &Member) -> Duration {
        member.last_heard.unwrap_or(self.led_for).min(self.led_for)
    }

    /// The leader is running by definition: it sends no responses to itself.
    pub(super) fn is_replaceable(&self, member: &Member) -> bool {
        member.id != self.leader && self.silence(member) >= REPLACEABLE_AFTER
    }
}

fn replaced_member(target_role: TargetRole) -> Option<MemberId> {
    match target_role {
        TargetRole::Successor(of) => Some(of),
        TargetRole::Voter | TargetRole::Learner | TargetRole::Spare => None,
    }
}

/// Checks that `info` matches the member that an operator added for the node.
pub(super) fn check_reservation(member: &Member, info: &MemberInfo) -> Result<(), String> {
    let id = member.id;
    if member.info.client_address != info.client_address {
        return Err(format!(
            "member {id} was added for the peer address {} with the client address {}, not {}: start the node with \
             that address, or remove member {id}",
            member.info.peer_address, member.info.client_address, info.client_address
        ));
    }
    if info.target_role == TargetRole::Spare {
        return Err(format!(
            "member {id} was added for this node, and is not a spare: remove member {id} first, or start the node \
             without --spare"
        ));
    }
    if let TargetRole::Successor(old) = info.target_role {
        return Err(format!(
            "member {id} was added for this node: start it without --replace, and replace member {old} with `quorate \
             member replace`"
        ));
    }
    Ok(())
}

/// The reason why a node with `info` conflicts with `other`, if they share an address.
fn address_conflict(other: &Member, info: &MemberInfo) -> Option<String> {
    let addresses = [
        ("peer", &other.info.peer_address, &info.peer_address),
        ("client", &other.info.client_address, &info.client_address),
    ];
    let (kind, address, _) = addresses.into_iter().find(|(_, others, own)| others == own)?;
    let id = other.id;
    let label = other.label();
    Some(format!(
        "the {kind} address {address} belongs to member {label}: if that member is lost for good, start this node with \
         --replace {id}, or remove the member first with `quorate member remove {id}`; otherwise use another address"
    ))
}

fn warn_if_voter_limit_reached(members: &[Member], id: MemberId, info: &MemberInfo) {
    let voters = members.iter().filter(|member| is_voter(member)).count();
    if info.target_role == TargetRole::Voter && voters >= limits::VOTERS_MAX {
        let name = info.name.as_ref().map(MemberName::as_str);
        tracing::warn!(member = %id, name, voters, "the limit of voters is reached: the new member stays a learner");
    }
}
