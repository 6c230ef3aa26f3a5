//! Asynchronous operations of a watch stream: subscriptions that wait for this member to catch up, and requests for
//! progress markers.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
};

use futures::{
    StreamExt as _,
    future::{AbortHandle, Abortable, Aborted, BoxFuture, FutureExt as _},
    stream::FuturesUnordered,
};
use quorate_model::{ResumePoint, SubscriptionId, VisibleTarget};

use super::catch_up::{CatchUp, FreshnessMark, SubscriptionStart};
use crate::consensus_api::ConsensusApi;

/// Aborted operations that may remain in the queue, beside twice as many as are pending. They are few, so that one
/// cleanup is fast.
const ABORTED_MAX: usize = 64;

/// The pending operations of a stream.
#[derive(Debug)]
pub(super) struct PendingOperations<Q> {
    catch_up: CatchUp<Q>,
    in_progress: FuturesUnordered<Abortable<BoxFuture<'static, CompletedOperation>>>,
    /// Completed operations that were not returned yet: at most as many as were pending.
    completed: VecDeque<CompletedOperation>,
    /// The pending subscriptions. The limit of subscriptions applies to them.
    subscriptions: BTreeMap<SubscriptionId, AbortHandle>,
    /// The requests for progress markers since the last barrier started.
    progress_requests: ProgressRequests,
    /// Whether a barrier is running. A stream runs one at a time.
    is_confirming: bool,
    /// Whether regular progress markers are waiting for the hub.
    is_measuring: bool,
}

/// Subscriptions that need a progress marker; `None` stands for all of them.
type ProgressRequests = BTreeSet<Option<SubscriptionId>>;

/// A completed operation.
#[derive(Debug)]
pub(super) enum CompletedOperation {
    /// A subscription can start, or has failed.
    Subscription {
        id: SubscriptionId,
        watched: Box<VisibleTarget>,
        start: SubscriptionStart,
    },
    /// A quorum has confirmed the revision of the cluster, and the hub has reached it.
    Confirmed {
        requests: ProgressRequests,
        freshness: FreshnessMark,
    },
    /// The hub has reached the revision that readers saw when regular progress markers were due.
    Measured(FreshnessMark),
}

// === impl PendingOperations ===

impl<Q: ConsensusApi> PendingOperations<Q> {
    pub(super) fn new(catch_up: CatchUp<Q>) -> Self {
        Self {
            catch_up,
            in_progress: FuturesUnordered::new(),
            completed: VecDeque::new(),
            subscriptions: BTreeMap::new(),
            progress_requests: ProgressRequests::new(),
            is_confirming: false,
            is_measuring: false,
        }
    }

    /// The number of pending subscriptions.
    pub(super) fn len(&self) -> usize {
        self.subscriptions.len()
    }

    /// The number of operations in the queue, including aborted ones.
    pub(super) fn in_progress(&self) -> usize {
        self.in_progress.len()
    }

    pub(super) fn contains(&self, id: SubscriptionId) -> bool {
        self.subscriptions.contains_key(&id)
    }

    /// Waits until a subscription can start: at the revision `from`, or with a snapshot.
    pub(super) fn add(&mut self, id: SubscriptionId, watched: VisibleTarget, from: Option<ResumePoint>) {
        self.drain_aborted();
        let catch_up = self.catch_up.clone();
        let watched = Box::new(watched);
        let handle = self.start(async move {
            let start = match from {
                Some(from) => catch_up.wait_for_revision(from).await,
                None => catch_up.wait_until_current().await,
            };
            CompletedOperation::Subscription { id, watched, start }
        });
        self.subscriptions.insert(id, handle);
    }

    /// Cancels a pending subscription and its requests. Returns false if it was not pending.
    pub(super) fn remove(&mut self, id: SubscriptionId) -> bool {
        self.progress_requests.remove(&Some(id));
        let pending = self.subscriptions.remove(&id);
        if let Some(handle) = &pending {
            handle.abort();
            self.completed.retain(
                |completed| !matches!(completed, CompletedOperation::Subscription { id: other, .. } if *other == id),
            );
        }
        pending.is_some()
    }

    /// Removes aborted operations from the queue. Usually, `next` does that. A client that subscribes and unsubscribes
    /// without a pause prevents it, because its requests have priority.
    fn drain_aborted(&mut self) {
        if self.in_progress() <= 2 * self.len() + ABORTED_MAX {
            return;
        }
        // No result is lost: the next call of `next` polls all operations again.
        while let Some(Some(completed)) = self.in_progress.next().now_or_never() {
            self.completed.extend(completed);
        }
    }

    /// Requests a progress marker for one or all subscriptions, after a barrier. Requests during a barrier wait for the
    /// next one.
    pub(super) fn request_progress(&mut self, id: Option<SubscriptionId>) {
        self.progress_requests.insert(id);
        if !self.is_confirming {
            self.start_confirmation();
        }
    }

    fn start_confirmation(&mut self) {
        self.is_confirming = !self.progress_requests.is_empty();
        if self.is_confirming {
            let requests = mem::take(&mut self.progress_requests);
            let confirmed = self.catch_up.clone().confirm_freshness();
            self.start(confirmed.map(|freshness| CompletedOperation::Confirmed { requests, freshness }));
        }
    }

    /// Schedules regular progress markers for when the hub has reached the revision that readers see.
    pub(super) fn schedule_progress(&mut self) {
        if !mem::replace(&mut self.is_measuring, true) {
            self.start(self.catch_up.clone().hub_freshness().map(CompletedOperation::Measured));
        }
    }

    fn start(&self, operation: impl Future<Output = CompletedOperation> + Send + 'static) -> AbortHandle {
        let (handle, registration) = AbortHandle::new_pair();
        self.in_progress.push(Abortable::new(operation.boxed(), registration));
        handle
    }

    /// Waits for the next completed operation. Returns none if nothing is pending. Cancel-safe.
    pub(super) async fn next(&mut self) -> Option<CompletedOperation> {
        loop {
            let completed = match self.completed.pop_front() {
                Some(completed) => completed,
                None => match self.in_progress.next().await? {
                    Ok(completed) => completed,
                    // Aborted operations have no result.
                    Err(Aborted) => continue,
                },
            };
            match &completed {
                CompletedOperation::Subscription { id, .. } => drop(self.subscriptions.remove(id)),
                CompletedOperation::Confirmed { .. } => self.start_confirmation(),
                CompletedOperation::Measured(_) => self.is_measuring = false,
            }
            return Some(completed);
        }
    }
}
