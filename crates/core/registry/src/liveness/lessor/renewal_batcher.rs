//! Batches renewals of clients and sends them to the leader.

use std::{collections::VecDeque, sync::Arc, task::Poll, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_consensus::RenewalError;
use quorate_model::{LeaseId, Load, MemberId, Renewal};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, sleep, timeout},
};

use super::{Shared, index_of};
use crate::{Error, TaskPolicy, Tasks, backoff::LEADER_RETRY, gather::gather};

/// Requests that wait for a batch: some for each connection of a busy member.
const QUEUED_REQUESTS_MAX: usize = 16_384;

/// Batches that are sent at the same time. While the limit is reached, the next batches grow.
const BATCHES_MAX: usize = 4;

/// Leases of one batch, unless a single request is larger. The raft thread looks them up in a few milliseconds, and can
/// do other work between batches.
const BATCH_LEASES_MAX: usize = 8_192;

/// Leases that wait for a response: as many as a cluster may have, renewed once. Some 8 MiB.
const QUEUED_LEASES_MAX: usize = 1 << 20;

/// How long a batch is retried, with any leader: as long as clients wait for one renewal attempt with the default TTL.
const BATCH_TIMEOUT: Duration = Duration::from_millis(2_500);

/// How long one leader has to respond: a leader that hangs will soon be replaced.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Sends renewals to the leader in batches. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct RenewalBatcher {
    messages: mpsc::Sender<BatcherMessage>,
    /// Permits for the leases that wait for a response.
    capacity: Arc<Semaphore>,
}

type RenewalResult = Result<Vec<(LeaseId, Renewal)>, Error>;

/// A message to the task.
#[derive(Debug)]
enum BatcherMessage {
    /// Renews leases.
    Renew(RenewalRequest),
    /// Completes when all earlier requests are being sent.
    Flush(oneshot::Sender<()>),
}

#[derive(Debug)]
struct RenewalRequest {
    leases: Vec<(LeaseId, Option<Load>)>,
    received_at: Duration,
    response: oneshot::Sender<RenewalResult>,
    _permit: OwnedSemaphorePermit,
}

/// Requests that are sent to the leader together.
struct RenewalBatch {
    requests: Vec<RenewalRequest>,
    /// The leases of all requests, in ascending order without duplicates, each with the load that was reported last.
    leases: Vec<(LeaseId, Option<Load>)>,
    /// When the latest request was received.
    received_at: Duration,
}

/// Starts the task that sends batches.
pub(super) fn start(shared: Arc<Shared>, tasks: &Tasks) -> RenewalBatcher {
    let (sender, messages) = mpsc::channel(QUEUED_REQUESTS_MAX);
    tasks.spawn("renewals", TaskPolicy::Essential, run(shared, messages));
    RenewalBatcher {
        messages: sender,
        capacity: Arc::new(Semaphore::new(QUEUED_LEASES_MAX)),
    }
}

// === impl RenewalBatcher ===

impl RenewalBatcher {
    /// Renews leases. Returns the result for each lease in the order of their ids.
    pub(super) async fn renew(&self, mut leases: Vec<(LeaseId, Option<Load>)>, received_at: Duration) -> RenewalResult {
        sort_and_dedup(&mut leases);
        let (response, result) = oneshot::channel();
        let count = u32::try_from(leases.len()).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.capacity).try_acquire_many_owned(count);
        let request = RenewalRequest {
            leases,
            received_at,
            response,
            _permit: permit.map_err(|_| overloaded(format!("renewals of {QUEUED_LEASES_MAX} leases")))?,
        };
        let sent = self.messages.try_send(BatcherMessage::Renew(request));
        sent.map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => overloaded(format!("{QUEUED_REQUESTS_MAX} requests for renewals")),
            mpsc::error::TrySendError::Closed(_) => Error::stopping(),
        })?;
        result.await.map_err(|_| Error::stopping())?
    }

    /// Waits until all earlier renewals are being sent to the leader or, if this member leads, are in its table.
    pub(super) async fn flush(&self) {
        let (flushed, wait_flushed) = oneshot::channel();
        if self.messages.send(BatcherMessage::Flush(flushed)).await.is_ok() {
            let _gone = wait_flushed.await;
        }
    }
}

/// Sorts leases and removes duplicates. Each lease retains the load that was reported last.
fn sort_and_dedup(leases: &mut Vec<(LeaseId, Option<Load>)>) {
    leases.sort_by_key(|(id, _)| *id);
    leases.dedup_by(|(id, load), (previous, previous_load)| {
        let is_same = id == previous;
        if is_same {
            *previous_load = load.or(*previous_load);
        }
        is_same
    });
}

fn overloaded(what: String) -> Error {
    Error::Overloaded {
        what,
        retry_after: ATTEMPT_TIMEOUT,
    }
}

async fn run(shared: Arc<Shared>, mut messages: mpsc::Receiver<BatcherMessage>) {
    let mut in_flight = FuturesUnordered::new();
    let mut flushes: VecDeque<oneshot::Sender<()>> = VecDeque::new();
    let mut received = Vec::new();
    let mut waiting: VecDeque<RenewalBatch> = VecDeque::new();
    loop {
        let can_receive = in_flight.len() < BATCHES_MAX && waiting.is_empty();
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => {}
            count = messages.recv_many(&mut received, QUEUED_REQUESTS_MAX), if can_receive => {
                if count == 0 {
                    return;
                }
                gather(&mut messages, &mut received, QUEUED_REQUESTS_MAX).await;
            }
        }
        let (requests, new_flushes) = split(std::mem::take(&mut received));
        waiting.extend(RenewalBatch::from_requests(requests));
        flushes.extend(new_flushes);
        while in_flight.len() < BATCHES_MAX
            && let Some(batch) = waiting.pop_front()
        {
            in_flight.push(batch.deliver(&shared));
        }
        // The first poll of a batch stores its renewals if this member leads, so that they come before later messages.
        futures::future::poll_fn(|context| {
            while in_flight.poll_next_unpin(context) == Poll::Ready(Some(())) {}
            Poll::Ready(())
        })
        .await;
        if waiting.is_empty() {
            for flush in flushes.drain(..) {
                let _gone = flush.send(());
            }
        }
    }
}

fn split(messages: Vec<BatcherMessage>) -> (Vec<RenewalRequest>, Vec<oneshot::Sender<()>>) {
    let (mut requests, mut flushes) = (Vec::new(), Vec::new());
    for message in messages {
        match message {
            BatcherMessage::Renew(request) => requests.push(request),
            BatcherMessage::Flush(flush) => flushes.push(flush),
        }
    }
    (requests, flushes)
}

// === impl RenewalBatch ===

impl RenewalBatch {
    /// Combines requests into as few batches as the limit allows.
    fn from_requests(requests: Vec<RenewalRequest>) -> Vec<Self> {
        let mut batches: Vec<Self> = Vec::new();
        for request in requests {
            let fits = |last: &&mut Self| last.leases.len() + request.leases.len() <= BATCH_LEASES_MAX;
            if let Some(last) = batches.last_mut().filter(fits) {
                last.add(request);
                continue;
            }
            let mut batch = Self {
                requests: Vec::new(),
                leases: Vec::new(),
                received_at: Duration::ZERO,
            };
            batch.add(request);
            batches.push(batch);
        }
        for batch in &mut batches {
            sort_and_dedup(&mut batch.leases);
        }
        batches
    }

    fn add(&mut self, request: RenewalRequest) {
        self.leases.extend_from_slice(&request.leases);
        self.received_at = self.received_at.max(request.received_at);
        self.requests.push(request);
    }

    /// Sends the batch to the leader and passes the results to its requests.
    async fn deliver(self, shared: &Shared) {
        let result = self.send_with_retries(shared).await;
        for request in self.requests {
            let request_result = result.as_ref().map_err(Clone::clone).map(|renewals| {
                let renewal = |(id, _): &(LeaseId, Option<Load>)| {
                    let index = index_of(&self.leases, *id)?;
                    Some((*id, *renewals.get(index)?))
                };
                request.leases.iter().filter_map(renewal).collect()
            });
            // The client may have disconnected.
            let _gone = request.response.send(request_result);
        }
    }

    /// Sends the batch until a leader responds or the time is up.
    async fn send_with_retries(&self, shared: &Shared) -> Result<Vec<Renewal>, Error> {
        let until = Instant::now() + BATCH_TIMEOUT;
        let mut backoff = LEADER_RETRY;
        let mut hint: Option<MemberId> = None;
        loop {
            if shared.consensus.is_isolated() && !shared.consensus.can_call_leader() {
                let problem = "this member is cut off from the majority".to_owned();
                return Err(Error::NoQuorum { problem });
            }
            let left = until.saturating_duration_since(Instant::now());
            let problem = match hint.take().or_else(|| shared.consensus.leader()) {
                None => {
                    let _in_time = timeout(left, shared.consensus.wait_leader()).await;
                    "there is no leader".to_owned()
                }
                Some(leader) => match self.send_to(shared, leader, left.min(ATTEMPT_TIMEOUT)).await {
                    Ok(renewals) => return Ok(renewals),
                    Err(RenewalError::NotLeader(next)) => {
                        hint = next;
                        format!("member {leader} is not the leader")
                    }
                    Err(RenewalError::Unknown(problem)) => problem,
                },
            };
            let pause = backoff.next_delay();
            if until.saturating_duration_since(Instant::now()) <= pause {
                return Err(Error::NoQuorum { problem });
            }
            sleep(pause).await;
        }
    }

    async fn send_to(&self, shared: &Shared, leader: MemberId, time: Duration) -> Result<Vec<Renewal>, RenewalError> {
        let age = shared.clock.now().saturating_sub(self.received_at);
        if leader == shared.consensus.identity().member_id {
            return shared.renew_as_leader(self.leases.clone(), age, time).await;
        }
        shared.consensus.request_renewals(leader, &self.leases, age, time).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without_loads(leases: &[u64]) -> Vec<(LeaseId, Option<Load>)> {
        leases.iter().map(|id| (LeaseId::new(*id), None)).collect()
    }

    fn request(leases: &[u64], received_ms: u64) -> RenewalRequest {
        RenewalRequest {
            leases: without_loads(leases),
            received_at: Duration::from_millis(received_ms),
            response: oneshot::channel().0,
            _permit: Arc::new(Semaphore::new(1)).try_acquire_many_owned(0).unwrap(),
        }
    }

    #[test]
    fn batch_combines_requests_without_duplicates_and_has_the_latest_time() {
        let batches = RenewalBatch::from_requests(vec![request(&[3, 9], 5), request(&[1, 3], 8), request(&[9], 6)]);
        let [batch] = &*batches else {
            panic!("expected a single batch");
        };
        assert_eq!(batch.leases, without_loads(&[1, 3, 9]));
        assert_eq!(batch.received_at, Duration::from_millis(8));
        assert_eq!(batch.requests.len(), 3);
    }

    #[test]
    fn last_reported_load_wins_and_missing_loads_do_not_clear_it() {
        let with_loads = |leases: &[(u64, Option<u32>)]| -> Vec<_> {
            let with_load =
                |(id, load): &(u64, Option<u32>)| (LeaseId::new(*id), load.map(|load| load.try_into().unwrap()));
            leases.iter().map(with_load).collect()
        };
        let requests = [
            with_loads(&[(3, Some(9)), (9, None)]),
            with_loads(&[(3, Some(2)), (9, Some(7)), (1, Some(5))]),
            with_loads(&[(9, None), (1, Some(4)), (1, None)]),
        ];
        let requests = requests.map(|leases| RenewalRequest {
            leases,
            ..request(&[], 0)
        });
        let batches = RenewalBatch::from_requests(requests.into());
        assert_eq!(
            batches[0].leases,
            with_loads(&[(1, Some(4)), (3, Some(2)), (9, Some(7))])
        );
    }

    #[test]
    fn batches_are_limited_in_size() {
        let many: Vec<u64> = (0..BATCH_LEASES_MAX as u64).collect();
        assert_eq!(
            RenewalBatch::from_requests(vec![request(&many, 1), request(&[1], 1), request(&[2], 1)]).len(),
            2
        );
    }

    #[tokio::test]
    async fn renewals_beyond_the_capacity_are_refused() {
        let (messages, mut received) = mpsc::channel(9);
        let capacity = Arc::new(Semaphore::new(3));
        let batcher = RenewalBatcher { messages, capacity };
        let mut first = Box::pin(batcher.renew(without_loads(&[1, 2]), Duration::ZERO));
        assert!(futures::poll!(&mut first).is_pending());
        let refused = batcher.renew(without_loads(&[3, 4]), Duration::ZERO).await;
        assert!(matches!(refused, Err(Error::Overloaded { .. })), "{refused:?}");
        let Some(BatcherMessage::Renew(RenewalRequest {
            response,
            _permit: permit,
            ..
        })) = received.recv().await
        else {
            panic!("expected a renewal request");
        };
        response.send(Ok(Vec::new())).unwrap();
        assert_eq!(first.await.unwrap(), []);
        drop(permit);
        assert!(futures::poll!(Box::pin(batcher.renew(without_loads(&[3, 4]), Duration::ZERO))).is_pending());
    }
}
