//! The request for the whole state of a topic, which shares the snapshot that other watchers receive.

use std::sync::Arc;

use quorate_model::{Epoch, Revision, VisibleTarget};

use crate::{StateSnapshot, counters::Counters, topic::Topic};

/// The permission to send the whole state to a subscription.
#[derive(Debug)]
pub struct SnapshotRequest {
    pub(crate) topic: Arc<Topic>,
    /// The snapshot must not be older than this: the watcher already has this revision.
    pub(crate) at_least: Revision,
    pub(crate) counters: Arc<Counters>,
}

impl SnapshotRequest {
    /// The scope and the filter of the snapshot.
    pub fn watched(&self) -> &VisibleTarget {
        &self.topic.watched
    }

    /// Returns the snapshot that is being sent to another watcher, if it is still current. Otherwise `build` creates
    /// one from the state that readers see now.
    pub fn get_or_build(
        &self,
        epoch: Epoch,
        build: impl FnOnce(&VisibleTarget) -> StateSnapshot,
    ) -> Arc<StateSnapshot> {
        let mut shared = self.topic.snapshot.lock();
        let fits = |snapshot: &Arc<StateSnapshot>| {
            snapshot.epoch == epoch
                && snapshot.revision >= self.at_least
                && self.topic.is_current(epoch, snapshot.revision)
        };
        if let Some(snapshot) = shared.upgrade().filter(fits) {
            return snapshot;
        }
        let snapshot = Arc::new(build(&self.topic.watched).counted(&self.counters));
        *shared = Arc::downgrade(&snapshot);
        snapshot
    }
}
