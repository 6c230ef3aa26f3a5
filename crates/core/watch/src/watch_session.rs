//! A stream of a watching client, with its subscriptions.

use crate::{
    batch::{Batch, Format, Item},
    hub::{Hub, SubscribeError},
    session::{AckBeyondSent, Session, Watcher},
    snapshot_request::SnapshotRequest,
    subscription::{DeliveryProgress, Subscription},
    topic::BATCHES_PER_PULL_MAX,
};
use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Epoch, ReadableServices, ResetReason, ResumePoint, Revision, SubscriptionId, VisibleTarget};
use std::{collections::BTreeMap, sync::Arc};

/// A stream of a watching client. Dropping it without [`WatchSession::close`] means that the client has disconnected.
#[derive(Debug)]
pub struct WatchSession {
    hub: Hub,
    session: Arc<Session>,
    subscriptions: Mutex<BTreeMap<SubscriptionId, Arc<Subscription>>>,
    is_closed: bool,
}

/// The next update of a subscription.
#[derive(Debug)]
pub enum SessionUpdate {
    /// Changes.
    Batches(SubscriptionId, Vec<Arc<Batch>>),
    /// The whole state must be sent. The caller passes its revision to [`WatchSession::snapshot_sent`].
    Reset(SubscriptionId, ResetReason, SnapshotRequest),
    /// All changes up to this revision were sent.
    Progress(SubscriptionId, Epoch, Revision),
}

impl WatchSession {
    pub(crate) fn new(hub: Hub, session: Arc<Session>) -> Self {
        Self {
            hub,
            session,
            subscriptions: Mutex::default(),
            is_closed: false,
        }
    }

    /// Records the current permissions of the client. It may still use the state that it has read with earlier ones.
    pub fn add_readable(&self, current: ReadableServices) {
        self.session.add_readable(current);
    }

    /// The services that the client may read. Clients for which these are equal share the limits of the hub.
    pub fn readable(&self) -> ReadableServices {
        self.session.readable()
    }

    /// Creates a subscription that resumes from a state of the client, or that starts with the whole state for the
    /// given reason.
    pub fn subscribe(
        &self,
        id: SubscriptionId,
        watched: &VisibleTarget,
        from: Result<ResumePoint, ResetReason>,
    ) -> Result<(), SubscribeError> {
        let mut subscriptions = self.subscriptions();
        if subscriptions.contains_key(&id) {
            return Err(SubscribeError::InUse);
        }
        let limit = self.hub.limits().subscriptions_max;
        if subscriptions.len() >= limit {
            return Err(SubscribeError::TooManySubscriptions { limit });
        }
        let subscription = self.hub.subscribe(&self.session, id, watched, from)?;
        subscriptions.insert(id, Arc::clone(&subscription));
        drop(subscriptions);
        subscription.wake();
        Ok(())
    }

    /// The client of the stream.
    pub fn watcher(&self) -> &Watcher {
        &self.session.watcher
    }

    /// Records that the client is a mirror. Its copies outlast the session, so even an orderly end counts as a disconnect.
    pub fn mark_as_mirror(&self) {
        self.session.mark_as_mirror();
    }

    /// The targets of all subscriptions.
    pub fn targets(&self) -> Vec<(SubscriptionId, VisibleTarget)> {
        let subscriptions = self.subscriptions();
        let targets = subscriptions.iter();
        targets
            .map(|(id, subscription)| (*id, subscription.topic.watched.clone()))
            .collect()
    }

    /// Ends a subscription. Returns false if it does not exist.
    pub fn unsubscribe(&self, id: SubscriptionId) -> bool {
        let removed = self.subscriptions().remove(&id);
        if let Some(subscription) = &removed {
            self.hub.unsubscribe(subscription);
            self.hub.notify_ack_waiters();
        }
        removed.is_some()
    }

    /// Ends a subscription that the client still expects. The client may continue to use the state that it has.
    pub fn refuse(&self, id: SubscriptionId) {
        let removed = self.subscriptions().remove(&id);
        if let Some(subscription) = &removed {
            self.hub.refuse(subscription);
            self.hub.notify_ack_waiters();
        }
    }

    /// Returns whether a subscription exists.
    pub fn contains(&self, id: SubscriptionId) -> bool {
        self.subscriptions().contains_key(&id)
    }

    /// The number of subscriptions.
    pub fn len(&self) -> usize {
        self.subscriptions().len()
    }

    /// Returns whether there are no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Records that the client has applied everything up to a revision. Has no effect if the subscription has ended.
    pub fn acknowledge(&self, id: SubscriptionId, revision: Revision) -> Result<(), AckBeyondSent> {
        let Some(subscription) = self.subscriptions().get(&id).cloned() else {
            return Ok(());
        };
        let mut progress = subscription.progress();
        if revision > progress.sent {
            return Err(AckBeyondSent { sent: progress.sent });
        }
        progress.acknowledged = progress.acknowledged.max(revision);
        drop(progress);
        self.hub.notify_ack_waiters();
        Ok(())
    }

    /// Requests a progress marker for one subscription or for all.
    pub fn request_progress(&self, id: Option<SubscriptionId>) {
        let subscriptions = self.subscriptions();
        let is_selected = |subscription: &&Arc<Subscription>| id.is_none_or(|id| subscription.id == id);
        for subscription in subscriptions.values().filter(is_selected) {
            subscription.request_progress();
        }
    }

    /// Waits until there may be updates.
    pub async fn wait_for_updates(&self) {
        self.session.woken().await;
    }

    /// Returns the next update, if there is one.
    pub fn pull(&self) -> Option<SessionUpdate> {
        loop {
            let id = self.session.next_dirty()?;
            let Some(subscription) = self.subscriptions().get(&id).cloned() else {
                continue;
            };
            if let Some(pulled) = self.pull_from(&subscription) {
                return Some(pulled);
            }
        }
    }

    fn pull_from(&self, subscription: &Subscription) -> Option<SessionUpdate> {
        let id = subscription.id;
        let mut progress = subscription.progress();
        // The order matters. `progress` is locked first, so that a requested marker is not older than the position at
        // its request. The topic is read last, so that it contains everything up to the position.
        let (epoch, position) = self.hub.position();
        if let Some(reason) = progress.reset.take() {
            return Some(self.reset(subscription, &progress, reason));
        }
        match subscription.topic.batches_after(progress.cursor) {
            Err(reason) => Some(self.reset(subscription, &progress, reason)),
            Ok(batches) => {
                if let Some(last) = batches.last() {
                    progress.cursor = last.revision;
                    progress.sent = last.revision;
                    let has_more = progress.marker_requested || batches.len() == BATCHES_PER_PULL_MAX;
                    drop(progress);
                    // Newer batches need no wake-up here: a topic adds a batch before it wakes its subscribers.
                    if has_more {
                        subscription.wake();
                    }
                    return Some(SessionUpdate::Batches(id, batches));
                }
                progress.cursor = progress.cursor.max(position);
                if !std::mem::take(&mut progress.marker_requested) {
                    return None;
                }
                progress.sent = progress.cursor;
                Some(SessionUpdate::Progress(id, epoch, progress.cursor))
            }
        }
    }

    fn reset(&self, subscription: &Subscription, progress: &DeliveryProgress, reason: ResetReason) -> SessionUpdate {
        let counters = self.hub.counters();
        if progress.has_state || reason != ResetReason::New {
            counters.resets.add(1);
        }
        let request = SnapshotRequest {
            topic: Arc::clone(&subscription.topic),
            at_least: progress.cursor,
            counters: Arc::clone(counters),
        };
        SessionUpdate::Reset(subscription.id, reason, request)
    }

    /// Continues a subscription after the snapshot that was sent to it.
    pub fn snapshot_sent(&self, id: SubscriptionId, revision: Revision) {
        let Some(subscription) = self.subscriptions().get(&id).cloned() else {
            return;
        };
        let mut progress = subscription.progress();
        progress.cursor = revision;
        progress.sent = revision;
        progress.has_state = true;
        drop(progress);
        subscription.wake();
    }

    /// Returns the encoded change. The first call for a format creates it with `encode`.
    pub fn encoded<'a>(
        &self,
        item: &'a Item,
        format: Format,
        encode: impl FnOnce(&Item) -> bytes::Bytes,
    ) -> &'a bytes::Bytes {
        item.bytes(format, self.hub.counters(), encode)
    }

    /// Closes the session at the request of the client.
    pub fn close(mut self) {
        self.close_on_drop();
    }

    /// Dropping the session no longer counts as a disconnect: the client will not resume it.
    pub fn close_on_drop(&mut self) {
        self.is_closed = true;
    }

    fn subscriptions(&self) -> MutexGuard<'_, BTreeMap<SubscriptionId, Arc<Subscription>>> {
        self.subscriptions.lock()
    }
}

impl Drop for WatchSession {
    fn drop(&mut self) {
        let subscriptions = std::mem::take(&mut *self.subscriptions());
        let subscriptions: Vec<_> = subscriptions.into_values().collect();
        self.hub.close_session(&self.session, &subscriptions, self.is_closed);
    }
}
