//! Queues for the queries that read all instances of a service.
//!
//! Each invented tag causes such a read. One address may stand for all clients of a forwarder, so turns by caller alone
//! would leave their other queries behind these reads.

use std::{collections::HashMap, hash::Hash, sync::Arc};

use parking_lot::Mutex;
use quorate_gateway::{Error, Reason};
use tokio::{sync::OwnedMutexGuard, task::yield_now};

use super::server::CONCURRENT_QUERIES;

/// The queries of one queue: a third of what an address may have in progress. Several queues share two thirds.
const QUEUED_MAX: usize = CONCURRENT_QUERIES / 4;

/// The queries that a queue takes however long the others are: those of a client for each type of record.
const QUEUED_MIN: usize = 4;

/// One queue for each key. The number of queries in progress limits their number.
#[derive(Debug)]
pub(crate) struct ReadQueues<K> {
    queues: Mutex<HashMap<K, Arc<tokio::sync::Mutex<()>>>>,
    /// Each waiting query has a reference.
    waiting: Arc<()>,
}

/// Whether more queries wait behind a turn than a single client sends.
pub(crate) fn has_backlog(turn: &OwnedMutexGuard<()>) -> bool {
    Arc::strong_count(OwnedMutexGuard::mutex(turn)) > 2 * QUEUED_MIN
}

impl<K: Eq + Hash> ReadQueues<K> {
    pub(crate) fn new() -> Self {
        Self {
            queues: Mutex::default(),
            waiting: Arc::default(),
        }
    }

    /// Waits for the earlier queries with this key. The next one follows when the result is dropped.
    pub(crate) async fn enter(&self, key: K) -> Result<OwnedMutexGuard<()>, Error> {
        let (queue, waiting) = (self.queue(key), Arc::clone(&self.waiting));
        // `self` has one more reference to each.
        let (own, all) = (Arc::strong_count(&queue) - 1, Arc::strong_count(&waiting) - 1);
        if own > QUEUED_MIN && own + all > 2 * QUEUED_MAX {
            return Err(Error::new(Reason::Overloaded, "too many queries wait for this service"));
        }
        let turn = queue.lock_owned().await;
        // A read need not wait for anything: without this, the queries would run one after the other and never queue.
        yield_now().await;
        Ok(turn)
    }

    fn queue(&self, key: K) -> Arc<tokio::sync::Mutex<()>> {
        let mut queues = self.queues.lock();
        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| Arc::strong_count(queue) > 1);
        }
        Arc::clone(queues.entry(key).or_default())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn full_queue_refuses_its_own_queries_and_delays_no_others() {
        let queues = ReadQueues::new();
        let mut flood: Vec<_> = (0..QUEUED_MAX).map(|_| Box::pin(queues.enter("web"))).collect();
        assert!(flood.iter_mut().all(|query| query.now_or_never().is_none()));
        assert_eq!(queues.enter("web").await.unwrap_err().reason(), Reason::Overloaded);
        drop(queues.enter("db").await.unwrap());
        drop(flood);
        drop(queues.enter("web").await.unwrap());
    }

    #[tokio::test]
    async fn several_full_queues_leave_room_for_other_queries_of_their_address() {
        let queues = ReadQueues::new();
        let mut flood: Vec<_> = (0..CONCURRENT_QUERIES)
            .map(|it| Box::pin(queues.enter(it % 4)))
            .collect();
        flood.retain_mut(|query| query.now_or_never().is_none());
        assert!(flood.len() < 2 * QUEUED_MAX, "{} queries wait", flood.len());
        drop(queues.enter(4).await.unwrap());
    }
}
