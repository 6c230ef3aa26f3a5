//! Changes of member addresses. The leader records the new addresses of members that have moved, and those that
//! operators set.
//!
//! # Invariants
//! - A running member gets a peer address only if it responds there.
//! - No two members get the same address. Members that have swapped addresses change in one step.
//! - While two processes run with the data of one member, its recorded addresses do not change.

use std::{collections::BTreeMap, time::Duration};

use quorate_consensus::{
    Addresses, ChangeError, Member, MemberInfo, MemberOutcome, MembershipError, NodeReport, Role, Status, identify,
    runtime::sleep_to_tick,
};
use quorate_model::{Identity, MemberAddress, MemberId, RunId};
use quorate_state::Command;

use super::{
    Membership,
    change::ChangeFailure,
    join::addresses_too_long,
    promoter::{CHANGE_TIMEOUT, RETRY_BACKOFF, is_new_problem},
    reservation::reservation_nonce,
    rules::MembershipRules,
};
use crate::{TaskPolicy, Tasks, deadline::Deadline};

/// The interval between comparisons of the recorded addresses with the advertised ones.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of a request for a node's identity.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(1);

type Changes = BTreeMap<MemberId, Addresses>;

/// Starts the task that records moved and renamed members, which acts on the leader, and the one that looks for missing members.
pub(super) fn start(membership: Membership, tasks: &Tasks) {
    let consensus = membership.consensus.clone();
    tasks.spawn("locator", TaskPolicy::Essential, async move {
        consensus.membership().locate_members().await;
    });
    tasks.spawn("addresses", TaskPolicy::Essential, run(membership));
}

async fn run(membership: Membership) {
    let mut backoff = RETRY_BACKOFF;
    let mut last_problem = None;
    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        match membership.record_moves().await.and(membership.record_names().await) {
            Ok(()) => {
                backoff.reset();
                last_problem = None;
            }
            Err(problem) => {
                if is_new_problem(&mut last_problem, &problem) {
                    tracing::warn!(
                        problem,
                        "the new addresses, name or zone of a member are not recorded yet"
                    );
                }
                backoff.wait().await;
            }
        }
    }
}

// === impl Membership ===

impl Membership {
    /// Records the addresses that members advertise in place of those in the membership, if this member leads.
    async fn record_moves(&self) -> Result<(), String> {
        if self.consensus.leader() != Some(self.own_id()) {
            return Ok(());
        }
        let status = self.consensus.status();
        let reports = self.consensus.membership().member_reports();
        let mut changes = Changes::new();
        let mut problems = Vec::new();
        for (member, advertised) in moved_members(&self.rules(&status), &reports) {
            match self.check_move(member, advertised, reports[&member.id].run_id).await {
                Ok(()) => drop(changes.insert(member.id, advertised.clone())),
                Err(problem) => problems.push(problem),
            }
        }
        if !changes.is_empty() {
            let _guard = self.change_lock.lock().await;
            let status = self.consensus.status();
            if status.role == Role::Leader && !self.consensus.membership().is_joint() {
                problems.extend(drop_refused(&status.members, &mut changes));
                self.record(&changes, CHANGE_TIMEOUT)
                    .await
                    .map_err(|error| error.to_string())?;
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(problems.join("; "))
    }

    /// Records other addresses for a member at the request of an operator.
    pub(super) async fn update_as_leader(
        &self,
        id: MemberId,
        (peer, client): (&Option<MemberAddress>, &Option<MemberAddress>),
        status: &Status,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeFailure> {
        let rules = self.rules(status);
        let member = rules.find(id).ok_or(ChangeError::NotFound)?;
        let recorded = Addresses::from(&member.info);
        let requested = Addresses {
            peer: peer.clone().unwrap_or_else(|| recorded.peer.clone()),
            client: client.clone().unwrap_or_else(|| recorded.client.clone()),
        };
        let outcome = |changed| MemberOutcome { member_id: id, changed };
        if requested == recorded {
            return Ok(outcome(false));
        }
        let mut changes = Changes::from([(id, requested.clone())]);
        if let Some(reason) = drop_refused(&status.members, &mut changes).pop() {
            return Err(ChangeError::Refused(reason).into());
        }
        if let Some(problem) = rules.cannot_commit() {
            return Err(ChangeFailure::Retryable(ChangeError::Busy(problem)));
        }
        let checked = self.check_update(member, &requested, rules.is_responding(id)).await;
        checked.map_err(|reason| ChangeFailure::Retryable(ChangeError::Refused(reason)))?;
        self.move_reservation(id, &recorded.peer, &requested.peer, deadline)
            .await?;
        let time_left = deadline.left().unwrap_or_default();
        self.record(&changes, time_left).await?;
        Ok(outcome(true))
    }

    async fn record(&self, changes: &Changes, time_left: Duration) -> Result<(), MembershipError> {
        if changes.is_empty() {
            return Ok(());
        }
        self.consensus
            .membership()
            .update_members(changes, set_addresses, time_left)
            .await?;
        for (member, Addresses { peer, client }) in changes {
            let label = self.consensus.label(*member);
            tracing::info!(%member, name = label.name(), %peer, %client, "recorded the new addresses of a member");
        }
        Ok(())
    }

    /// Checks that the process `run_id` of a member responds at the peer address that it advertises, and no other
    /// process responds as the member at the recorded one.
    async fn check_move(&self, member: &Member, advertised: &Addresses, run_id: Option<RunId>) -> Result<(), String> {
        let id = member.label();
        let recorded = &member.info.peer_address;
        if advertised.peer == *recorded {
            return Ok(());
        }
        let (new_report, old_report) = tokio::join!(self.report_at(&advertised.peer), self.report_at(recorded));
        let is_member = |report: &NodeReport| report.identity == Some(self.identity_of(member.id));
        if old_report.is_ok_and(|report| is_member(&report) && report.run_id != run_id) {
            return Err(format!(
                "two processes run as member {id}, at {recorded} and at {}: stop one of them",
                advertised.peer
            ));
        }
        match new_report {
            Ok(report) if is_member(&report) && report.run_id == run_id => Ok(()),
            Ok(_) => Err(format!(
                "member {id} advertises the peer address {}, and another process responds there",
                advertised.peer
            )),
            Err(problem) => Err(format!(
                "member {id} advertises a peer address at which it does not respond: {problem}; correct \
                 `advertise_peer`"
            )),
        }
    }

    /// Checks the addresses that an operator sets for a member. A member that is not running can have any.
    async fn check_update(&self, member: &Member, requested: &Addresses, runs: bool) -> Result<(), String> {
        let id = member.label();
        let peer = &requested.peer;
        let report = match self.report_at(peer).await {
            Ok(report) => report,
            Err(problem) if runs => {
                return Err(format!(
                    "member {id} runs at {}, and does not respond at its new peer address: {problem}; start it there \
                     first",
                    self.consensus.membership().address_in_use(member)
                ));
            }
            Err(_) => return Ok(()),
        };
        if let Some(identity) = report
            .identity
            .filter(|identity| *identity != self.identity_of(member.id))
        {
            return Err(format!("{identity} responds at {peer}, not member {id}"));
        }
        let Some(advertised) = report.addresses.filter(|advertised| advertised != requested) else {
            return Ok(());
        };
        if self.check_move(member, &advertised, report.run_id).await.is_err() {
            // The member advertises an address that does not work, and the leader does not record it.
            return Ok(());
        }
        Err(format!(
            "member {id} advertises the peer address {} and the client address {}, which the leader records: change \
             `advertise_peer` and `advertise_client` of the member instead",
            advertised.peer, advertised.client
        ))
    }

    /// Reserves the id of a node that has not joined yet for its new address.
    async fn move_reservation(
        &self,
        id: MemberId,
        from: &MemberAddress,
        to: &MemberAddress,
        deadline: &Deadline,
    ) -> Result<(), ChangeFailure> {
        self.catch_up(deadline).await?;
        let reserved = reservation_nonce(from);
        let nonce = reservation_nonce(to);
        if reserved != nonce && self.consensus.view().nonce_of(id) == Some(reserved) {
            self.propose_member(&Command::ClaimMember { id, reserved, nonce }, deadline)
                .await?;
        }
        Ok(())
    }

    async fn report_at(&self, address: &MemberAddress) -> Result<NodeReport, String> {
        let report = identify(&self.connector, address, IDENTIFY_TIMEOUT).await;
        report.map_err(|error| error.to_string())
    }

    fn identity_of(&self, member_id: MemberId) -> Identity {
        Identity {
            member_id,
            ..self.consensus.identity()
        }
    }
}

/// The running members that advertise other addresses than the recorded ones.
fn moved_members<'a>(
    rules: &'a MembershipRules<'_>,
    reports: &'a BTreeMap<MemberId, NodeReport>,
) -> impl Iterator<Item = (&'a Member, &'a Addresses)> {
    let running = rules
        .status
        .members
        .iter()
        .filter(|member| rules.is_responding(member.id));
    running.filter_map(|member| {
        let advertised = reports.get(&member.id)?.addresses.as_ref()?;
        (*advertised != Addresses::from(&member.info)).then_some((member, advertised))
    })
}

/// Drops the changes after which two members would share an address, or the addresses would exceed the size limit.
/// Returns the reasons.
fn drop_refused(members: &[Member], changes: &mut Changes) -> Vec<String> {
    let mut reasons = Vec::new();
    loop {
        let conflicts = address_conflicts(members, changes);
        if conflicts.is_empty() {
            break;
        }
        changes.retain(|id, _| !conflicts.contains_key(id));
        reasons.extend(conflicts.into_values());
    }
    if let Some(reason) = addresses_too_long(with_changes(members, changes).iter().map(|(_, info)| info)) {
        changes.clear();
        reasons.push(reason);
    }
    reasons
}

fn set_addresses(info: &mut MemberInfo, Addresses { peer, client }: &Addresses) {
    info.peer_address = peer.clone();
    info.client_address = client.clone();
}

/// Returns the members with `changes` applied.
fn with_changes(members: &[Member], changes: &Changes) -> Vec<(MemberId, MemberInfo)> {
    let updated = members.iter().map(|member| {
        let mut info = member.info.clone();
        if let Some(addresses) = changes.get(&member.id) {
            set_addresses(&mut info, addresses);
        }
        (member.id, info)
    });
    updated.collect()
}

/// Returns the changes after which a member would share an address with another one, with a reason for each.
fn address_conflicts(members: &[Member], changes: &Changes) -> BTreeMap<MemberId, String> {
    let updated = with_changes(members, changes);
    let reason = |id: MemberId, Addresses { peer, client }: &Addresses| {
        let (_, own) = updated.iter().find(|(member, _)| *member == id)?;
        let mut others = updated.iter().filter(|(other, _)| *other != id);
        others.find_map(|(other, info)| {
            let address = if info.peer_address == *peer {
                format!("peer address {peer}")
            } else if info.client_address == *client {
                format!("client address {client}")
            } else {
                return None;
            };
            Some(format!(
                "member {} cannot have the {address}, which belongs to member {}",
                own.label(id.get()),
                info.label(other.get())
            ))
        })
    };
    let reasons = changes
        .iter()
        .filter_map(|(id, requested)| Some((*id, reason(*id, requested)?)));
    reasons.collect()
}

#[cfg(test)]
mod tests;
