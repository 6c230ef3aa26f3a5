//! The queue of applied changes. The sender never waits for the hub.

use std::{collections::VecDeque, mem};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Changes, Epoch, Revision, keys::KeyVersion};
use tokio::sync::Notify;

use crate::{
    Limits,
    backlog::Backlog,
    batch::{change_len, key_changes_len},
    resets,
};

/// How much larger than the history the queue may be, in bytes. The hub drops queued changes as soon as it has sorted
/// them, and changes of new instances take more memory than those in the history.
const QUEUED_LEN_FACTOR: usize = 8;

/// A change of the state that readers see.
#[derive(Debug, Clone)]
pub enum AppliedChange {
    /// A log entry has changed something.
    Changed(Revision, Changes),
    /// A log entry has changed these keys, which are in order.
    Keys(Revision, Vec<KeyVersion>),
    /// A log entry has erased earlier versions of keys.
    Purged(Revision),
    /// A log entry has created or ended sessions of the Consul API.
    Sessions(Revision),
    /// The whole state was replaced by that of this revision.
    Replaced(Revision),
}

/// Applied changes that the hub has not taken yet.
#[derive(Debug)]
pub(crate) struct Feed {
    queue: Mutex<QueuedChanges>,
    not_empty: Notify,
    /// The limit for each size of the backlog.
    len_max: usize,
    keys_len_max: usize,
}

/// All changes since the hub last took them.
#[derive(Debug, Default)]
pub(crate) struct QueuedChanges {
    /// In revision order.
    pub(crate) applied: VecDeque<AppliedChange>,
    /// The revision up to which all changes were passed.
    pub(crate) reached: Option<(Epoch, Revision)>,
    /// Whether changes were dropped because the hub was too slow. It then ignores the others, and resets all watchers.
    pub(crate) has_gap: bool,
    /// The same for keys and their watchers alone.
    pub(crate) has_key_gap: bool,
    keys_len: usize,
    backlog: Backlog,
}

// === impl Feed ===

impl Feed {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            queue: Mutex::default(),
            not_empty: Notify::new(),
            len_max: limits.ring_bytes_max.saturating_mul(QUEUED_LEN_FACTOR / 2),
            keys_len_max: limits.key_bytes_max.saturating_mul(QUEUED_LEN_FACTOR),
        }
    }

    /// Adds the changes up to the revision `reached`. If the hub cannot keep up, further changes are dropped, and their
    /// watchers receive the whole state. If even their names overflow, all watchers do. The hub then frees the queued
    /// changes, because that would delay the sender.
    pub(crate) fn push(&self, epoch: Epoch, mut applied: Vec<AppliedChange>, reached: Revision) {
        let keys_len: usize = applied.iter().map(AppliedChange::keys_len).sum();
        let mut queue = self.queue();
        queue.reached = Some((epoch, reached));
        for change in &mut applied {
            if let AppliedChange::Changed(_, changes) = change {
                queue.count(changes, self.len_max);
            }
        }
        queue.keys_len += keys_len;
        queue.has_key_gap |= queue.keys_len > self.keys_len_max;
        if queue.has_key_gap {
            applied.retain(|change| change.keys_len() == 0);
        }
        if !queue.has_gap {
            queue.applied.extend(applied);
        }
        drop(queue);
        self.not_empty.notify_one();
    }

    /// Waits for changes and takes all of them.
    pub(crate) async fn take(&self) -> QueuedChanges {
        loop {
            let queue = mem::take(&mut *self.queue());
            if queue.reached.is_some() {
                return queue;
            }
            self.not_empty.notified().await;
        }
    }

    fn queue(&self) -> MutexGuard<'_, QueuedChanges> {
        self.queue.lock()
    }
}

// === impl AppliedChange ===

impl AppliedChange {
    fn keys_len(&self) -> usize {
        let Self::Keys(_, changes) = self else { return 0 };
        key_changes_len(changes)
    }
}

// === impl QueuedChanges ===

impl QueuedChanges {
    fn count(&mut self, changes: &mut Changes, limit: usize) {
        if !self
            .backlog
            .admits_changes(changes.instances.iter().map(change_len).sum(), limit)
        {
            let unlisted = mem::take(&mut changes.instances);
            changes.anew.extend(resets::scopes_of(unlisted.iter()));
        }
        let names_len = size_of_val(changes.anew.as_slice()) + size_of_val(changes.guards.as_slice());
        self.has_gap |= !self.backlog.admits_names(names_len, limit);
    }
}
