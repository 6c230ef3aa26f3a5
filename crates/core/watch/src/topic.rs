//! A topic: a scope with a filter, its recent changes and its subscribers.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Weak, atomic::Ordering},
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{
    Epoch, Filter, GuardChange, GuardScope, InstanceChange, ResetReason, ResolvedInstance, Revision, SubscriptionId,
    VisibleTarget, WatchScope,
};

use crate::{
    batch::{Batch, Item, SharedChange},
    counters::Counters,
    ring::EntryChanges,
    selection,
    state_snapshot::StateSnapshot,
    subscription::Subscription,
};

/// The most batches that a session takes at a time, so that other tasks get their turn.
pub(crate) const BATCHES_PER_PULL_MAX: usize = 64;

/// The subscriptions of a topic, by session number and subscription id.
pub(crate) type Subscribers = BTreeMap<(u64, SubscriptionId), Arc<Subscription>>;

/// A scope with a filter and the readable services, shared by all subscriptions with the same ones.
#[derive(Debug)]
pub(crate) struct Topic {
    /// Unique, in order of creation.
    pub(crate) number: u64,
    pub(crate) watched: VisibleTarget,
    log: Mutex<TopicLog>,
    counters: Arc<Counters>,
    /// The state snapshot that is being sent to subscribers, if there is one.
    pub(crate) snapshot: Mutex<Weak<StateSnapshot>>,
}

/// The recent changes of a topic. Locked for a look-up or a push, never across an await.
#[derive(Debug)]
struct TopicLog {
    /// In revision order.
    batches: VecDeque<Arc<Batch>>,
    /// The log is complete after this revision.
    complete_after: Revision,
    /// The reason why it does not reach back further.
    reset_reason: ResetReason,
    /// Shared with readers, which iterate over them while subscriptions come and go.
    subscribers: Arc<Subscribers>,
}

// === impl Topic ===

impl Topic {
    /// Creates a topic with a log that is complete after a revision.
    pub(crate) fn new(number: u64, watched: VisibleTarget, complete_after: Revision, counters: Arc<Counters>) -> Self {
        Self {
            number,
            watched,
            log: Mutex::new(TopicLog {
                batches: VecDeque::new(),
                complete_after,
                reset_reason: ResetReason::Compacted,
                subscribers: Arc::default(),
            }),
            counters,
            snapshot: Mutex::default(),
        }
    }

    /// Returns the changes of an entry that match the topic, if there are any.
    pub(crate) fn select(&self, entry: &EntryChanges) -> Option<Arc<Batch>> {
        let mut items = Vec::new();
        let mut select = |changes: &[Arc<SharedChange>]| {
            self.counters.evaluations.add(changes.len());
            items.extend(
                changes
                    .iter()
                    .filter_map(|change| filtered_item(&self.watched.filter, change)),
            );
        };
        match entry.services.as_slice() {
            // Most entries.
            [(service, changes)] if self.watched.covers(service) => select(changes),
            [] | [_] => {}
            services => {
                let ranges = selection::ranges(&self.watched, services, |(service, _)| service);
                ranges
                    .into_iter()
                    .flatten()
                    .for_each(|index| select(&services[index].1));
            }
        }
        let guards = entry
            .guards
            .iter()
            .filter(|change| guard_affects(change.change(), &self.watched));
        items.extend(guards.map(|change| {
            let shows_counts = self.watched.readable.shows_guard_counts(&change.change().scope);
            Item::Guard(if shows_counts {
                Arc::clone(change)
            } else {
                change.without_counts()
            })
        }));
        (!items.is_empty()).then(|| Arc::new(Batch::new(entry.epoch, entry.revision, items)))
    }

    /// Appends a newer batch and wakes the subscribers.
    pub(crate) fn push(&self, batch: Arc<Batch>) {
        let mut log = self.log();
        self.counters.topics_len.fetch_add(batch.len(), Ordering::Relaxed);
        log.batches.push_back(batch);
        let woken_sessions = wake(log);
        self.counters.wakes.add(woken_sessions);
    }

    /// Prepends older batches, which make the log complete after `from`.
    pub(crate) fn prepend(&self, from: Revision, older: Vec<Arc<Batch>>) {
        let mut log = self.log();
        for batch in older.into_iter().rev() {
            self.counters.topics_len.fetch_add(batch.len(), Ordering::Relaxed);
            log.batches.push_front(batch);
        }
        log.complete_after = from;
    }

    /// The log is complete after this revision.
    pub(crate) fn complete_after(&self) -> Revision {
        self.log().complete_after
    }

    /// Removes batches up to `floor`. Subscriptions that have not received them are too slow and need the whole state.
    pub(crate) fn trim(&self, floor: Revision) {
        let mut log = self.log();
        while log.batches.front().is_some_and(|batch| batch.revision <= floor) {
            let Some(oldest) = log.batches.pop_front() else {
                break;
            };
            self.counters.topics_len.fetch_sub(oldest.len(), Ordering::Relaxed);
            log.complete_after = oldest.revision;
            log.reset_reason = ResetReason::Slow;
        }
    }

    /// Removes all batches. The log is complete after `floor`, and every subscription needs the whole state.
    pub(crate) fn reset(&self, floor: Revision, reason: ResetReason) {
        let mut log = self.log();
        self.clear(&mut log);
        log.complete_after = floor;
        log.reset_reason = reason;
        wake(log);
    }

    fn clear(&self, log: &mut TopicLog) {
        let len = log.batches.drain(..).map(|batch| batch.len()).sum();
        self.counters.topics_len.fetch_sub(len, Ordering::Relaxed);
    }

    /// Returns the batches after `cursor`, or the reason why the log does not reach back that far.
    pub(crate) fn batches_after(&self, cursor: Revision) -> Result<Vec<Arc<Batch>>, ResetReason> {
        let log = self.log();
        if cursor < log.complete_after {
            return Err(log.reset_reason);
        }
        let first = log.batches.partition_point(|batch| batch.revision <= cursor);
        Ok(log.batches.range(first..).take(BATCHES_PER_PULL_MAX).cloned().collect())
    }

    pub(crate) fn subscribe(&self, subscription: Arc<Subscription>) {
        let mut log = self.log();
        Arc::make_mut(&mut log.subscribers).insert(subscription.key(), subscription);
    }

    /// Removes a subscription, and the log if it was the last one. Returns whether it was.
    pub(crate) fn unsubscribe(&self, subscription: &Subscription) -> bool {
        let mut log = self.log();
        Arc::make_mut(&mut log.subscribers).remove(&subscription.key());
        let is_last = log.subscribers.is_empty();
        if is_last {
            self.clear(&mut log);
        }
        is_last
    }

    pub(crate) fn subscribers(&self) -> Arc<Subscribers> {
        Arc::clone(&self.log().subscribers)
    }

    /// Returns whether a state snapshot of `revision` is still current, and whether the log continues from it.
    pub(crate) fn is_current(&self, epoch: Epoch, revision: Revision) -> bool {
        let log = self.log();
        let is_last = |batch: &Arc<Batch>| batch.epoch == epoch && batch.revision <= revision;
        revision >= log.complete_after && log.batches.back().is_none_or(is_last)
    }

    fn log(&self) -> MutexGuard<'_, TopicLog> {
        self.log.lock()
    }
}

/// Wakes all subscribers, and returns how many sessions had no updates before. The lock is released first, because
/// woken sessions need it at once. Subscriptions cannot change in the meantime: the hub is locked.
fn wake(log: MutexGuard<'_, TopicLog>) -> usize {
    let subscribers = Arc::clone(&log.subscribers);
    drop(log);
    subscribers.values().filter(|subscription| subscription.wake()).count()
}

/// Converts a change into the view of the filter: an instance that no longer matches counts as deleted.
fn filtered_item(filter: &Filter, change: &Arc<SharedChange>) -> Option<Item> {
    let InstanceChange { before, after } = change.change();
    let matches = |instance: &Option<ResolvedInstance>| {
        let instance = instance.as_ref();
        instance.is_some_and(|instance| filter.matches(&instance.instance, &instance.standing))
    };
    match (matches(before), matches(after)) {
        (_, true) => Some(Item::Put(Arc::clone(change))),
        (true, false) => Some(Item::Deleted(Arc::clone(change))),
        (false, false) => None,
    }
}

/// Returns whether a guard may affect watched instances that the watcher may read.
fn guard_affects(change: &GuardChange, watched: &VisibleTarget) -> bool {
    if !watched.readable.shows_guard(&change.scope) {
        return false;
    }
    match (&change.scope, &watched.scope) {
        (_, WatchScope::Service(service)) => change.touches(service),
        (GuardScope::Service(service), _) => watched.covers(service),
        (GuardScope::Zone(_), _) => change.services.iter().any(|service| watched.covers(service)),
        (GuardScope::Namespace(namespace), scope) => namespace == scope.namespace(),
        (GuardScope::Cluster, _) => true,
    }
}
