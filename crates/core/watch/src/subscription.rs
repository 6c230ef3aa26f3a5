//! A subscription: a topic, and the progress of its watcher.
//!
//! A subscription first joins its topic, then loads a view, and skips the changes that the view contains. Readers see
//! an entry before the hub does, so the view is never older than the log of the topic.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{ResetReason, Revision, SubscriptionId};

use crate::{session::Session, topic::Topic, written::WatchedScope};

/// A subscription of a session.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) id: SubscriptionId,
    pub(crate) topic: Arc<Topic>,
    session: Arc<Session>,
    /// Locked briefly, never across an await.
    progress: Mutex<DeliveryProgress>,
}

/// The progress of a subscription.
#[derive(Debug)]
pub(crate) struct DeliveryProgress {
    /// Everything up to this revision was sent.
    pub(crate) cursor: Revision,
    /// The revision that was sent last. Later ones cannot be acknowledged.
    pub(crate) sent: Revision,
    pub(crate) acknowledged: Revision,
    /// If set, the whole state must be sent next, for this reason.
    pub(crate) reset: Option<ResetReason>,
    /// Whether a progress marker must be sent next.
    pub(crate) marker_requested: bool,
    /// Whether the watcher has received a state from this member or resumed from its own.
    pub(crate) has_state: bool,
}

// === impl Subscription ===

impl Subscription {
    pub(crate) fn new(
        id: SubscriptionId,
        topic: Arc<Topic>,
        session: Arc<Session>,
        progress: DeliveryProgress,
    ) -> Self {
        Self {
            id,
            topic,
            session,
            progress: Mutex::new(progress),
        }
    }

    /// The key of the subscription in its topic.
    pub(crate) fn key(&self) -> (u64, SubscriptionId) {
        (self.session.number, self.id)
    }

    pub(crate) fn session(&self) -> &Arc<Session> {
        &self.session
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, DeliveryProgress> {
        self.progress.lock()
    }

    /// The scope, and the last acknowledged revision.
    pub(crate) fn acknowledged(&self) -> (WatchedScope, Revision) {
        ((&self.topic.watched).into(), self.progress().acknowledged)
    }

    /// Marks this subscription as updated and wakes its session. Returns whether the session had no updates before.
    pub(crate) fn wake(&self) -> bool {
        self.session.wake(self.id)
    }

    /// Requests a progress marker, which follows all pending changes.
    pub(crate) fn request_progress(&self) {
        self.progress().marker_requested = true;
        self.wake();
    }
}

// === impl DeliveryProgress ===

impl DeliveryProgress {
    /// The progress of a subscription that resumes from a revision. It receives a progress marker at once. The revision
    /// is not acknowledged yet: a client that has received a state may not have applied it.
    pub(crate) fn resuming(revision: Revision) -> Self {
        Self {
            cursor: revision,
            sent: revision,
            acknowledged: Revision::ZERO,
            reset: None,
            marker_requested: true,
            has_state: true,
        }
    }

    /// The progress of a subscription that starts with the whole state.
    pub(crate) fn starting_with_snapshot(reason: ResetReason) -> Self {
        Self {
            cursor: Revision::ZERO,
            sent: Revision::ZERO,
            acknowledged: Revision::ZERO,
            reset: Some(reason),
            marker_requested: false,
            has_state: false,
        }
    }
}
