//! Batches requests for read indexes: one request to the leader serves all reads that were waiting when it was sent.
//!
//! A read uses only a request that starts after its arrival. Reads that arrive during a request wait for the next one.
//! One request at a time is best: a second concurrent one would only split the reads that can share a request.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{Confirmation, ReadIndexError};
use quorate_model::{Clock, MemberId};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::{Error, Limits, TaskPolicy, Tasks, consensus_api::ConsensusApi, gather::gather};

/// The timeout of one request. A dead leader does not respond, and the next request may reach its successor.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Queues reads for the next request.
#[derive(Debug, Clone)]
pub(crate) struct ReadIndexBatcher {
    waiting: mpsc::Sender<oneshot::Sender<ReadIndexResult>>,
    limits: Limits,
}

/// The result of a request.
type ReadIndexResult = Result<Confirmation, ReadIndexError>;

/// The reason why a read got no read index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BatcherError {
    /// This request failed. The next one may succeed.
    Unconfirmed(ReadIndexError),
    /// The queue is full.
    Overloaded(Error),
    /// The task has stopped.
    Stopped,
}

/// The task that sends the requests.
struct Driver<Q> {
    consensus: Q,
    clock: Arc<dyn Clock>,
    waiting: mpsc::Receiver<oneshot::Sender<ReadIndexResult>>,
    /// The leader, according to the last member that responded.
    hint: Option<MemberId>,
}

/// Starts the task.
pub(crate) fn start(
    consensus: impl ConsensusApi,
    clock: Arc<dyn Clock>,
    limits: Limits,
    tasks: &Tasks,
) -> ReadIndexBatcher {
    let (sender, receiver) = mpsc::channel(limits.reads_waiting_max);
    let driver = Driver {
        consensus,
        clock,
        waiting: receiver,
        hint: None,
    };
    tasks.spawn("read-index", TaskPolicy::Essential, driver.run());
    ReadIndexBatcher {
        waiting: sender,
        limits,
    }
}

// === impl ReadIndexBatcher ===

impl ReadIndexBatcher {
    /// Waits for the result of the next request that starts.
    pub(crate) async fn next_index(&self) -> Result<Confirmation, BatcherError> {
        let (sender, receiver) = oneshot::channel();
        self.waiting.try_send(sender).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => self.overloaded(),
            mpsc::error::TrySendError::Closed(_) => BatcherError::Stopped,
        })?;
        let result = receiver.await.map_err(|_| BatcherError::Stopped)?;
        result.map_err(BatcherError::Unconfirmed)
    }

    fn overloaded(&self) -> BatcherError {
        BatcherError::Overloaded(Error::Overloaded {
            what: format!("{} linearizable reads", self.limits.reads_waiting_max),
            retry_after: self.limits.overload_retry_after,
        })
    }
}

// === impl Driver ===

impl<Q: ConsensusApi> Driver<Q> {
    async fn run(mut self) {
        let mut readers = Vec::new();
        while self.wait_for_readers(&mut readers).await {
            let result = self.request_index().await;
            for reader in readers.drain(..) {
                // The reader may have stopped waiting.
                let _ = reader.send(result.clone());
            }
        }
    }

    /// Waits for a reader, and takes all waiting ones. Returns false if there will be no more.
    async fn wait_for_readers(&mut self, readers: &mut Vec<oneshot::Sender<ReadIndexResult>>) -> bool {
        let max = self.waiting.max_capacity();
        if self.waiting.recv_many(readers, max).await == 0 {
            return false;
        }
        gather(&mut self.waiting, readers, max).await;
        true
    }

    async fn request_index(&mut self) -> ReadIndexResult {
        let Some(leader) = self.hint.take().or_else(|| self.consensus.leader()) else {
            return Err(ReadIndexError::NotLeader(None));
        };
        let as_of = self.clock.now();
        let response = timeout(REQUEST_TIMEOUT, self.consensus.read_index(leader, REQUEST_TIMEOUT)).await;
        let result = response.unwrap_or_else(|_| {
            let problem = format!("leader {leader} has not responded in time");
            Err(ReadIndexError::Unconfirmed(problem))
        });
        if let Err(ReadIndexError::NotLeader(hint)) = result {
            self.hint = hint;
        }
        Ok(Confirmation { index: result?, as_of })
    }
}
