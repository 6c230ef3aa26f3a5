//! The hub: sorts applied changes into topics, and manages sessions, subscriptions and acknowledgements.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock, Weak, atomic::Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{
    Clock, Epoch, ErasedArc, GuardScope, NamespaceName, ReadableServices, ResetReason, ResumePoint, Revision,
    ServiceKey, SessionId, SubscriptionId, VisibleTarget, WatchScope, client_bounds,
};
use tokio::{
    sync::watch,
    task::{consume_budget, yield_now},
};

use crate::{
    Delivery, Follower, Limits, StateSnapshot, WrittenScope,
    counters::{Counters, HubStatus},
    delivery::Deliveries,
    disconnected::{AckStatus, DisconnectedSession, DisconnectedSessions},
    feed::{AppliedChange, Feed, QueuedChanges},
    keys::KeyWatches,
    proxies::Proxies,
    ring::{EntryChanges, Ring},
    session::{Session, Watcher},
    state_snapshot::WAITING_LEN_MAX,
    subscription::{DeliveryProgress, Subscription},
    topic::{Subscribers, Topic},
    topics::Topics,
    watch_session::WatchSession,
    written::WatchedScope,
};

/// Subscriptions that are removed under one lock when a session closes: less than a millisecond of work.
const REMOVED_AT_ONCE: usize = 64;

/// Changes, evaluations of filters and wake-ups of sessions before other tasks run. A single change may wake thousands of
/// sessions; but a turn for each change would cost a system call each.
const WORK_PER_TURN: u64 = 64;

/// The watch hub of a member. Cheap to clone.
///
/// It owns the recent changes, the topics and the watch sessions of this member; nothing in it is replicated. Consensus
/// feeds it the changes of each applied entry, and its task sorts them into topics. The registry opens a session for each
/// watch stream, which pulls its updates. A subscription receives each change of its topic once and in order, or else the
/// whole state. Neither applying entries nor other watchers wait for a slow watcher.
#[derive(Debug, Clone)]
pub struct Hub {
    shared: ErasedArc<Shared>,
}

#[derive(Debug)]
struct Shared {
    limits: Limits,
    clock: Arc<dyn Clock>,
    feed: Feed,
    core: Mutex<Core>,
    /// Locked for the changes of one log entry or for one update, never across an await.
    keys: Mutex<KeyWatches>,
    proxies: Proxies,
    position: watch::Sender<(Epoch, Revision)>,
    counters: Arc<Counters>,
    deliveries: Deliveries,
    /// Incremented for each acknowledgement, and when a session opens or closes.
    acknowledgements: watch::Sender<u64>,
    restarted_at: OnceLock<Duration>,
}

/// State that must change together. Locked for the changes of one log entry, never across an await.
#[derive(Debug)]
struct Core {
    epoch: Epoch,
    /// The history and the topics contain everything up to this revision.
    processed: Revision,
    ring: Ring,
    topics: Topics,
    followers: Vec<Weak<Follower>>,
    /// The limit for the size of all topic logs together.
    topics_len_max: usize,
    /// The limit for the number of topics.
    topics_max: usize,
    disconnected: DisconnectedSessions<WatchedScope>,
    /// Closed sessions that still have subscriptions to remove.
    closing: BTreeSet<u64>,
    next_session: u64,
    next_topic: u64,
    counters: Arc<Counters>,
}

/// The reason why a subscription was not created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubscribeError {
    /// Another subscription of the session has this id.
    InUse,
    /// The session has as many subscriptions as allowed.
    TooManySubscriptions {
        /// The limit.
        limit: usize,
    },
    /// This member has as many topics as allowed.
    TooManyTopics {
        /// The limit.
        limit: usize,
    },
    /// This member has not reached the revision that the client has.
    Ahead,
}

// === impl Hub ===

impl Hub {
    /// Creates a hub without any state. It needs [`Hub::run`] to make progress.
    pub fn new(limits: Limits, clock: Arc<dyn Clock>) -> Self {
        let counters = Arc::new(Counters::new());
        let shared = Shared {
            feed: Feed::new(limits),
            core: Mutex::new(Core {
                epoch: Epoch::ZERO,
                processed: Revision::ZERO,
                ring: Ring::new(limits),
                topics: Topics::default(),
                followers: Vec::new(),
                topics_len_max: limits.topics_len_max(),
                topics_max: limits.topics_max,
                closing: BTreeSet::new(),
                disconnected: DisconnectedSessions::new(limits.sessions_max),
                next_session: 0,
                next_topic: 0,
                counters: Arc::clone(&counters),
            }),
            keys: Mutex::new(KeyWatches::new(limits)),
            proxies: Proxies::new(limits),
            position: watch::Sender::new((Epoch::ZERO, Revision::ZERO)),
            counters,
            deliveries: Deliveries::new(Arc::clone(&clock)),
            acknowledgements: watch::Sender::default(),
            restarted_at: OnceLock::new(),
            limits,
            clock,
        };
        Self {
            shared: ErasedArc::new(shared),
        }
    }

    /// Records that this member has restarted: the sessions before the restart are unknown.
    pub fn note_restart(&self) {
        let now = *self.shared.restarted_at.get_or_init(|| self.now());
        self.core().disconnected.mark_incomplete(now + client_bounds::WATCHER);
        self.keys().note_restart(now);
    }

    /// The time since that restart.
    pub fn restarted_ago(&self) -> Option<Duration> {
        self.shared.restarted_at.get().map(|at| self.now().saturating_sub(*at))
    }

    /// Queues changes of the state that readers see, which are complete up to the revision `reached`. Never waits.
    pub fn feed(&self, epoch: Epoch, applied: Vec<AppliedChange>, reached: Revision) {
        self.shared.feed.push(epoch, applied, reached);
    }

    /// Sorts the queued changes into topics. Never returns.
    pub async fn run(self) {
        loop {
            let queue = self.shared.feed.take().await;
            self.process(queue).await;
        }
    }

    /// The limit of topics.
    pub fn topics_max(&self) -> usize {
        self.shared.limits.topics_max
    }

    /// The limit of open sessions.
    pub fn sessions_max(&self) -> usize {
        self.shared.limits.sessions_max
    }

    /// Opens a session for a stream. `None` if the limit of sessions is reached.
    pub fn open_session(&self, watcher: Watcher) -> Option<WatchSession> {
        self.count_session()?;
        let mut core = self.core();
        core.next_session += 1;
        let session = Arc::new(Session::new(core.next_session, watcher));
        drop(core);
        Some(WatchSession::new(self.clone(), session))
    }

    /// `None` if the limit of sessions is reached.
    pub(crate) fn count_session(&self) -> Option<usize> {
        let increment = |open: usize| (open < self.shared.limits.sessions_max).then_some(open + 1);
        let open = &self.shared.counters.sessions;
        open.try_update(Ordering::Relaxed, Ordering::Relaxed, increment).ok()
    }

    pub(crate) fn uncount_session(&self) {
        self.shared.counters.sessions.fetch_sub(1, Ordering::Relaxed);
        self.notify_ack_waiters();
    }

    /// Follows the changes of `namespaces`, for an index of this member. The first change is a replacement.
    pub fn follow(&self, namespaces: Vec<NamespaceName>) -> Arc<Follower> {
        let follower = Follower::new(namespaces, self.shared.limits);
        let mut core = self.core();
        core.followers.retain(|it| it.strong_count() > 0);
        core.followers.push(Arc::downgrade(&follower));
        follower
    }

    /// Registers a state snapshot that is being sent to a watcher with these permissions. `None` if memory is short.
    pub fn deliver(&self, snapshot: Arc<StateSnapshot>, readable: ReadableServices) -> Option<Delivery> {
        self.shared.deliveries.start(snapshot, readable)
    }

    /// If the memory for state snapshots is used up, drops those that their watchers do not read.
    pub fn drop_stalled_snapshots(&self) {
        if self.shared.counters.waiting_bytes.load(Ordering::Relaxed) > WAITING_LEN_MAX {
            self.shared.deliveries.drop_stalled();
        }
    }

    /// The epoch and the revision up to which topics are complete.
    pub fn position(&self) -> (Epoch, Revision) {
        *self.shared.position.borrow()
    }

    /// Waits until topics are complete up to a revision.
    pub async fn wait_processed(&self, revision: Revision) {
        let mut position = self.shared.position.subscribe();
        let reached = position.wait_for(|(_, reached)| *reached >= revision).await;
        debug_assert!(reached.is_ok(), "the hub itself holds the sender");
    }

    /// The state of the hub, for operators.
    pub fn status(&self) -> HubStatus {
        let counters = &self.shared.counters;
        let core = self.core();
        HubStatus {
            sessions: counters.sessions.load(Ordering::Relaxed),
            subscriptions: counters.subscriptions.load(Ordering::Relaxed),
            topics: core.topics.len(),
            kept_changes: core.ring.changes(),
            kept_bytes: core.ring.len(),
            kept_from: core.ring.floor(),
            changes: counters.changes.get(),
            encodes: counters.encodes.get(),
            evaluations: counters.evaluations.get(),
            wakes: counters.wakes.get(),
            resets: counters.resets.get(),
            waiting_bytes: counters.waiting_bytes.load(Ordering::Relaxed),
            proxies: self.proxies().counts(),
        }
    }

    /// Notifies about each acknowledgement, and when a session opens, closes or disconnects.
    pub fn acknowledgements(&self) -> watch::Receiver<u64> {
        self.shared.acknowledgements.subscribe()
    }

    /// Requests a progress marker for each subscription in `scope` that has not acknowledged the revision. The marker
    /// is at the revision or later if the topics are complete up to it: see [`Hub::wait_processed`].
    pub fn request_progress(&self, scope: &WrittenScope, revision: Revision) {
        let subscribers = match scope.services_or_keys() {
            Ok(services) => self.core().subscribers(&services, scope),
            Err(scopes) => return self.keys().request_progress(scopes, revision),
        };
        for subscription in subscribers.iter().flat_map(|subscribers| subscribers.values()) {
            if subscription.progress().acknowledged < revision {
                subscription.request_progress();
            }
        }
    }

    /// Returns which sessions in `scope` have acknowledged a revision. `lagging_elsewhere` are sessions that had not
    /// acknowledged it on another member, see [`AckStatus::resumed`].
    pub fn ack_status(&self, scope: &WrittenScope, revision: Revision, lagging_elsewhere: &[SessionId]) -> AckStatus {
        let now = self.shared.clock.now();
        let services = match scope.services_or_keys() {
            Ok(services) => services,
            Err(scopes) => return self.keys().ack_status(scopes, revision, lagging_elsewhere, now),
        };
        // Read under one lock, so that a session that disconnects at this moment is in one of the lists. They are
        // evaluated without the lock.
        let mut core = self.core();
        let subscribers = core.subscribers(&services, scope);
        let closing = core.closing.clone();
        let is_affected = |it: &WatchedScope| it.scope.overlaps(&services) && scope.concerns(it);
        let may_read = |it: &ReadableServices| it.touches(&services);
        let absent = core.disconnected.lagging(is_affected, may_read, revision, now);
        drop(core);
        let sessions = least_acknowledged(&subscribers).filter(|(session, _)| !closing.contains(&session.number));
        let connected = sessions.map(|(session, acknowledged)| (&session.watcher, acknowledged));
        let proxies = self.proxies().ack_status(&services, revision, lagging_elsewhere, now);
        AckStatus {
            restarted_ago: self.restarted_ago(),
            ..AckStatus::new(connected, absent, revision, lagging_elsewhere).merge(proxies)
        }
    }

    pub(crate) fn proxies(&self) -> &Proxies {
        &self.shared.proxies
    }

    pub(crate) fn keys(&self) -> MutexGuard<'_, KeyWatches> {
        self.shared.keys.lock()
    }

    pub(crate) fn now(&self) -> Duration {
        self.shared.clock.now()
    }

    pub(crate) fn limits(&self) -> Limits {
        self.shared.limits
    }

    /// The counters in the metrics of the member. Components that start after the hub add their own.
    pub fn declared_counters(&self) -> &quorate_model::Counters {
        &self.shared.counters.declared
    }

    pub(crate) fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    /// Notifies about an acknowledgement, or about one that is no longer needed.
    pub(crate) fn notify_ack_waiters(&self) {
        // Barriers subscribe before they read the status. Most of the time there is none.
        if self.shared.acknowledgements.receiver_count() > 0 {
            self.shared.acknowledgements.send_modify(|count| *count += 1);
        }
    }

    pub(crate) fn subscribe(
        &self,
        session: &Arc<Session>,
        id: SubscriptionId,
        watched: &VisibleTarget,
        from: Result<ResumePoint, ResetReason>,
    ) -> Result<Arc<Subscription>, SubscribeError> {
        let mut core = self.core();
        let (topic, progress) = core.topic_and_progress(watched, from)?;
        core.disconnected.clear_refused(session.number, &watched.into());
        let subscription = Arc::new(Subscription::new(id, Arc::clone(&topic), Arc::clone(session), progress));
        topic.subscribe(Arc::clone(&subscription));
        self.shared.counters.subscriptions.fetch_add(1, Ordering::Relaxed);
        Ok(subscription)
    }

    pub(crate) fn unsubscribe(&self, subscription: &Arc<Subscription>) {
        self.core().remove(subscription);
        self.count_removed();
    }

    /// Ends a subscription. The client may continue to use its state. The hub records it for a while, like a
    /// disconnected session.
    pub(crate) fn refuse(&self, subscription: &Arc<Subscription>) {
        let now = self.shared.clock.now();
        let session = subscription.session();
        let mut core = self.core();
        core.remove(subscription);
        let client = (&session.watcher, session.readable());
        core.disconnected.add_refused(
            session.number,
            client,
            subscription.acknowledged(),
            (now, now + session.bound()),
        );
        drop(core);
        self.count_removed();
    }

    fn count_removed(&self) {
        self.shared.counters.subscriptions.fetch_sub(1, Ordering::Relaxed);
    }

    /// Removes a session. If it has disconnected, it is recorded for a while, beginning in the same step: a concurrent
    /// reader finds either the session or its record.
    pub(crate) fn close_session(&self, session: &Arc<Session>, subscriptions: &[Arc<Subscription>], is_closed: bool) {
        let counters = &self.shared.counters;
        let now = self.shared.clock.now();
        self.core().begin_close(session, subscriptions, is_closed, now);
        for chunk in subscriptions.chunks(REMOVED_AT_ONCE) {
            let mut core = self.core();
            for subscription in chunk {
                core.remove(subscription);
            }
        }
        self.core().closing.remove(&session.number);
        counters.subscriptions.fetch_sub(subscriptions.len(), Ordering::Relaxed);
        counters.sessions.fetch_sub(1, Ordering::Relaxed);
        self.notify_ack_waiters();
    }

    async fn process(&self, queue: QueuedChanges) {
        let Some((epoch, reached)) = queue.reached else {
            return;
        };
        // Set before the changes are processed, which may take long after a start: progress markers that are sent in
        // the meantime need the epoch. The order matters: the position admits watches of keys, and the core admits
        // subscriptions that resume.
        self.keys().set_first_epoch(epoch);
        self.shared.position.send_if_modified(|(current, _)| {
            let is_first = *current == Epoch::ZERO;
            if is_first {
                *current = epoch;
            }
            is_first
        });
        self.core().epoch = epoch;
        let mut applied = queue.applied;
        if queue.has_gap {
            self.core().reset_all(reached, ResetReason::Compacted);
            self.proxies().change_all(self.position().1);
        } else {
            let counters = &self.shared.counters;
            let work_done = || -> u64 { counters.changes.get() + counters.evaluations.get() + counters.wakes.get() };
            let mut turn_began = work_done();
            while let Some(entry) = applied.pop_front() {
                self.apply(epoch, entry);
                if work_done() - turn_began >= WORK_PER_TURN {
                    yield_now().await;
                    turn_began = work_done();
                }
            }
        }
        self.core().processed = reached;
        if queue.has_gap || queue.has_key_gap {
            self.keys().reset_all(reached, ResetReason::Compacted);
        }
        self.keys().advance(epoch, reached, self.now());
        self.shared.position.send_replace((epoch, reached));
        // Frees changes that are no longer needed without blocking other tasks.
        while applied.pop_front().is_some() {
            consume_budget().await;
        }
    }

    fn apply(&self, epoch: Epoch, entry: AppliedChange) {
        match entry {
            AppliedChange::Changed(revision, changes) => {
                // Outside the lock, because it measures all changes.
                let entry = Arc::new(EntryChanges::new(epoch, revision, changes));
                self.core().apply_changes(&entry);
                self.shared.counters.wakes.add(self.proxies().apply(&entry));
            }
            AppliedChange::Keys(revision, changes) => {
                self.shared.counters.changes.add(changes.len());
                let woken = self.keys().apply(epoch, revision, changes);
                self.shared.counters.wakes.add(woken);
            }
            AppliedChange::Purged(revision) => self.keys().note_purge(revision),
            AppliedChange::Sessions(revision) => {
                self.shared
                    .counters
                    .wakes
                    .add(self.keys().waiters.wake_for_sessions(revision));
            }
            AppliedChange::Replaced(revision) => {
                self.core().reset_all(revision, ResetReason::Installed);
                self.proxies().change_all(self.position().1);
                self.keys().reset_all(revision, ResetReason::Installed);
            }
        }
    }

    fn core(&self) -> MutexGuard<'_, Core> {
        self.shared.core.lock()
    }
}

// === impl Core ===

impl Core {
    fn apply_changes(&mut self, entry: &Arc<EntryChanges>) {
        self.counters.changes.add(entry.changes());
        let mut batches_len = 0;
        for topic in self.affected_topics(entry) {
            if entry.resets.affect(&topic.watched) {
                continue;
            }
            if let Some(batch) = topic.select(entry) {
                batches_len += batch.len();
                topic.push(batch);
            }
        }
        for follower in self.followers.iter().filter_map(Weak::upgrade) {
            follower.push(entry);
        }
        self.processed = entry.revision;
        if !entry.resets.is_empty() {
            let affected = self.topics.all().filter(|topic| entry.resets.affect(&topic.watched));
            affected.for_each(|topic| topic.reset(entry.revision, ResetReason::Large));
        }
        self.ring.push(Arc::clone(entry), batches_len);
        self.enforce_limits();
    }

    /// Truncates the history and the topics to their limits.
    fn enforce_limits(&mut self) {
        while self.ring.is_over_limit() || self.topics_len() > self.topics_len_max {
            if let Some((large, unlisted)) = self.ring.unlist_large() {
                let topics = self.topics.covering(large.services.iter().map(|(service, _)| service));
                let affected = topics.iter().filter(|topic| unlisted.affect(&topic.watched));
                affected.for_each(|topic| topic.trim(large.revision));
                continue;
            }
            let Some(oldest) = self.ring.pop_oldest() else {
                break;
            };
            for topic in self.affected_topics(&oldest) {
                topic.trim(oldest.revision);
            }
        }
    }

    fn topics_len(&self) -> usize {
        self.counters.topics_len.load(Ordering::Relaxed)
    }

    fn reset_all(&mut self, revision: Revision, reason: ResetReason) {
        self.processed = revision;
        self.ring.clear(revision);
        for topic in self.topics.all() {
            topic.reset(revision, reason);
        }
        for follower in self.followers.iter().filter_map(Weak::upgrade) {
            follower.replace();
        }
    }

    /// Returns each topic that may be affected by an entry once.
    fn affected_topics(&self, entry: &EntryChanges) -> Vec<Arc<Topic>> {
        let mut services: Vec<&ServiceKey> = entry.services.iter().map(|(service, _)| service).collect();
        for guard in &entry.guards {
            let change = guard.change();
            match &change.scope {
                GuardScope::Service(service) => services.push(service),
                GuardScope::Zone(_) => services.extend(&change.services),
                GuardScope::Namespace(_) | GuardScope::Cluster => return self.topics.all().cloned().collect(),
            }
        }
        self.topics.covering(services)
    }

    /// Returns the topic of a new subscription and its start position.
    fn topic_and_progress(
        &mut self,
        watched: &VisibleTarget,
        from: Result<ResumePoint, ResetReason>,
    ) -> Result<(Arc<Topic>, DeliveryProgress), SubscribeError> {
        let progress = match from {
            Err(reason) => DeliveryProgress::starting_with_snapshot(reason),
            Ok(ResumePoint { epoch: Some(epoch), .. }) if self.is_bootstrapped() && epoch != self.epoch => {
                DeliveryProgress::starting_with_snapshot(ResetReason::Epoch)
            }
            Ok(ResumePoint { revision, .. }) if revision > self.processed || !self.is_bootstrapped() => {
                return Err(SubscribeError::Ahead);
            }
            Ok(ResumePoint { revision, .. }) => {
                let topic = self.topic_for(watched)?;
                let progress = if self.backfill(&topic, revision) {
                    DeliveryProgress::resuming(revision)
                } else {
                    DeliveryProgress::starting_with_snapshot(ResetReason::Compacted)
                };
                return Ok((topic, progress));
            }
        };
        Ok((self.topic_for(watched)?, progress))
    }

    fn is_bootstrapped(&self) -> bool {
        self.epoch != Epoch::ZERO
    }

    fn topic_for(&mut self, watched: &VisibleTarget) -> Result<Arc<Topic>, SubscribeError> {
        if let Some(topic) = self.topics.find(watched) {
            return Ok(Arc::clone(topic));
        }
        if self.topics.len() >= self.topics_max {
            return Err(SubscribeError::TooManyTopics { limit: self.topics_max });
        }
        self.next_topic += 1;
        let counters = Arc::clone(&self.counters);
        let topic = Arc::new(Topic::new(self.next_topic, watched.clone(), self.processed, counters));
        self.topics.add(Arc::clone(&topic));
        Ok(topic)
    }

    /// Completes the log of a topic back to `from`. Returns false if the history no longer reaches back that far, or if
    /// the log would be too large.
    fn backfill(&mut self, topic: &Topic, from: Revision) -> bool {
        let complete_after = topic.complete_after();
        if from >= complete_after {
            return true;
        }
        let Some(missing) = self.ring.range(&topic.watched, from, complete_after) else {
            return false;
        };
        let batches: Vec<_> = missing.iter().filter_map(|entry| topic.select(entry)).collect();
        let len: usize = batches.iter().map(|batch| batch.len()).sum();
        let fits = self.topics_len() + len <= self.topics_len_max;
        if fits {
            for batch in &batches {
                self.ring.count_batch(batch.revision, batch.len());
            }
            topic.prepend(from, batches);
        }
        fits
    }

    /// Hides the subscriptions of a closing session, and records the session if it has disconnected.
    fn begin_close(&mut self, session: &Session, subscriptions: &[Arc<Subscription>], is_closed: bool, now: Duration) {
        self.closing.insert(session.number);
        let refused = self.disconnected.take_refused(session.number, now);
        if is_closed && !session.is_mirror() {
            return;
        }
        let refused = refused.into_iter().flat_map(|refused| refused.watched);
        let watched = subscriptions.iter().map(|subscription| subscription.acknowledged());
        let watched: Vec<_> = watched.chain(refused).collect();
        if !watched.is_empty() {
            let record = DisconnectedSession {
                watcher: session.watcher.clone(),
                watched,
                until: now + session.bound(),
            };
            self.disconnected.add(record, session.readable(), now);
        }
    }

    fn remove(&mut self, subscription: &Subscription) {
        if subscription.topic.unsubscribe(subscription) {
            self.topics.remove(&subscription.topic);
        }
    }

    /// Returns the subscriptions in `scope` that a write concerns, grouped by topic.
    fn subscribers(&self, scope: &WatchScope, written: &WrittenScope) -> Vec<Arc<Subscribers>> {
        let topics = if let WatchScope::Service(service) = scope {
            self.topics.covering([service])
        } else {
            let topics = self.topics.all().filter(|topic| topic.watched.scope.overlaps(scope));
            topics.cloned().collect()
        };
        let concerned = topics.iter().filter(|topic| written.concerns(&(&topic.watched).into()));
        concerned.map(|topic| topic.subscribers()).collect()
    }
}

/// Returns each session with the lowest revision that it has acknowledged among these subscriptions.
fn least_acknowledged(subscribers: &[Arc<Subscribers>]) -> impl Iterator<Item = (&Arc<Session>, Revision)> {
    let mut lowest: BTreeMap<u64, (&Arc<Session>, Revision)> = BTreeMap::new();
    for subscription in subscribers.iter().flat_map(|subscribers| subscribers.values()) {
        let acknowledged = subscription.progress().acknowledged;
        let session = subscription.session();
        let (_, session_lowest) = lowest.entry(session.number).or_insert((session, acknowledged));
        *session_lowest = (*session_lowest).min(acknowledged);
    }
    lowest.into_values()
}
