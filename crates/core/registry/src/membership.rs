//! Cluster membership: nodes join, learners are promoted, operators change members, and a removed member learns that it
//! was removed.
//!
//! # Invariants
//! - Only the leader changes the membership, and it makes one change at a time.
//! - A change is rejected if the responding voters would not be a quorum after it.
//! - Member ids are never reused.
//! - A member considers itself removed only after a leader has reported it, and a quorum has confirmed that leader
//!   since the request.

mod addresses;
mod attempts;
mod change;
mod join;
mod leader_term;
mod names;
mod promoter;
mod rejoin;
mod removal_check;
pub(crate) mod requests;
mod reservation;
mod rules;
mod spares;
mod upgrade;

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use quorate_consensus::{
    Applicant, ChangeError, Connector, Consensus, JoinError, JoinHandler, MemberList, MemberOutcome, MemberRequest,
    MembershipHandler, Problem, Role,
};
use quorate_model::{Clock, MemberId};
use quorate_state::applied_entry::Author;
use tokio::sync::{Mutex, watch};

use crate::{Error, TaskPolicy, Tasks, backoff::LEADER_RETRY, deadline::Deadline, read::Reader, route::Route};
use attempts::{Attempts, NextStep};
use leader_term::LeaderTerm;

pub use upgrade::MemberVersion;

/// The timeout of a join request. The node retries it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Manages the membership. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Membership {
    consensus: Consensus,
    connector: Arc<dyn Connector>,
    clock: Arc<dyn Clock>,
    route: Route<Consensus>,
    /// Serializes changes: the conditions that were checked for a change must still hold when it is made.
    change_lock: Arc<Mutex<()>>,
    leader_term: Arc<LeaderTerm>,
    /// Whether this member was removed.
    removed: watch::Sender<bool>,
    /// At most one problem for each spare, and one for a blocked exchange.
    spare_problems: watch::Sender<Vec<Problem>>,
    /// Why members keep the cluster below the level that it serves.
    upgrade_problems: watch::Sender<Vec<String>>,
}

// === impl Membership ===

impl Membership {
    pub(crate) fn new(consensus: Consensus, connector: Arc<dyn Connector>, clock: Arc<dyn Clock>) -> Self {
        Self {
            route: Route::new(consensus.clone()),
            consensus,
            connector,
            clock,
            change_lock: Arc::default(),
            leader_term: Arc::default(),
            removed: watch::Sender::new(false),
            spare_problems: watch::Sender::default(),
            upgrade_problems: watch::Sender::default(),
        }
    }

    /// Starts the background tasks. On the leader, they promote learners and spares, and record addresses, names and
    /// zones. On every member, they locate members that do not respond, and check whether this member was removed.
    pub(crate) fn start(&self, reader: Reader<Consensus>, replace_after: Duration, tasks: &Tasks) {
        spares::start(self.clone(), replace_after, tasks);
        tasks.spawn("upgrade", TaskPolicy::Expendable, self.clone().raise_to_served_level());
        promoter::start(self.clone(), tasks);
        crate::status::zones::start(self.consensus.clone(), tasks);
        addresses::start(self.clone(), tasks);
        removal_check::start(self.clone(), reader, tasks);
    }

    /// Whether this member was removed.
    pub(crate) fn removed(&self) -> watch::Receiver<bool> {
        self.removed.subscribe()
    }

    /// The unusable spares, and the reason for a blocked exchange. Only the leader knows them.
    pub(crate) fn spare_problems(&self) -> Vec<Problem> {
        self.spare_problems.borrow().clone()
    }

    /// Executes a request of an operator on the leader. Forwards it at most once.
    pub(crate) async fn request(
        &self,
        request: MemberRequest,
        author: Author,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, Error> {
        let mut backoff = LEADER_RETRY;
        let mut attempts = Attempts::new(&request);
        let mut hint = None;
        loop {
            let leader = self.route.leader(hint, deadline).await;
            let leader = leader.map_err(|error| attempts.final_error(error))?;
            let time_left = deadline.left().map_err(|_| attempts.final_error(Error::NoLeader))?;
            let result = if leader == self.own_id() {
                self.change_as_leader(&request, author.clone(), deadline).await
            } else {
                self.consensus
                    .membership()
                    .request_change(leader, &request, author.clone(), time_left)
                    .await
            };
            match attempts.on_result(result) {
                NextStep::Retry(next) => hint = next,
                NextStep::Finished(result) => return result,
            }
            backoff.wait().await;
        }
    }

    /// Returns the members, as the leader sees them.
    pub(crate) async fn list(&self, deadline: &Deadline) -> Result<MemberList, Error> {
        let mut backoff = LEADER_RETRY;
        let mut hint = None;
        loop {
            let leader = self.route.leader(hint, deadline).await?;
            let time_left = deadline.left().map_err(|_| Error::NoLeader)?;
            let listed = if leader == self.own_id() {
                self.list_as_leader()
            } else {
                self.consensus.membership().request_list(leader, time_left).await
            };
            match listed {
                Ok(list) => return Ok(list),
                Err(next) => hint = next,
            }
            backoff.wait().await;
        }
    }

    fn list_as_leader(&self) -> Result<MemberList, Option<MemberId>> {
        let mut status = self.consensus.status();
        if status.role != Role::Leader {
            return Err(status.leader);
        }
        for member in &mut status.members {
            member.free_disk_bytes = self
                .consensus
                .monitoring()
                .disk_space(member.id)
                .and_then(|space| space.free_bytes);
        }
        Ok(MemberList {
            members: status.members,
            last_log: status.last_log,
            is_changing: self.consensus.membership().is_changing(),
            snapshot_percentages: self.consensus.monitoring().snapshot_percentages(),
        })
    }

    fn own_id(&self) -> MemberId {
        self.consensus.identity().member_id
    }

    fn deadline(&self, time_left: Duration) -> Deadline {
        Deadline::after(Arc::clone(&self.clock), time_left)
    }
}

impl JoinHandler for Membership {
    fn admit(&self, applicant: Applicant) -> BoxFuture<'static, Result<MemberId, JoinError>> {
        let membership = self.clone();
        Box::pin(async move {
            let deadline = membership.deadline(JOIN_TIMEOUT);
            membership.admit(applicant, &deadline).await
        })
    }
}

impl MembershipHandler for Membership {
    fn change(
        &self,
        request: MemberRequest,
        author: Author,
        time_left: Duration,
    ) -> BoxFuture<'static, Result<MemberOutcome, ChangeError>> {
        let membership = self.clone();
        Box::pin(async move {
            let deadline = membership.deadline(time_left);
            membership.change_as_leader(&request, author, &deadline).await
        })
    }

    fn list(&self) -> Result<MemberList, Option<MemberId>> {
        self.list_as_leader()
    }

    fn is_removed(&self, member_id: MemberId, quota: u32) -> BoxFuture<'static, bool> {
        let membership = self.clone();
        Box::pin(async move { membership.is_removed(member_id, quota).await })
    }
}

fn not_found(request: &MemberRequest) -> Error {
    let problem = match request {
        MemberRequest::Replace { old, new } => format!("member {old} or member {new} does not exist"),
        MemberRequest::Remove(id)
        | MemberRequest::Promote(id)
        | MemberRequest::Demote(id)
        | MemberRequest::MakeSpare(id)
        | MemberRequest::Update { id, .. }
        | MemberRequest::TransferLeader(Some(id)) => format!("member {id} does not exist"),
        MemberRequest::Add(_) | MemberRequest::TransferLeader(None) | MemberRequest::FinishUpgrade => {
            "the member does not exist".to_owned()
        }
    };
    Error::MemberNotFound { problem }
}

#[cfg(test)]
mod tests;
