//! The operator: performs actions on the cluster one after the other, and retries each until it succeeds.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Error};
use quorate_model::MemberId;

/// Delay between two attempts, and between two checks of the queue.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An action of the operator.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OperatorAction {
    /// Transfers leadership to any other member.
    Transfer,
    /// Transfers leadership to this member, with a single attempt.
    TransferTo(MemberId),
    /// Removes a member.
    Remove(MemberId),
    /// Makes a member a voter.
    Promote(MemberId),
    /// Makes a member a permanent learner.
    Demote(MemberId),
    /// Demotes a voter, and promotes it again.
    DemoteAndPromote(MemberId),
}

/// Whether an action has completed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Completion(Arc<AtomicBool>);

/// Queue of actions. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperatorQueue(Arc<Mutex<VecDeque<(OperatorAction, Completion)>>>);

// === impl Completion ===

impl Completion {
    pub(crate) fn is_done(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

// === impl OperatorQueue ===

impl OperatorQueue {
    /// Adds an action to the queue.
    pub(crate) fn push(&self, action: OperatorAction) -> Completion {
        let completion = Completion::default();
        let mut queue = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        queue.push_back((action, completion.clone()));
        completion
    }

    /// Performs the queued actions until the end of the run.
    pub(crate) async fn run(self, client: Client) -> turmoil::Result {
        loop {
            let next = self.0.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            let Some((action, completion)) = next else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            while let Err(error) = perform(&client, action).await {
                tracing::debug!(?action, %error, "retrying an operator action");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            completion.0.store(true, Ordering::Relaxed);
        }
    }
}

async fn perform(client: &Client, action: OperatorAction) -> Result<(), Error> {
    match action {
        OperatorAction::Transfer => client.transfer_leader(None).await.map(drop),
        OperatorAction::TransferTo(id) => {
            drop(client.transfer_leader(Some(id)).await);
            Ok(())
        }
        OperatorAction::Remove(id) => client.remove_member(id).await.map(drop),
        OperatorAction::Promote(id) => client.promote_member(id).await.map(drop),
        OperatorAction::Demote(id) => client.demote_member(id).await.map(drop),
        OperatorAction::DemoteAndPromote(id) => {
            client.demote_member(id).await?;
            client.promote_member(id).await.map(drop)
        }
    }
}
