//! Rounds: the leader appends the commands of all proposers together, one round after the other.
//!
//! A round costs each member messages, wake-ups and a sync, however many commands it contains. So commands wait while
//! the previous round is in flight: the busier the members are, the longer a round takes, and the more commands share
//! the next one. A command that arrives alone does not wait.
//!
//! Commands wait only for a limited time, so rounds overlap if the disk or the network is slow. A large round is
//! followed by a pause, so that its writers can join the next one. The commit index waits for the next round if
//! commands are waiting; otherwise it is sent at once, because the watchers at followers wait for it.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{Stream, StreamExt as _, TryStreamExt as _, future::poll_fn, stream};
use openraft::{
    AsyncRuntime as _,
    errors::ClientWriteError,
    raft::{AppendEntriesRequest, WriteOption},
};
use quorate_storage::Log;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    task::JoinHandle,
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    error::ProposeError,
    runtime::NodeRuntime,
    state_machine::QuorateRaft,
    type_config::{Applied, EncodedCommand, TypeConfig, member_id},
};

/// How long a round waits for the previous one. With a slow disk or network, rounds overlap after this time.
/// Members that are busy complete a round sooner.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// A round with this many commands is followed by a pause of half its duration. Its writers are likely to send more, and
/// would just miss a round that starts at once.
const LARGE_ROUND: usize = 16;

/// The resolution of timers. A shorter pause would take longer than its round.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Proposals that wait for a round; further proposers wait to add theirs. Each member sends a few at a time.
const PROPOSALS_MAX: usize = 1_024;

type Outcomes = Vec<Result<Applied, ProposeError>>;

/// Adds commands to the next round. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Rounds {
    proposals: mpsc::Sender<Proposal>,
    next: Arc<NextRound>,
}

/// Tells the replication streams whether another round follows the entries that they have sent.
#[derive(Debug)]
pub(crate) struct NextRound {
    log: Log,
    /// Proposals that wait for the round.
    proposals: AtomicUsize,
    /// Whether a pause may precede the round. The commit index does not wait for that.
    follows_pause: AtomicBool,
    started: Notify,
}

#[derive(Debug)]
struct Proposal {
    commands: Vec<EncodedCommand>,
    outcomes: oneshot::Sender<Outcomes>,
}

#[derive(Debug)]
struct StartedRound {
    at: Instant,
    is_large: bool,
    finished: JoinHandle<Instant>,
}

// === impl Rounds ===

impl Rounds {
    /// Starts the task on the runtime of raft. It ends with the last clone of the result.
    pub(crate) fn start(raft: QuorateRaft, next: Arc<NextRound>) -> Self {
        let (proposals, waiting) = mpsc::channel(PROPOSALS_MAX);
        drop(NodeRuntime::spawn(run(raft, waiting, Arc::clone(&next))));
        Self { proposals, next }
    }

    /// Appends the commands with the next round, and returns their outcomes in the same order. `None` if raft has
    /// stopped.
    pub(crate) async fn write(&self, commands: Vec<EncodedCommand>) -> Option<Outcomes> {
        let (outcomes, received) = oneshot::channel();
        let place = self.proposals.reserve().await.ok()?;
        self.next.proposals.fetch_add(1, Ordering::Relaxed);
        place.send(Proposal { commands, outcomes });
        received.await.ok()
    }
}

async fn run(raft: QuorateRaft, mut waiting: mpsc::Receiver<Proposal>, next: Arc<NextRound>) {
    let mut round = Vec::new();
    let mut previous: Option<StartedRound> = None;
    while waiting.recv_many(&mut round, PROPOSALS_MAX).await > 0 {
        // Only now, so that a single writer needs no timer: starting a short one costs two system calls.
        if let Some(previous) = previous.take() {
            previous.wait().await;
        }
        while round.len() < PROPOSALS_MAX
            && let Ok(proposal) = waiting.try_recv()
        {
            round.push(proposal);
        }
        let mut commands = Vec::new();
        let mut proposers = Vec::new();
        for proposal in round.drain(..) {
            proposers.push((proposal.commands.len(), proposal.outcomes));
            commands.extend(proposal.commands);
        }
        let is_large = commands.len() >= LARGE_ROUND;
        let responses = raft.client_write_many(commands, WriteOption::default()).await;
        next.follows_pause.store(is_large, Ordering::Relaxed);
        next.proposals.fetch_sub(proposers.len(), Ordering::Relaxed);
        next.started.notify_waiters();
        let Ok(responses) = responses else { continue };
        let mut outcomes = responses.map_ok(|response| {
            let no_command = || ProposeError::OutcomeUnknown("the entry contains no command".to_owned());
            response.map_err(write_error)?.response.ok_or_else(no_command)
        });
        let finished = NodeRuntime::spawn(async move {
            for (count, proposer) in proposers {
                let Ok(outcomes) = outcomes.by_ref().take(count).try_collect().await else {
                    break;
                };
                // The proposer may have stopped waiting.
                let _ignored = proposer.send(outcomes);
            }
            Instant::now()
        });
        previous = Some(StartedRound {
            at: Instant::now(),
            is_large,
            finished,
        });
    }
}

fn write_error(error: ClientWriteError<TypeConfig>) -> ProposeError {
    match error {
        ClientWriteError::ForwardToLeader(forward) => ProposeError::NotLeader(member_id(forward.leader_id)),
        ClientWriteError::LogEntryDiscarded(_) => {
            ProposeError::OutcomeUnknown("the leader changed before it was committed".to_owned())
        }
        ClientWriteError::ChangeMembershipError(error) => ProposeError::Refused(error.to_string()),
        ClientWriteError::PreconditionFailed(error) => ProposeError::Refused(error.to_string()),
    }
}

// === impl StartedRound ===

impl StartedRound {
    /// Waits until the next round may start.
    async fn wait(self) {
        let latest = self.at + WAIT_MAX;
        let finished = timeout_at(latest, self.finished).await.ok().and_then(Result::ok);
        let end = finished.unwrap_or(latest).min(latest);
        let pause = end.saturating_duration_since(self.at) / 2;
        if self.is_large && pause >= PAUSE_MIN && Instant::now() < end + pause {
            sleep_until(end + pause).await;
        }
    }
}

// === impl NextRound ===

impl NextRound {
    pub(crate) fn new(log: Log) -> Arc<Self> {
        Arc::new(Self {
            log,
            proposals: AtomicUsize::new(0),
            follows_pause: AtomicBool::new(false),
            started: Notify::new(),
        })
    }

    fn is_imminent(&self) -> bool {
        self.proposals.load(Ordering::Relaxed) > 0 && !self.follows_pause.load(Ordering::Relaxed)
    }

    /// Returns the requests of a replication stream, without the requests that would only announce a commit index which
    /// the next round announces too.
    ///
    /// Raft creates a request when the stream is polled. So the stream is not polled while it has sent the whole log
    /// and a round is about to start.
    pub(crate) fn merge_commits<S>(self: Arc<Self>, requests: S) -> impl Stream<Item = S::Item>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    {
        stream::unfold((self, requests, None), async |(this, mut requests, sent)| {
            let request = loop {
                let mut started = pin!(this.started.notified());
                let polled = poll_fn(|cx| {
                    if this.is_imminent() && sent.is_some() && sent == this.log.last() {
                        return started.as_mut().poll(cx).map(|()| None);
                    }
                    requests.poll_next_unpin(cx).map(Some)
                });
                if let Some(request) = polled.await {
                    break request?;
                }
            };
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            Some((request, (this, requests, last.map(|log_id| log_id.index))))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_large_round_is_followed_by_a_limited_pause() {
        for (is_large, round_ms, wait_ms) in [
            (false, 6, 6),
            (true, 6, 9),
            (true, 1, 1),
            (false, 90, 10),
            (true, 90, 15),
        ] {
            let at = Instant::now();
            let finished = NodeRuntime::spawn(async move {
                sleep_until(at + Duration::from_millis(round_ms)).await;
                Instant::now()
            });
            StartedRound { at, is_large, finished }.wait().await;
            assert_eq!(at.elapsed(), Duration::from_millis(wait_ms), "large: {is_large}");
        }
    }
}
