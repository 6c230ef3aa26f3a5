//! The stream of a client that watches keys.

use std::sync::Arc;

use quorate_model::{
    Epoch, ResetReason, ResumePoint, Revision,
    keys::{KeyPattern, KeyScope, KeyVersion, PackedEntry},
};
use tokio::sync::Notify;

use super::{
    KeyUpdate,
    watcher::{KeyWatcher, Unsent},
};
use crate::{AckBeyondSent, Hub, Watcher};

/// The keys that a client watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyTarget {
    /// What it has requested.
    pub scope: KeyScope,
    /// The parts of the scope that it may read: in order, and without overlaps.
    pub visible: Vec<KeyScope>,
    /// The keys that it may read, or none for all. Clients for which these are equal share the limits of the hub.
    pub readable: Option<Vec<KeyPattern>>,
}

/// A stream of a client that watches keys. Dropping it counts as a disconnect, unless it was closed.
#[derive(Debug)]
pub struct KeySession {
    hub: Hub,
    number: u64,
    woken: Arc<Notify>,
    is_closed: bool,
}

// === impl KeyTarget ===

impl KeyTarget {
    /// The visible ones of `changes`, which are in the order of their keys.
    pub(super) fn select(&self, changes: &[KeyVersion]) -> Vec<KeyVersion> {
        let is_visible = |change: &&KeyVersion| {
            let name = change.key().name.as_str();
            let after = self.visible.partition_point(|scope| scope.range.as_str() <= name);
            self.visible[..after].last().is_some_and(|it| it.contains(change.key()))
        };
        let first = self.scope.first();
        let rest = &changes[changes.partition_point(|change| *change.key() < first)..];
        let in_scope = rest.iter().take_while(|change| self.scope.contains(change.key()));
        in_scope.filter(is_visible).cloned().collect()
    }
}

// === impl Hub ===

impl Hub {
    /// Opens a session that resumes from a revision which the hub has processed, or that starts with the whole state for
    /// the given reason. `None` if the limit of sessions is reached.
    pub fn watch_keys(
        &self,
        client: Watcher,
        target: Arc<KeyTarget>,
        from: Result<ResumePoint, ResetReason>,
    ) -> Option<KeySession> {
        self.count_session()?;
        let woken = Arc::<Notify>::default();
        let number = self
            .keys()
            .add(KeyWatcher::new(client, target, Arc::clone(&woken)), from);
        Some(KeySession {
            hub: self.clone(),
            number,
            woken,
            is_closed: false,
        })
    }
}

// === impl KeySession ===

impl KeySession {
    /// Waits until there may be updates.
    pub async fn wait_for_updates(&self) {
        self.woken.notified().await;
    }

    /// Returns the next update, if there is one.
    pub fn pull(&self) -> Option<KeyUpdate> {
        let now = self.hub.now();
        let keys = &mut *self.hub.keys();
        keys.watchers.get_mut(&self.number)?.pull(&keys.history, now)
    }

    /// Sends the visible keys of a state that was loaded after [`KeyUpdate::NeedsState`]. Returns false if too many
    /// states are being sent.
    #[must_use]
    pub fn send_state(&self, at: (Epoch, Revision), reason: ResetReason, keys: Vec<PackedEntry>) -> bool {
        let now = self.hub.now();
        let has_capacity = self.hub.keys().reserve(self.number, keys.capacity(), now);
        if has_capacity {
            self.with_watcher(|watcher| watcher.send(at, Some(reason), Unsent::State(keys.into()), now));
        }
        has_capacity
    }

    /// Drops all pending changes, and continues with the whole state.
    pub fn reset(&self, reason: ResetReason) {
        self.with_watcher(|watcher| watcher.reset(reason));
    }

    /// Requests a progress marker, which follows all pending changes.
    pub fn request_progress(&self) {
        self.with_watcher(KeyWatcher::request_progress);
    }

    /// Records that the client has applied everything up to a revision.
    pub fn acknowledge(&self, revision: Revision) -> Result<(), AckBeyondSent> {
        let mut result = Ok(());
        self.with_watcher(|watcher| {
            if revision > watcher.sent {
                result = Err(AckBeyondSent { sent: watcher.sent });
            } else {
                watcher.acknowledged = watcher.acknowledged.max(revision);
            }
        });
        self.hub.notify_ack_waiters();
        result
    }

    /// Dropping the session no longer counts as a disconnect: the client will not resume it.
    pub fn close_on_drop(&mut self) {
        self.is_closed = true;
    }

    fn with_watcher(&self, change: impl FnOnce(&mut KeyWatcher)) {
        if let Some(watcher) = self.hub.keys().watchers.get_mut(&self.number) {
            change(watcher);
        }
    }
}

impl Drop for KeySession {
    fn drop(&mut self) {
        let disconnected_at = (!self.is_closed).then(|| self.hub.now());
        self.hub.keys().remove(self.number, disconnected_at);
        self.hub.uncount_session();
    }
}
