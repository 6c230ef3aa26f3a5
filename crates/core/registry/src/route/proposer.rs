//! Batches the commands of concurrent writers.
//!
//! A single command is sent to the leader at once. Commands that arrive while batches are in flight are collected, and
//! sent as one batch. They share a message, an append and a sync, so that the cost of a write falls with the load.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_consensus::{Applied, ProposeError, ProposedCommand};
use quorate_model::MemberId;
use quorate_trace::TraceContext;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout_at},
};

use crate::{TaskPolicy, Tasks, admission::BYTES_PER_WRITE, consensus_api::ConsensusApi, gather::gather};

/// Batches in flight to a leader. While this limit is reached, the next batch grows. Fewer delay small loads, and more
/// do not increase throughput.
const BATCHES_MAX: usize = 4;

/// The cost of a batch in ordinary writes, unless it consists of one costlier command. The storage writes about as many
/// entries at once, and their bytes fill a quarter of the longest message between members at most.
///
/// A writer that gives up returns its admission, while its command stays in the log. So the batches in flight must not
/// cost more than a member admits.
const BATCH_COST_MAX: usize = 1_024;

/// Commands in the channel to the driver, which has a queue of its own.
const WAITING_MAX: usize = 1_024;

/// How long a batch waits for its results even if its writers have given up: far longer than all admitted commands take.
/// With the limit of batches, this keeps a caller with short deadlines from building a backlog in the log.
const RESULT_WAIT_MIN: Duration = Duration::from_secs(3);

/// Sends commands to the leader in batches. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Proposer {
    proposals: mpsc::Sender<Proposal>,
}

type ProposeResult = Result<Applied, ProposeError>;

/// A command, and the writer that waits for its result.
#[derive(Debug)]
struct Proposal {
    leader: MemberId,
    command: ProposedCommand,
    /// In ordinary writes. At least 1.
    cost: usize,
    deadline: Instant,
    /// Set by the driver when it sends the command, or by the writer when it gives up. The first one wins: a command
    /// that its writer gave up is never sent.
    claimed: Arc<AtomicBool>,
    result: oneshot::Sender<ProposeResult>,
}

/// The task that sends the batches.
struct Driver<Q> {
    consensus: Q,
    proposals: mpsc::Receiver<Proposal>,
    waiting: VecDeque<Proposal>,
    /// The number of batches in flight to each leader.
    batches_in_flight: BTreeMap<MemberId, usize>,
}

/// Starts the task.
pub(crate) fn start(consensus: impl ConsensusApi, tasks: &Tasks) -> Proposer {
    let (proposer, driver) = pair(consensus);
    tasks.spawn("proposer", TaskPolicy::Essential, driver.run());
    proposer
}

fn pair<Q: ConsensusApi>(consensus: Q) -> (Proposer, Driver<Q>) {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let driver = Driver {
        consensus,
        proposals: receiver,
        waiting: VecDeque::new(),
        batches_in_flight: BTreeMap::new(),
    };
    (Proposer { proposals: sender }, driver)
}

// === impl Proposer ===

impl Proposer {
    /// Commits and applies a command on `leader`. Stops waiting for the result when `replaced` completes.
    pub(crate) async fn propose(
        &self,
        leader: MemberId,
        command: Bytes,
        cost: usize,
        time_left: Duration,
        replaced: impl Future<Output = ()>,
    ) -> ProposeResult {
        let deadline = Instant::now() + time_left;
        let claimed = Arc::new(AtomicBool::new(false));
        let (sender, receiver) = oneshot::channel();
        let cost = cost.max(command.len().div_ceil(BYTES_PER_WRITE));
        let command = ProposedCommand {
            bytes: command,
            trace: TraceContext::current(),
        };
        let proposal = Proposal {
            leader,
            command,
            cost,
            deadline,
            claimed: Arc::clone(&claimed),
            result: sender,
        };
        let result = async {
            self.proposals.send(proposal).await.ok()?;
            receiver.await.ok()
        };
        let (if_sent, if_not_sent) = tokio::select! {
            biased;
            result = timeout_at(deadline, result) => {
                if let Ok(Some(result)) = result {
                    return result;
                }
                // The time is over, or the driver has stopped.
                let problem = "the command was not committed in time, and may still be".to_owned();
                (ProposeError::OutcomeUnknown(problem), ProposeError::TimedOut)
            }
            () = replaced => (replaced_error(leader), ProposeError::NotLeader(None)),
        };
        let was_sent = claimed.swap(true, Ordering::AcqRel);
        Err(if was_sent { if_sent } else { if_not_sent })
    }
}

/// The error for a command that was sent to a leader which was replaced before it responded.
pub(super) fn replaced_error(leader: MemberId) -> ProposeError {
    ProposeError::OutcomeUnknown(format!("leader {leader} was replaced before it responded"))
}

// === impl Proposal ===

impl Proposal {
    /// Claims the command for sending. Its writer waits for the result from then on.
    fn claim(&self) -> bool {
        !self.result.is_closed() && !self.claimed.swap(true, Ordering::AcqRel)
    }

    fn complete(self, result: ProposeResult) {
        // The writer may have stopped waiting.
        let _ignored = self.result.send(result);
    }
}

// === impl Driver ===

impl<Q: ConsensusApi> Driver<Q> {
    async fn run(mut self) {
        let mut batches = FuturesUnordered::new();
        let mut received = Vec::new();
        loop {
            let blocked_leader = self.waiting.front().map(|proposal| proposal.leader);
            tokio::select! {
                count = self.proposals.recv_many(&mut received, WAITING_MAX) => {
                    if count == 0 {
                        return;
                    }
                    gather(&mut self.proposals, &mut received, WAITING_MAX).await;
                    self.waiting.extend(received.drain(..));
                    if self.waiting.len() > WAITING_MAX {
                        // While no batch completes, remove the commands of writers that gave up.
                        self.waiting.retain(|proposal| !proposal.result.is_closed());
                    }
                }
                Some(leader) = batches.next() => self.batch_finished(leader),
                () = leader_replaced(&self.consensus, blocked_leader) => self.reject_waiting(blocked_leader),
            }
            while let Some((leader, batch)) = self.next_batch() {
                *self.batches_in_flight.entry(leader).or_default() += 1;
                batches.push(propose(self.consensus.clone(), leader, batch));
            }
        }
    }

    fn batch_finished(&mut self, leader: MemberId) {
        if let Some(count) = self.batches_in_flight.get_mut(&leader) {
            *count -= 1;
            if *count == 0 {
                self.batches_in_flight.remove(&leader);
            }
        }
    }

    /// Rejects the commands for a member that is not the leader any more. Their writers find the next one.
    fn reject_waiting(&mut self, leader: Option<MemberId>) {
        for proposal in std::mem::take(&mut self.waiting) {
            if Some(proposal.leader) == leader {
                proposal.complete(Err(ProposeError::NotLeader(None)));
            } else {
                self.waiting.push_back(proposal);
            }
        }
    }

    /// The next batch, and the leader that it is for. None if no command is waiting, or the limit of batches in flight
    /// is reached.
    fn next_batch(&mut self) -> Option<(MemberId, Vec<Proposal>)> {
        loop {
            let has_capacity = |leader| {
                self.batches_in_flight
                    .get(&leader)
                    .is_none_or(|count| *count < BATCHES_MAX)
            };
            let mut leaders = self.waiting.iter().map(|proposal| proposal.leader);
            let leader = leaders.find(|leader| has_capacity(*leader))?;
            let mut batch = self.take(leader);
            batch.retain(Proposal::claim);
            if !batch.is_empty() {
                return Some((leader, batch));
            }
        }
    }

    /// Removes the first commands for this leader from the queue, up to the cost of a batch.
    fn take(&mut self, leader: MemberId) -> Vec<Proposal> {
        let mut taken = Vec::new();
        let mut cost = 0;
        let mut others = VecDeque::new();
        while let Some(proposal) = self.waiting.pop_front() {
            cost += proposal.cost;
            if cost > BATCH_COST_MAX && !taken.is_empty() {
                self.waiting.push_front(proposal);
                break;
            }
            if proposal.leader == leader {
                taken.push(proposal);
            } else {
                others.push_back(proposal);
            }
        }
        others.append(&mut self.waiting);
        self.waiting = others;
        taken
    }
}

/// Waits until another member than `leader` leads; for ever if no command is waiting.
async fn leader_replaced(consensus: &impl ConsensusApi, leader: Option<MemberId>) {
    match leader {
        Some(leader) => consensus.leader_changed(leader).await,
        None => std::future::pending().await,
    }
}

/// Sends a batch to `leader`, and distributes the results. Returns the leader.
async fn propose(consensus: impl ConsensusApi, leader: MemberId, batch: Vec<Proposal>) -> MemberId {
    let deadline = batch.iter().map(|proposal| proposal.deadline).max();
    let time_left = deadline.map_or(Duration::ZERO, |deadline| {
        deadline.saturating_duration_since(Instant::now())
    });
    let commands = batch.iter().map(|proposal| proposal.command.clone()).collect();
    let results = consensus
        .propose_all(leader, commands, time_left.max(RESULT_WAIT_MIN))
        .await;
    for (proposal, result) in batch.into_iter().zip(results) {
        proposal.complete(result);
    }
    leader
}

#[cfg(test)]
mod tests;
