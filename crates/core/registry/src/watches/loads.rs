//! The loads of instances, for subscriptions that include them.
//!
//! Loads are looked up once per second for each topic, so that all of its subscriptions share the changes and their
//! encoding.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_consensus::Consensus;
use quorate_model::{InstanceKey, Load, SubscriptionId, VisibleTarget};
use tokio::{
    sync::watch,
    task::yield_now,
    time::{Instant, sleep_until},
};

use crate::{catalog::selection::watched_instances, liveness::Lessor};

/// The loads that have changed since the last update of a subscription.
#[derive(Debug, Default)]
pub struct LoadChanges {
    loads: Vec<LoadChange>,
    encoded: OnceLock<Box<[Bytes]>>,
}

/// The load of an instance; absent if it is not known any more.
pub type LoadChange = (InstanceKey, Option<Load>);

/// The loads of all watched topics of this member.
#[derive(Debug)]
pub(crate) struct LoadTopics {
    consensus: Consensus,
    lessor: Lessor,
    started_at: Instant,
    /// Locked for one access, never across an await. Unused topics are removed before the map grows.
    topics: Mutex<HashMap<VisibleTarget, Weak<Topic>>>,
}

/// The loads of one watch target.
#[derive(Debug)]
struct Topic {
    watched: VisibleTarget,
    /// Locked during a lookup: other subscriptions of the topic wait for its result.
    latest: Mutex<Arc<LoadLookup>>,
}

/// The result of a lookup.
#[derive(Debug, Default)]
struct LoadLookup {
    /// The number of this lookup.
    number: u64,
    /// The second of this lookup. Loads arrive with renewals, which are some seconds apart, so one lookup per second is
    /// enough.
    second: u64,
    /// The value of the lessor's change counter before this lookup.
    count: u64,
    /// The known loads.
    loads: BTreeMap<InstanceKey, Load>,
    /// The changes since the previous lookup.
    changes: Arc<LoadChanges>,
    /// All loads, for new subscriptions. Created when the first one needs them.
    all: OnceLock<Arc<LoadChanges>>,
}

/// The load subscriptions of one stream.
#[derive(Debug)]
pub(super) struct LoadSubscriptions {
    topics: Arc<LoadTopics>,
    changes: watch::Receiver<u64>,
    /// All subscriptions have received the changes up to this value of the change counter.
    sent_count: u64,
    /// Whether a subscription has not received any loads yet.
    has_new_subscriber: bool,
    next: Instant,
    subscribers: BTreeMap<SubscriptionId, Subscriber>,
    /// The subscriptions that have not been updated in the current second.
    waiting: Vec<SubscriptionId>,
}

#[derive(Debug)]
struct Subscriber {
    topic: Arc<Topic>,
    /// The last lookup that was sent; absent before the first one.
    last_sent: Option<Arc<LoadLookup>>,
}

// === impl LoadChanges ===

impl LoadChanges {
    fn new(loads: Vec<LoadChange>) -> Self {
        Self {
            loads,
            encoded: OnceLock::new(),
        }
    }

    /// The changes from one set of loads to another.
    fn between(before: &BTreeMap<InstanceKey, Load>, after: &BTreeMap<InstanceKey, Load>) -> Self {
        let removed = before.keys().filter(|key| !after.contains_key(*key));
        let mut changes: Vec<LoadChange> = removed.map(|key| (key.clone(), None)).collect();
        let others = after.iter().filter(|(key, load)| before.get(*key) != Some(*load));
        changes.extend(others.map(|(key, load)| (key.clone(), Some(*load))));
        Self::new(changes)
    }

    /// The encoded messages. The first caller creates them with `encode`.
    pub fn parts(&self, encode: impl FnOnce(&[LoadChange]) -> Vec<Bytes>) -> &[Bytes] {
        self.encoded.get_or_init(|| encode(&self.loads).into())
    }
}

// === impl LoadTopics ===

impl LoadTopics {
    pub(crate) fn new(consensus: Consensus, lessor: Lessor) -> Self {
        Self {
            consensus,
            lessor,
            started_at: Instant::now(),
            topics: Mutex::default(),
        }
    }

    fn topic(&self, watched: VisibleTarget) -> Arc<Topic> {
        let mut topics = self.topics.lock();
        if let Some(topic) = topics.get(&watched).and_then(Weak::upgrade) {
            return topic;
        }
        if topics.len() == topics.capacity() {
            topics.retain(|_, topic| topic.strong_count() > 0);
            // Reserved, so that the next cleanup is not needed soon.
            let len = topics.len();
            topics.reserve(len + 1);
        }
        let topic = Arc::new(Topic::new(watched.clone()));
        topics.insert(watched, Arc::downgrade(&topic));
        topic
    }

    fn look_up(&self, topic: &Topic) -> Arc<LoadLookup> {
        // Read first, so that the next lookup includes concurrent changes.
        let count = *self.lessor.load_changes().borrow();
        topic.look_up(self.second(), count, |watched| {
            let mut instances = watched_instances(&self.consensus.view(), watched);
            self.lessor.fill_loads(&mut instances);
            let lookup = instances
                .iter()
                .filter_map(|instance| Some((instance.key().clone(), instance.standing.load?)));
            lookup.collect()
        })
    }

    /// The current second, counted from 1.
    fn second(&self) -> u64 {
        self.started_at.elapsed().as_secs() + 1
    }

    fn next_second(&self) -> Instant {
        self.started_at + Duration::from_secs(self.second())
    }
}

// === impl Topic ===

impl Topic {
    fn new(watched: VisibleTarget) -> Self {
        Self {
            watched,
            latest: Mutex::default(),
        }
    }

    /// Returns the loads of this second. Looks them up only if some have changed.
    fn look_up(
        &self,
        second: u64,
        count: u64,
        look_up: impl FnOnce(&VisibleTarget) -> BTreeMap<InstanceKey, Load>,
    ) -> Arc<LoadLookup> {
        let mut latest = self.latest();
        if latest.second < second && latest.count < count {
            let loads = look_up(&self.watched);
            *latest = Arc::new(LoadLookup {
                number: latest.number + 1,
                second,
                count,
                changes: Arc::new(LoadChanges::between(&latest.loads, &loads)),
                loads,
                all: OnceLock::new(),
            });
        }
        Arc::clone(&latest)
    }

    fn latest(&self) -> MutexGuard<'_, Arc<LoadLookup>> {
        self.latest.lock()
    }
}

// === impl LoadLookup ===

impl LoadLookup {
    /// The changes since an earlier lookup.
    fn since(&self, before: &Self) -> Arc<LoadChanges> {
        let between = || Arc::new(LoadChanges::between(&before.loads, &self.loads));
        match self.number - before.number {
            0 => Arc::default(),
            1 => Arc::clone(&self.changes),
            _ if before.number == 0 => Arc::clone(self.all.get_or_init(between)),
            _ => between(),
        }
    }
}

// === impl LoadSubscriptions ===

impl LoadSubscriptions {
    pub(super) fn new(topics: Arc<LoadTopics>) -> Self {
        Self {
            changes: topics.lessor.load_changes(),
            topics,
            sent_count: 0,
            has_new_subscriber: false,
            next: Instant::now(),
            subscribers: BTreeMap::new(),
            waiting: Vec::new(),
        }
    }

    /// Adds a subscription. Its first update contains all known loads, even if there are none, because loads from other
    /// members are not comparable.
    pub(super) fn add(&mut self, id: SubscriptionId, watched: VisibleTarget) {
        let topic = self.topics.topic(watched);
        self.subscribers.insert(id, Subscriber { topic, last_sent: None });
        self.has_new_subscriber = true;
    }

    pub(super) fn remove(&mut self, id: SubscriptionId) {
        self.subscribers.remove(&id);
    }

    /// Waits until the loads have changed and the next second has begun. Cancel-safe.
    pub(super) async fn due(&mut self) {
        if !self.waiting.is_empty() {
            // Yield between lookups, each of which may read many thousand instances.
            return yield_now().await;
        }
        let sent_count = self.sent_count;
        let has_new_subscriber = self.has_new_subscriber;
        let has_changes = |count: &u64| has_new_subscriber || *count > sent_count;
        if self.subscribers.is_empty() || self.changes.wait_for(has_changes).await.is_err() {
            std::future::pending::<()>().await;
        }
        sleep_until(self.next).await;
    }

    /// The update of the next subscription, if there are changes and the subscription has started.
    pub(super) fn next_update(
        &mut self,
        has_started: impl Fn(SubscriptionId) -> bool,
    ) -> Option<(SubscriptionId, Arc<LoadChanges>)> {
        if self.waiting.is_empty() {
            self.waiting.extend(self.subscribers.keys());
            self.sent_count = u64::MAX;
            self.has_new_subscriber = false;
        }
        let id = self.waiting.pop()?;
        if self.waiting.is_empty() {
            self.next = self.topics.next_second();
        }
        // The subscription may have ended.
        let subscriber = self.subscribers.get_mut(&id)?;
        if !has_started(id) {
            self.has_new_subscriber = true;
            return None;
        }
        let lookup = self.topics.look_up(&subscriber.topic);
        self.sent_count = self.sent_count.min(lookup.count);
        let Some(before) = subscriber.last_sent.replace(Arc::clone(&lookup)) else {
            return Some((id, lookup.since(&LoadLookup::default())));
        };
        let changes = lookup.since(&before);
        (!changes.loads.is_empty()).then_some((id, changes))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{Filter, WatchScope, WatchTarget};

    use super::*;

    fn key(id: &str) -> InstanceKey {
        InstanceKey {
            namespace: "shop".parse().unwrap(),
            service: "web".parse().unwrap(),
            id: id.parse().unwrap(),
        }
    }

    fn load(load: u32) -> Load {
        Load::try_from(load).unwrap()
    }

    fn topic() -> Topic {
        Topic::new(
            WatchTarget {
                scope: WatchScope::Namespace("shop".parse().unwrap()),
                filter: Filter::default(),
            }
            .into(),
        )
    }

    #[test]
    fn only_changed_loads_are_sent() {
        let topic = topic();
        let nothing = LoadLookup::default();
        let first = topic.look_up(1, 1, |_| BTreeMap::from([(key("a"), load(1)), (key("b"), load(2))]));
        let all = [(key("a"), Some(load(1))), (key("b"), Some(load(2)))];
        assert_eq!(first.since(&nothing).loads, all);
        assert_eq!(first.since(&first).loads, []);
        let second = topic.look_up(2, 2, |_| BTreeMap::from([(key("b"), load(3))]));
        let changes = [(key("a"), None), (key("b"), Some(load(3)))];
        assert_eq!(second.since(&first).loads, changes);
        assert_eq!(second.since(&nothing).loads, changes[1..]);
        let third = topic.look_up(3, 3, |_| BTreeMap::from([(key("a"), load(1)), (key("b"), load(3))]));
        assert_eq!(
            third.since(&first).loads,
            changes[1..],
            "the changes since an older lookup are incomplete"
        );
    }

    #[test]
    fn loads_are_looked_up_once_per_second_and_only_after_changes() {
        let topic = topic();
        let look_up = |second, count| topic.look_up(second, count, |_| BTreeMap::from([(key("a"), load(1))]));
        let never = |second, count| topic.look_up(second, count, |_| panic!("unnecessary lookup"));
        let first = look_up(1, 5);
        let nothing = LoadLookup::default();
        assert!(Arc::ptr_eq(&first.since(&nothing), &never(1, 6).since(&nothing)));
        assert_eq!(never(1, 6).count, 5, "the sixth change has not been looked up");
        never(9, 5);
        let second = look_up(9, 6);
        assert_eq!(second.count, 6);
        assert!(Arc::ptr_eq(&second.since(&nothing), &never(9, 6).since(&nothing)));
    }
}
