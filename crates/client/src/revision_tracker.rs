//! Tracks the newest revision that a client has seen, so that later reads are not older.

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Epoch, Revision};

/// The newest revision that a client has seen. It never decreases within an epoch.
#[derive(Debug, Default)]
pub(crate) struct RevisionTracker(Mutex<Option<SeenRevision>>);

/// A revision of an epoch, which identifies a state of the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SeenRevision {
    pub(crate) epoch: Epoch,
    pub(crate) revision: Revision,
}

// === impl RevisionTracker ===

impl RevisionTracker {
    /// Returns the newest revision, if any was seen.
    pub(crate) fn newest(&self) -> Option<SeenRevision> {
        *self.lock()
    }

    /// Records a revision. Another epoch replaces the previous one: the catalog was restored, and revisions restart.
    pub(crate) fn observe(&self, state: SeenRevision) {
        let mut newest = self.lock();
        match *newest {
            Some(current) if current.epoch == state.epoch && current.revision >= state.revision => {}
            Some(_) | None => *newest = Some(state),
        }
    }

    /// Discards the revision if it is of `epoch`, which the cluster has abandoned.
    pub(crate) fn forget(&self, epoch: Epoch) {
        let mut newest = self.lock();
        if newest.is_some_and(|current| current.epoch == epoch) {
            *newest = None;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<SeenRevision>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(epoch: u64, revision: u64) -> SeenRevision {
        let (epoch, revision) = (Epoch::new(epoch), Revision::new(revision));
        SeenRevision { epoch, revision }
    }

    #[test]
    fn revision_grows_within_an_epoch_and_restarts_with_the_next() {
        let tracker = RevisionTracker::default();
        assert_eq!(tracker.newest(), None);
        for (observed, newest) in [((1, 5), (1, 5)), ((1, 3), (1, 5)), ((1, 8), (1, 8)), ((2, 1), (2, 1))] {
            tracker.observe(state(observed.0, observed.1));
            assert_eq!(tracker.newest(), Some(state(newest.0, newest.1)));
        }
        tracker.forget(Epoch::new(1));
        assert_eq!(
            tracker.newest(),
            Some(state(2, 1)),
            "a revision of another epoch was discarded"
        );
        tracker.forget(Epoch::new(2));
        assert_eq!(tracker.newest(), None);
    }
}
