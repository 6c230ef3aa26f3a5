//! Follows the catalog for a program that copies it elsewhere, so that propagation barriers wait for the copies.

mod holds;

use std::future::pending;

pub use holds::Holds;

use crate::{Error, WatchBuilder, WatchCheckpoint, WatchEvent, WatchPosition, Watcher};

/// A watch that is acknowledged by hand. A replaced watch blocks barriers until its successor has a state.
#[derive(Debug, Default)]
pub struct Follower {
    watcher: Option<Watcher>,
    /// An earlier watch, which is not read. It blocks barriers until [`Follower::release_replaced`].
    replaced: Option<Watcher>,
    /// The number of opened watches.
    generation: u64,
}

/// Identifies the events that a follower had returned at some time.
#[derive(Debug, Clone, Copy)]
pub struct Checkpoint {
    generation: u64,
    events: WatchCheckpoint,
}

impl Follower {
    /// Replaces the current watch.
    pub fn open(&mut self, watch: WatchBuilder) {
        self.retire();
        self.watcher = Some(watch.acknowledge_by_hand().open());
        self.generation += 1;
    }

    /// Stops reading the current watch. Barriers still wait for it.
    pub fn retire(&mut self) {
        let current = self.watcher.take();
        self.replaced = self.replaced.take().or(current);
    }

    /// Makes barriers wait for `watch`, as if it had been replaced.
    pub async fn block(&mut self, watch: WatchBuilder) {
        if self.replaced.is_none() {
            let watcher = self.replaced.insert(watch.acknowledge_by_hand().open());
            // The next watch reports the same error.
            drop(watcher.next().await);
        }
    }

    /// Whether barriers wait for a replaced watch.
    pub fn is_blocking(&self) -> bool {
        self.replaced.is_some()
    }

    /// Ends the replaced watch, once its successor has a state.
    pub fn release_replaced(&mut self) {
        self.replaced = None;
    }

    /// The next event. An error ends the watch, and without a watch there is no event. Cancel safe.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        let Some(watcher) = &mut self.watcher else {
            return pending().await;
        };
        watcher.next().await.inspect_err(|_| self.watcher = None)
    }

    /// The position of the current watch, once it has a state.
    pub fn position(&self) -> Option<WatchPosition> {
        self.watcher.as_ref()?.position()
    }

    /// Absent if there are no events to acknowledge.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        Some(Checkpoint {
            generation: self.generation,
            events: self.watcher.as_ref()?.checkpoint()?,
        })
    }

    /// Acknowledges the events up to `limit`, or else all events so far. Returns false if their watch has ended.
    pub fn acknowledge(&mut self, limit: Option<Checkpoint>) -> bool {
        match (&mut self.watcher, limit) {
            (Some(watcher), None) => watcher.acknowledge(),
            (Some(watcher), Some(limit)) if limit.generation == self.generation => {
                watcher.acknowledge_checkpoint(limit.events);
            }
            _ => return false,
        }
        true
    }

    /// Ends the watches, so that barriers no longer wait for them.
    pub fn close(&mut self) -> impl Iterator<Item = impl Future<Output = ()> + use<>> + use<> {
        let watchers = self.replaced.take().into_iter().chain(self.watcher.take());
        watchers.map(Watcher::close)
    }
}
