//! Watch streams of clients.

mod access;
mod catch_up;
mod cut_off;
mod keys;
mod loads;
mod pending;
pub(crate) mod requests;
#[cfg(test)]
mod tests;
mod topic_shares;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use quorate_consensus::Consensus;
use quorate_model::{
    Clock, Epoch, ResetReason, ResumePoint, Revision, SubscriptionId, VisibleTarget, WatchTarget, client_bounds,
};
use quorate_watch::{
    AckBeyondSent, Batch, Delivery, Hub, SessionUpdate, SnapshotRequest, StateSnapshot, SubscribeError, WatchSession,
};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

use crate::{CallerRegistry, Error, Share, Watching, catalog::selection::watched_instances, read::Reader};
use access::WatchAccess;
use catch_up::{CatchUp, FreshnessMark};
use loads::LoadSubscriptions;
use pending::{CompletedOperation, PendingOperations};

pub(crate) use cut_off::CutOff;
pub use keys::{KeyWatch, KeyWatchUpdate};
pub(crate) use loads::LoadTopics;
pub use loads::{LoadChange, LoadChanges};
pub use quorate_watch::Watcher;
pub(crate) use topic_shares::TopicShares;

/// The retry delay when there is no capacity for a state snapshot: about as long as the transfer of a large one takes.
const STATE_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The retry delay when there are too many topics: clients connect and disconnect slowly.
const TOPIC_RETRY_AFTER: Duration = Duration::from_secs(10);

/// The progress timers of all streams expire on a common grid with this many steps in an interval. A burst of markers
/// costs far less than a wake-up for each stream, and one that is this small hardly delays changes.
const PROGRESS_STEPS: u32 = 30;

/// An update for a client.
#[derive(Debug)]
pub enum WatchUpdate {
    /// All changes of one revision.
    Batch(SubscriptionId, Arc<Batch>),
    /// A snapshot of the whole state, which replaces the client's state.
    Reset(SubscriptionId, ResetReason, Delivery),
    /// All changes up to a revision have been sent.
    Progress {
        /// The subscription.
        id: SubscriptionId,
        /// The epoch.
        epoch: Epoch,
        /// The revision.
        revision: Revision,
        /// The maximum staleness of that revision, if it is known.
        staleness: Option<Duration>,
    },
    /// Changed loads.
    Loads(SubscriptionId, Arc<LoadChanges>),
    /// A subscription failed, and has ended.
    Refused(SubscriptionId, Error),
    /// The watcher has no valid token any more. The stream has to end.
    Revoked(Error),
}

/// A watch stream of a client. Dropping it without [`WatchStream::close`] counts as a disconnect.
pub struct WatchStream {
    session: WatchSession,
    hub: Hub,
    consensus: Consensus,
    /// Batches that were pulled from the session and not returned yet.
    batches: VecDeque<(SubscriptionId, Arc<Batch>)>,
    loads: LoadSubscriptions,
    /// The next update of loads.
    load_update: Option<(SubscriptionId, Arc<LoadChanges>)>,
    catch_up: CatchUp<Consensus>,
    pending: PendingOperations<Consensus>,
    progress_timer: Interval,
    /// The freshness of the member when progress markers were requested last.
    freshness_mark: FreshnessMark,
    access: WatchAccess,
    /// Keeps the client among the present callers of each subscription, and retains the share of its topic.
    watching: BTreeMap<SubscriptionId, (Option<Watching>, Arc<Share>)>,
    /// The subscriptions of mirrors.
    mirrors: BTreeSet<SubscriptionId>,
    /// Subscriptions that have ended because the watcher lost permissions.
    narrowed: VecDeque<(SubscriptionId, Error)>,
    /// Whether the client sends no more requests, but still receives updates.
    is_one_way: bool,
    /// Its part of the member's limit of watch streams.
    _share: Share,
}

/// The dependencies of a watch stream.
pub(crate) struct Parts {
    pub(crate) consensus: Consensus,
    pub(crate) reader: Reader<Consensus>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) loads: Arc<LoadTopics>,
    pub(crate) caller: CallerRegistry,
    pub(crate) share: Share,
}

// === impl WatchStream ===

impl WatchStream {
    pub(crate) fn new(session: WatchSession, parts: Parts) -> Self {
        let Parts {
            consensus,
            reader,
            clock,
            loads,
            caller,
            share,
        } = parts;
        let hub = consensus.hub().clone();
        let catch_up = CatchUp::new(reader, hub.clone(), clock);
        let interval = Duration::from_millis(quorate_model::limits::PROGRESS_MS_DEFAULT);
        Self {
            session,
            hub,
            consensus,
            batches: VecDeque::new(),
            loads: LoadSubscriptions::new(loads),
            load_update: None,
            pending: PendingOperations::new(catch_up.clone()),
            progress_timer: progress_timer(interval, caller.clock().now()),
            freshness_mark: catch_up.freshness_mark(),
            catch_up,
            access: WatchAccess::new(caller),
            watching: BTreeMap::new(),
            mirrors: BTreeSet::new(),
            narrowed: VecDeque::new(),
            is_one_way: false,
            _share: share,
        }
    }

    /// Sets the interval of progress markers.
    pub fn set_progress_interval(&mut self, interval: Duration) {
        self.progress_timer = progress_timer(interval, self.access.caller().clock().now());
    }

    /// Whether a subscription exists or is pending.
    pub fn is_subscribed(&self, id: SubscriptionId) -> bool {
        self.pending.contains(id) || self.session.contains(id)
    }

    /// Whether any subscription exists or is pending.
    pub fn has_subscriptions(&self) -> bool {
        self.session.len() + self.pending.len() > 0
    }

    /// Subscribes: resumes at `from`, or starts with a snapshot. The subscription only contains services that the
    /// caller may read. It contains the loads of the instances if `with_loads` is set.
    pub async fn subscribe(
        &mut self,
        id: SubscriptionId,
        watched: WatchTarget,
        from: Option<ResumePoint>,
        with_loads: bool,
        is_mirror: bool,
    ) -> Result<(), Error> {
        let readable = self.access.authorize(&watched.scope).await?;
        let watched = VisibleTarget::new(watched, &readable);
        self.session.add_readable(readable);
        let load_target = with_loads.then(|| watched.clone());
        let scope = watched.scope.clone();
        let version = watched.filter.version.clone();
        let caller = self.access.caller();
        let topic = caller.shared.watch_topics.acquire(caller.caller_key(), &watched);
        let topic = topic.map_err(|reached| Error::Overloaded {
            what: reached.to_string(),
            retry_after: TOPIC_RETRY_AFTER,
        })?;
        self.start_subscription(id, watched, from)?;
        if is_mirror {
            self.session.mark_as_mirror();
            self.mirrors.insert(id);
            let local = self.access.caller().shared.propagation.local();
            local.client_bound().add(client_bounds::MIRROR);
        }
        let client = self.session.watcher().client.as_ref();
        let watching = self
            .access
            .caller()
            .lookups()
            .count_watch(scope, version.as_ref(), client);
        self.watching.insert(id, (watching, topic));
        if let Some(watched) = load_target {
            self.loads.add(id, watched);
        }
        Ok(())
    }

    fn start_subscription(
        &mut self,
        id: SubscriptionId,
        watched: VisibleTarget,
        from: Option<ResumePoint>,
    ) -> Result<(), Error> {
        if self.is_subscribed(id) {
            return Err(subscribe_error(SubscribeError::InUse, id));
        }
        let max = quorate_model::limits::SUBSCRIPTIONS_PER_STREAM_MAX;
        if self.session.len() + self.pending.len() >= max {
            return Err(subscribe_error(SubscribeError::TooManySubscriptions { limit: max }, id));
        }
        let can_start = from.is_some() || self.catch_up.is_current();
        let result = if can_start {
            let start = self.check_resume(&watched, from.ok_or(ResetReason::New));
            self.session.subscribe(id, &watched, start)
        } else {
            Err(SubscribeError::Ahead)
        };
        match result {
            // The client or the cluster is ahead of this member, which has to catch up first.
            Err(SubscribeError::Ahead) => {
                self.pending.add(id, watched, from);
                Ok(())
            }
            result => result.map_err(|error| subscribe_error(error, id)),
        }
    }

    /// A client whose rules may have been narrowed since its state starts as a new client. It would otherwise keep the
    /// instances of services whose changes it no longer receives.
    fn check_resume(
        &self,
        watched: &VisibleTarget,
        start: Result<ResumePoint, ResetReason>,
    ) -> Result<ResumePoint, ResetReason> {
        let (from, (epoch, _)) = (start?, self.hub.position());
        let may_have_more = self.access.caller().access_rules().is_some_and(|at| from.revision < at)
            && from.epoch.is_none_or(|own| own == epoch)
            && !watched.readable.covers(&watched.scope);
        if may_have_more { Err(ResetReason::New) } else { Ok(from) }
    }

    /// Removes a subscription. Returns false if it did not exist.
    pub fn unsubscribe(&mut self, id: SubscriptionId) -> bool {
        self.batches.retain(|(other, _)| *other != id);
        self.load_update.take_if(|(other, _)| *other == id);
        self.loads.remove(id);
        self.watching.remove(&id);
        let existed = self.is_subscribed(id);
        if self.mirrors.remove(&id) {
            // Its copies stay, so writes keep waiting for it.
            self.session.refuse(id);
        }
        self.pending.remove(id);
        self.session.unsubscribe(id);
        existed
    }

    /// Records that the client has applied all changes up to a revision.
    pub fn acknowledge(&self, id: SubscriptionId, revision: Revision) -> Result<(), AckBeyondSent> {
        self.session.acknowledge(id, revision)
    }

    /// Requests a progress marker that covers everything that was acknowledged before this call.
    pub fn request_progress(&mut self, id: Option<SubscriptionId>) {
        if id.is_none_or(|id| self.is_subscribed(id)) {
            self.pending.request_progress(id);
        }
    }

    /// Waits for the next update. Cancel-safe.
    pub async fn next(&mut self) -> WatchUpdate {
        loop {
            // Checked before each update, so that none follows a revocation that this member has applied.
            if self.access.may_have_narrowed()
                && let Err(error) = self.check_access()
            {
                return WatchUpdate::Revoked(error);
            }
            if let Some((id, error)) = self.narrowed.pop_front() {
                return self.refuse(id, error);
            }
            if let Some((id, batch)) = self.batches.pop_front() {
                return WatchUpdate::Batch(id, batch);
            }
            if let Some((id, changes)) = self.load_update.take() {
                return WatchUpdate::Loads(id, changes);
            }
            if let Some(pulled) = self.session.pull() {
                match pulled {
                    SessionUpdate::Batches(id, batches) => {
                        self.batches.extend(batches.into_iter().map(|batch| (id, batch)));
                    }
                    SessionUpdate::Reset(id, reason, request) => return self.reset(id, reason, &request),
                    SessionUpdate::Progress(id, epoch, revision) => return self.progress(id, epoch, revision),
                }
                continue;
            }
            tokio::select! {
                biased;
                Some(completed) = self.pending.next() => {
                    if let Some(refused) = self.on_completed(completed) {
                        return refused;
                    }
                }
                error = self.access.admin_token_revoked() => return WatchUpdate::Revoked(error),
                () = self.session.wait_for_updates() => {}
                _ = self.progress_timer.tick() => self.pending.schedule_progress(),
                () = self.loads.due() => self.load_update = self.loads.next_update(|id| self.session.contains(id)),
            }
        }
    }

    /// Ends the subscriptions for which the watcher lost permissions. Fails if it has no valid token any more.
    fn check_access(&mut self) -> Result<(), Error> {
        self.access.follow();
        // A stream without subscriptions ends too.
        self.access.check_token()?;
        for (id, watched) in self.session.targets() {
            match self.access.check(&watched) {
                Ok(()) => {}
                Err(error @ (Error::NoToken | Error::Unauthenticated { .. })) => return Err(error),
                Err(error) => {
                    // Updates that were pulled before must not be sent.
                    self.batches.retain(|(other, _)| *other != id);
                    self.load_update.take_if(|(other, _)| *other == id);
                    self.narrowed.push_back((id, error));
                }
            }
        }
        Ok(())
    }

    fn on_completed(&mut self, completed: CompletedOperation) -> Option<WatchUpdate> {
        match completed {
            CompletedOperation::Confirmed { requests, freshness } => {
                self.freshness_mark = freshness;
                for id in requests {
                    self.session.request_progress(id);
                }
                None
            }
            CompletedOperation::Measured(freshness) => {
                self.freshness_mark = freshness;
                self.session.request_progress(None);
                None
            }
            CompletedOperation::Subscription { id, watched, start } => {
                let result = self.access.check(&watched).and(start).and_then(|start| {
                    let result = self.session.subscribe(id, &watched, self.check_resume(&watched, start));
                    result.map_err(|error| subscribe_error(error, id))
                });
                if let Err(error) = result {
                    return Some(self.refuse(id, error));
                }
                // The client may have requested progress while the subscription was pending. The marker also reports
                // the age of the state.
                self.freshness_mark = self.catch_up.freshness_mark();
                self.session.request_progress(Some(id));
                None
            }
        }
    }

    /// Ends a subscription. The client can keep its state.
    fn refuse(&mut self, id: SubscriptionId, error: Error) -> WatchUpdate {
        self.session.refuse(id);
        self.unsubscribe(id);
        WatchUpdate::Refused(id, error)
    }

    fn progress(&self, id: SubscriptionId, epoch: Epoch, revision: Revision) -> WatchUpdate {
        if self.is_one_way {
            // Writes must not wait for a client that cannot acknowledge them.
            let _not_sent = self.session.acknowledge(id, revision);
        }
        WatchUpdate::Progress {
            id,
            epoch,
            revision,
            staleness: self.catch_up.staleness(revision, self.freshness_mark),
        }
    }

    fn reset(&mut self, id: SubscriptionId, reason: ResetReason, request: &SnapshotRequest) -> WatchUpdate {
        let (epoch, _) = self.hub.position();
        self.hub.drop_stalled_snapshots();
        let snapshot = request.get_or_build(epoch, |watched| {
            // Loaded after the subscription exists, so that later changes are sent as batches.
            let state = self.consensus.view();
            let epoch = state.cluster().map_or(Epoch::ZERO, |cluster| cluster.epoch);
            StateSnapshot::new(epoch, state.revision(), watched_instances(&state, watched))
        });
        let revision = snapshot.revision;
        let Some(delivery) = self.hub.deliver(snapshot, self.session.readable()) else {
            let error = Error::Overloaded {
                what: "state snapshots for watches".to_owned(),
                retry_after: STATE_RETRY_AFTER,
            };
            return self.refuse(id, error);
        };
        self.session.snapshot_sent(id, revision);
        WatchUpdate::Reset(id, reason, delivery)
    }

    /// The session, for caches that streams share.
    pub fn session(&self) -> &WatchSession {
        &self.session
    }

    /// Continues for a client that sends no more requests. Updates count as acknowledged when they are sent.
    pub fn continue_one_way(&mut self) {
        self.is_one_way = true;
        self.session.close_on_drop();
    }

    /// Closes the stream: the client has unsubscribed.
    pub fn close(self) {
        self.session.close();
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream")
            .field("session", &self.session)
            .finish_non_exhaustive()
    }
}

/// The first tick is early by less than a step of the grid. `now` is the time of the member's clock.
fn progress_timer(interval: Duration, now: Duration) -> Interval {
    let early = now.as_nanos() % (interval / PROGRESS_STEPS).as_nanos().max(1);
    let early = Duration::from_nanos(u64::try_from(early).unwrap_or_default());
    let mut timer = interval_at(Instant::now() + interval.saturating_sub(early), interval);
    // A late tick must not move the timer off the grid.
    timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
    timer
}

fn subscribe_error(error: SubscribeError, id: SubscriptionId) -> Error {
    match error {
        SubscribeError::InUse => Error::SubscriptionInUse { id },
        SubscribeError::TooManySubscriptions { limit: max } => Error::TooManySubscriptions { max },
        SubscribeError::TooManyTopics { limit: max } => Error::Overloaded {
            what: format!("{max} different watch topics"),
            retry_after: TOPIC_RETRY_AFTER,
        },
        SubscribeError::Ahead => Error::stopping(),
    }
}
