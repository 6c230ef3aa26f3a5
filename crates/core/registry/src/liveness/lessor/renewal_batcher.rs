//! Batches renewals of clients and sends them to the leader.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_model::{LeaseId, Load, MemberId, Renewal};
use quorate_peers::PeerClient;
use quorate_peers::RenewalError;
use tokio::{
    sync::{mpsc, oneshot},
    task::yield_now,
    time::{Instant, sleep, timeout},
};

use super::{
    Shared, index_of,
    pacing::{self, PacedQueue},
};
use crate::{CallerKey, Error, Share, TaskPolicy, Tasks, backoff::LEADER_RETRY, gather::gather};

/// Requests that wait for a batch: some for each connection of a busy member.
const QUEUED_REQUESTS_MAX: usize = 16_384;

/// Batches that are sent at the same time. While the limit is reached, the next batches grow.
const BATCHES_MAX: usize = 4;

/// Leases of one batch, unless a single request is larger. The raft thread looks them up in a few milliseconds, and can
/// do other work between batches.
const BATCH_LEASES_MAX: usize = 8_192;

/// How long a batch is retried, with any leader: as long as clients wait for one renewal attempt with the default TTL.
const BATCH_TIMEOUT: Duration = Duration::from_millis(2_500);

/// How long one leader has to respond: a leader that hangs will soon be replaced.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Sends renewals to the leader in batches. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct RenewalBatcher {
    messages: mpsc::Sender<BatcherMessage>,
    paced: mpsc::Sender<RenewalRequest>,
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
    /// Limits the backlog. A request counts until it leaves, also if its client has stopped waiting.
    share: Arc<Share>,
}

/// The requests that wait for a batch. Callers take turns.
#[derive(Debug, Default)]
struct Backlog {
    /// The numbered requests of each caller in `turns`.
    by_caller: HashMap<CallerKey, VecDeque<(u64, RenewalRequest)>>,
    turns: VecDeque<CallerKey>,
    /// The numbers of all waiting requests.
    numbers: BTreeSet<u64>,
    last_number: u64,
    /// Each flush with the number of the last request before it.
    flushes: VecDeque<(u64, oneshot::Sender<()>)>,
}

/// Requests that are sent to the leader together.
#[derive(Default)]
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
    let (paced, paced_queue) = pacing::channel();
    tasks.spawn("renewals", TaskPolicy::Essential, run(shared, messages, paced_queue));
    RenewalBatcher {
        messages: sender,
        paced,
    }
}

// === impl RenewalBatcher ===

impl RenewalBatcher {
    /// Renews leases. Returns the result for each lease in the order of their ids.
    pub(super) async fn renew(
        &self,
        mut leases: Vec<(LeaseId, Option<Load>)>,
        share: &Arc<Share>,
        received_at: Duration,
        is_paced: bool,
    ) -> RenewalResult {
        sort_and_dedup(&mut leases);
        let (response, result) = oneshot::channel();
        let request = RenewalRequest {
            leases,
            received_at,
            response,
            share: Arc::clone(share),
        };
        if is_paced && let Ok(permit) = self.paced.try_reserve() {
            permit.send(request);
        } else {
            self.send_now(request)?;
        }
        result.await.map_err(|_| Error::stopping())?
    }

    fn send_now(&self, request: RenewalRequest) -> Result<(), Error> {
        let sent = self.messages.try_send(BatcherMessage::Renew(request));
        sent.map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => overloaded(format!("{QUEUED_REQUESTS_MAX} requests for renewals")),
            mpsc::error::TrySendError::Closed(_) => Error::stopping(),
        })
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

async fn run(shared: Arc<Shared>, mut messages: mpsc::Receiver<BatcherMessage>, mut paced: PacedQueue<RenewalRequest>) {
    let mut in_flight = FuturesUnordered::new();
    let mut received = Vec::new();
    let mut backlog = Backlog::default();
    loop {
        let can_receive = in_flight.len() < BATCHES_MAX;
        let mut is_due = false;
        tokio::select! {
            biased;
            () = paced.wait_due(&*shared.clock) => is_due = true,
            Some(()) = in_flight.next() => {}
            // Batches that complete in their first poll leave a backlog with nothing in flight.
            () = yield_now(), if can_receive && !backlog.turns.is_empty() => {}
            count = messages.recv_many(&mut received, QUEUED_REQUESTS_MAX), if can_receive => {
                if count == 0 {
                    return;
                }
                gather(&mut messages, &mut received, QUEUED_REQUESTS_MAX).await;
            }
        }
        if !backlog.turns.is_empty() {
            // New callers get their turn before the rest of the backlog.
            gather(&mut messages, &mut received, QUEUED_REQUESTS_MAX).await;
        }
        // Paced requests share any batch that leaves earlier, and come before a flush.
        if is_due || !received.is_empty() {
            for request in paced.drain() {
                backlog.add(BatcherMessage::Renew(request));
            }
        }
        for message in std::mem::take(&mut received) {
            backlog.add(message);
        }
        while in_flight.len() < BATCHES_MAX
            && let Some(batch) = backlog.next_batch()
        {
            in_flight.push(batch.deliver(&shared));
        }
        // The first poll of a batch stores its renewals if this member leads, so that they come before later messages.
        futures::future::poll_fn(|context| {
            while in_flight.poll_next_unpin(context) == Poll::Ready(Some(())) {}
            Poll::Ready(())
        })
        .await;
        backlog.complete_flushes();
    }
}

// === impl Backlog ===

impl Backlog {
    fn add(&mut self, message: BatcherMessage) {
        match message {
            BatcherMessage::Flush(flush) => self.flushes.push_back((self.last_number, flush)),
            BatcherMessage::Renew(request) => {
                let caller = request.share.caller();
                let requests = self.by_caller.entry(caller).or_default();
                if requests.is_empty() {
                    self.turns.push_back(caller);
                }
                self.last_number += 1;
                self.numbers.insert(self.last_number);
                requests.push_back((self.last_number, request));
            }
        }
    }

    /// Takes one request of each caller in turn, until the next one does not fit.
    fn next_batch(&mut self) -> Option<RenewalBatch> {
        let mut batch = RenewalBatch::default();
        while let Some(&caller) = self.turns.front()
            && let Some(requests) = self.by_caller.get_mut(&caller)
            && requests.front().is_some_and(|(_, request)| batch.has_room_for(request))
            && let Some((number, request)) = requests.pop_front()
        {
            batch.add(request);
            self.numbers.remove(&number);
            self.turns.pop_front();
            if requests.is_empty() {
                self.by_caller.remove(&caller);
            } else {
                self.turns.push_back(caller);
            }
        }
        sort_and_dedup(&mut batch.leases);
        (!batch.requests.is_empty()).then_some(batch)
    }

    /// Completes the flushes that no earlier request waits before.
    fn complete_flushes(&mut self) {
        let oldest = self.numbers.first().copied().unwrap_or(u64::MAX);
        let count = self.flushes.partition_point(|(number, _)| *number < oldest);
        for (_, flush) in self.flushes.drain(..count) {
            let _gone = flush.send(());
        }
    }
}

// === impl RenewalBatch ===

impl RenewalBatch {
    fn has_room_for(&self, request: &RenewalRequest) -> bool {
        self.requests.is_empty() || self.leases.len() + request.leases.len() <= BATCH_LEASES_MAX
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
            if shared.consensus.monitoring().is_isolated() && !shared.consensus.monitoring().can_call_leader() {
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
        PeerClient::new(&shared.consensus)
            .request_renewals(leader, &self.leases, age, time)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CallerLimit, Shares};

    fn limit() -> Arc<Shares> {
        Arc::new(Shares::new(CallerLimit::Renewals, 3, Arc::default()))
    }

    fn batches_of(requests: Vec<RenewalRequest>) -> Vec<RenewalBatch> {
        let mut backlog = Backlog::default();
        for request in requests {
            backlog.add(BatcherMessage::Renew(request));
        }
        std::iter::from_fn(|| backlog.next_batch()).collect()
    }

    fn without_loads(leases: &[u64]) -> Vec<(LeaseId, Option<Load>)> {
        leases.iter().map(|id| (LeaseId::new(*id), None)).collect()
    }

    fn request(leases: &[u64], received_ms: u64) -> RenewalRequest {
        RenewalRequest {
            leases: without_loads(leases),
            received_at: Duration::from_millis(received_ms),
            response: oneshot::channel().0,
            share: Arc::new(limit().acquire(CallerKey::Unknown, 0).unwrap()),
        }
    }

    #[test]
    fn batch_combines_requests_without_duplicates_and_has_the_latest_time() {
        let batches = batches_of(vec![request(&[3, 9], 5), request(&[1, 3], 8), request(&[9], 6)]);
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
        let batches = batches_of(requests.into());
        assert_eq!(
            batches[0].leases,
            with_loads(&[(1, Some(4)), (3, Some(2)), (9, Some(7))])
        );
    }

    #[test]
    fn batches_are_limited_in_size() {
        let many: Vec<u64> = (0..BATCH_LEASES_MAX as u64).collect();
        assert_eq!(
            batches_of(vec![request(&many, 1), request(&[1], 1), request(&[2], 1)]).len(),
            2
        );
    }

    #[test]
    fn renewal_overtakes_the_backlog_of_another_caller_but_a_flush_does_not() {
        let (mut backlog, (flush, mut flushed)) = (Backlog::default(), oneshot::channel());
        let many: Vec<u64> = (0..BATCH_LEASES_MAX as u64).collect();
        for _ in 0..3 {
            backlog.add(BatcherMessage::Renew(request(&many, 1)));
        }
        backlog.add(BatcherMessage::Flush(flush));
        backlog.add(BatcherMessage::Renew(request(&many, 2)));
        backlog.add(BatcherMessage::Renew(RenewalRequest {
            share: Arc::new(limit().acquire(CallerKey::Administrator, 0).unwrap()),
            ..request(&[1], 2)
        }));
        for expected in [(many.len(), false), (1, false), (many.len(), false), (many.len(), true)] {
            let batch = backlog.next_batch().unwrap();
            backlog.complete_flushes();
            assert_eq!((batch.leases.len(), flushed.try_recv().is_ok()), expected);
        }
    }

    #[tokio::test]
    async fn paced_renewal_is_sent_at_once_if_the_queue_is_full() {
        let ((messages, received), (paced, delayed)) = (mpsc::channel(9), mpsc::channel(1));
        let (batcher, share) = (RenewalBatcher { messages, paced }, request(&[], 0).share);
        for expected in [(1, 0), (1, 1)] {
            let mut renewing = Box::pin(batcher.renew(without_loads(&[1]), &share, Duration::ZERO, true));
            assert!(futures::poll!(&mut renewing).is_pending());
            assert_eq!((delayed.len(), received.len()), expected);
        }
    }

    #[tokio::test]
    async fn cancelled_renewals_count_until_they_leave_the_queue() {
        let (messages, mut received) = mpsc::channel(9);
        let (paced, _queue) = pacing::channel();
        let (batcher, limit) = (RenewalBatcher { messages, paced }, limit());
        let share = Arc::new(limit.acquire(CallerKey::Unknown, 2).unwrap());
        let mut renewing = Box::pin(batcher.renew(without_loads(&[1, 2]), &share, Duration::ZERO, false));
        assert!(futures::poll!(&mut renewing).is_pending());
        drop(renewing);
        drop(share);
        let refused = limit.acquire(CallerKey::Unknown, 2).unwrap_err();
        assert_eq!(refused.to_string(), "3 renewals in progress");
        drop(received.recv().await);
        limit.acquire(CallerKey::Unknown, 2).unwrap();
    }
}
