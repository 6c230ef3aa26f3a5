//! Divides the limit of watch topics between callers.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::{CallerKey, LimitReached, Share, Shares};

/// A topic counts towards the share of its first subscriber, until its last subscription ends.
#[derive(Debug)]
pub(crate) struct TopicShares {
    shares: Arc<Shares>,
    /// By the hash of the topic, so that its filter is not stored again.
    topics: Mutex<HashMap<u64, Weak<Share>>>,
}

impl TopicShares {
    pub(crate) fn new(shares: Arc<Shares>) -> Self {
        let topics = Mutex::default();
        Self { shares, topics }
    }

    /// The share of a topic, which each of its subscriptions retains.
    pub(super) fn acquire(&self, caller: CallerKey, topic: &impl Hash) -> Result<Arc<Share>, LimitReached> {
        let mut topics = self.topics.lock();
        let hash = topics.hasher().hash_one(topic);
        if let Some(share) = topics.get(&hash).and_then(Weak::upgrade) {
            return Ok(share);
        }
        let share = Arc::new(self.shares.acquire(caller, 1)?);
        if topics.len() == topics.capacity() {
            topics.retain(|_, share| share.strong_count() > 0);
            // The next cleanup follows after as many insertions as there are topics.
            let count = topics.len();
            topics.reserve(count);
        }
        topics.insert(hash, Arc::downgrade(&share));
        Ok(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CallerLimit;

    #[test]
    fn caller_with_many_topics_leaves_some_to_others_and_can_join_theirs() {
        let topics = TopicShares::new(Arc::new(Shares::new(CallerLimit::WatchTopics, 8, Arc::default())));
        let acquire = |topic: u32| topics.acquire(CallerKey::Unknown, &topic);
        let held: Vec<_> = (0..6).map(|topic| acquire(topic).unwrap()).collect();
        let refused = acquire(6).unwrap_err();
        assert_eq!(refused.to_string(), "6 different watch topics for an unknown address");
        let _other = topics.acquire(CallerKey::Administrator, &6_u32).unwrap();
        acquire(6).unwrap();
        drop(held);
        assert!((7..1_000).all(|topic| acquire(topic).is_ok()));
        assert!(topics.topics.lock().len() < 32);
    }
}
