//! Sends probes to other members for a confirmation, and runs theirs.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_consensus::Consensus;
use quorate_model::{LogIndex, MemberId, assigned_probers};
use quorate_peers::PeerClient;
use quorate_peers::{ProbeHandler, ProbeOutcome, ProbeRequest, Substitutes};
use quorate_prober::{CONFIRMING_MEMBERS, CheckTarget, Confirmation, PROBES_MAX, Peers, ProbeClient};
use tokio::sync::{Semaphore, oneshot};

use super::MovedChecks;
use crate::{TaskPolicy, Tasks};

/// Concurrent probes on behalf of other members: the share of this member if all probes of the cluster need a
/// confirmation, and a reserve for an uneven distribution.
const CONFIRMATIONS_MAX: usize = (CONFIRMING_MEMBERS + 1) * PROBES_MAX;

/// Both ends of the confirmation of probes.
#[derive(Debug)]
pub(crate) struct Confirmations {
    consensus: Consensus,
    client: ProbeClient,
    permits: Arc<Semaphore>,
    tasks: Tasks,
    pub(crate) moved: Arc<MovedChecks>,
}

// === impl Confirmations ===

impl Confirmations {
    pub(super) fn new(consensus: Consensus, client: ProbeClient, moved: Arc<MovedChecks>, tasks: Tasks) -> Self {
        Self {
            consensus,
            client,
            permits: Arc::new(Semaphore::new(CONFIRMATIONS_MAX)),
            tasks,
            moved,
        }
    }
}

impl Peers for Confirmations {
    fn candidates(&self, target: &CheckTarget) -> Vec<MemberId> {
        let view = self.consensus.view();
        let probers = view.probers().map_or(&[][..], |probers| probers.members());
        let mut ranked = assigned_probers(probers, target.instance.key(), &target.check().name, u8::MAX);
        ranked.retain(|member| *member != self.consensus.identity().member_id);
        ranked
    }

    fn probe<'a>(&'a self, member: MemberId, target: &'a CheckTarget) -> BoxFuture<'a, Confirmation> {
        let request = ProbeRequest {
            key: target.instance.key().clone(),
            check: target.check().name.clone(),
            revision: target.instance.modify_revision(),
        };
        Box::pin(async move {
            match PeerClient::new(&self.consensus).request_probe(member, request).await {
                Ok(Some((verdict, output))) => Confirmation::Responded(verdict, output),
                Ok(None) => Confirmation::NoResponse,
                Err(problem) => {
                    tracing::debug!(%member, problem, "member cannot confirm a probe");
                    Confirmation::Unavailable
                }
            }
        })
    }

    fn set_substitute(&self, target: &CheckTarget, substitute: Option<MemberId>) {
        self.moved
            .set_own(target.instance.key(), &target.check().name, substitute);
    }
}

impl ProbeHandler for Confirmations {
    fn run(&self, request: ProbeRequest) -> BoxFuture<'static, ProbeOutcome> {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return Box::pin(async { Err("too many probes for other members".to_owned()) });
        };
        let consensus = self.consensus.clone();
        let client = self.client.clone();
        let (mut sender, receiver) = oneshot::channel();
        // Requests arrive on the thread of raft, which TLS handshakes must not delay.
        self.tasks
            .spawn("probe-confirmation", TaskPolicy::Expendable, async move {
                let outcome = tokio::select! {
                    biased;
                    // The requester has stopped waiting.
                    () = sender.closed() => return,
                    outcome = confirm(&consensus, &client, &request) => outcome,
                };
                drop(permit);
                drop(sender.send(outcome));
            });
        Box::pin(async move { receiver.await.map_err(|_| "the member is shutting down")? })
    }

    fn note_moved(&self, member: MemberId, substitutes: Substitutes) {
        if self.consensus.member(member).is_some() {
            self.moved.note_announcement(member, substitutes);
        }
    }
}

/// Runs a check as the state of this member defines it: a request cannot name an address.
async fn confirm(consensus: &Consensus, client: &ProbeClient, request: &ProbeRequest) -> ProbeOutcome {
    let instance = loop {
        let view = consensus.view();
        if view.revision() >= request.revision {
            break view.instance(&request.key).ok_or("the instance does not exist")?;
        }
        let applied = consensus.wait_applied(LogIndex::new(view.applied().get() + 1)).await;
        applied.map_err(|_| "the member is shutting down")?;
    };
    let check_index = instance.checks().position(|(check, _)| check.name == request.check);
    let target = CheckTarget {
        check_index: check_index.ok_or("the check does not exist")?,
        instance,
        vote: None,
        team: consensus.view().access().team_of(&request.key.service_key()),
    };
    match client.confirm(&target).await {
        Confirmation::Responded(verdict, output) => Ok(Some((verdict, output))),
        Confirmation::NoResponse => Ok(None),
        Confirmation::Unavailable => Err("the member refuses to probe the address".to_owned()),
    }
}
