//! Finds out whether this member was removed from the cluster.
//!
//! A removed member receives no notification, because the leader stops replicating to it. It therefore queries the
//! other members in each of these cases: it is not part of its latest membership, its removal is in progress,
//! or no quorum has confirmed its leader for some time. The other members forward the query to their leader, which
//! reports a removal only after a quorum has confirmed it. A member in a minority partition gets no such report, and
//! keeps waiting.

use std::time::Duration;

use quorate_consensus::{Consensus, request_removal_status, runtime::sleep_to_tick};
use quorate_model::{Identity, MemberId, limits};
use tokio::time::sleep;

use super::Membership;
use crate::{TaskPolicy, Tasks, consensus_api::ConsensusApi, read::Reader};

/// The interval between checks of the conditions.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The time without a confirmed leader after which a member queries the others: longer than a usual failover.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The delay between queries of all other members. It stays short: the queries of a learner also keep nodes that have
/// lost their data from creating a new cluster.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The timeout of a query: the queried member forwards it to its leader, which contacts a quorum.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for a quorum to confirm the leader: shorter than that of the query.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a member id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberIdState {
    /// The id belongs to a member.
    Member,
    /// The id was assigned, and its member has been removed.
    Removed,
    /// The id has not been assigned yet.
    NeverAssigned,
}

/// Starts the task. It ends when this member has been removed.
pub(super) fn start(membership: Membership, reader: Reader<Consensus>, tasks: &Tasks) {
    tasks.spawn("departure", TaskPolicy::Expendable, run(membership, reader));
}

async fn run(membership: Membership, reader: Reader<Consensus>) {
    loop {
        sleep_to_tick(CHECK_INTERVAL).await;
        if !membership.may_be_removed(reader.current_view().staleness) {
            continue;
        }
        if membership.query_peers().await {
            membership.removed.send_replace(true);
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

// === impl Membership ===

impl Membership {
    fn may_be_removed(&self, staleness: Option<Duration>) -> bool {
        self.consensus.membership().is_leaving() || staleness.is_none_or(|staleness| staleness > SILENCE_MAX)
    }

    /// Queries the other members, until one reports that this member was removed.
    async fn query_peers(&self) -> bool {
        let own = self.consensus.identity();
        for member in self.consensus.status().members {
            if member.id == own.member_id {
                continue;
            }
            let address = self.consensus.membership().address_in_use(&member);
            let response = request_removal_status(&self.connector, &address, own, limits::FORWARD_QUOTA, QUERY_TIMEOUT);
            match response.await {
                Ok(true) => return true,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "could not find out whether this member was removed"),
            }
        }
        false
    }

    /// Whether `member_id` was removed. Returns false unless a quorum confirms it.
    pub(super) async fn is_removed(&self, member_id: MemberId, quota: u32) -> bool {
        match self.consensus.leader() {
            Some(leader) if leader == self.own_id() => self.is_removal_confirmed(member_id).await,
            Some(leader) if quota > 0 => self.query_leader(leader, member_id).await,
            Some(_) | None => false,
        }
    }

    async fn query_leader(&self, leader: MemberId, member_id: MemberId) -> bool {
        let Some(leader) = self.consensus.member(leader) else {
            return false;
        };
        let identity = Identity {
            member_id,
            ..self.consensus.identity()
        };
        let time_left = 2 * CONFIRM_TIMEOUT;
        let address = self.consensus.membership().address_in_use(&leader);
        let response = request_removal_status(&self.connector, &address, identity, 0, time_left).await;
        response.unwrap_or(false)
    }

    async fn is_removal_confirmed(&self, member_id: MemberId) -> bool {
        matches!(self.confirm_id_state(member_id).await, Some(MemberIdState::Removed))
    }

    /// The state of a member id, if a quorum confirms that this member is the leader.
    ///
    /// The order matters: a quorum confirms the leader first, then the leader applies all entries that were committed
    /// before, and then it reads the committed membership.
    pub(super) async fn confirm_id_state(&self, member_id: MemberId) -> Option<MemberIdState> {
        let deadline = self.deadline(CONFIRM_TIMEOUT);
        let confirmed = ConsensusApi::read_index(&self.consensus, self.own_id(), CONFIRM_TIMEOUT).await;
        let applied = deadline.wait_for(self.consensus.wait_applied(confirmed.ok()?)).await;
        applied.ok()?.ok()?;
        let last = self.consensus.view().last_member();
        let settled = self.consensus.membership().committed_members()?;
        Some(if settled.contains(&member_id) {
            MemberIdState::Member
        } else if last.is_some_and(|last| member_id <= last) {
            MemberIdState::Removed
        } else {
            MemberIdState::NeverAssigned
        })
    }
}
