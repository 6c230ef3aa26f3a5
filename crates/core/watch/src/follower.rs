//! The queues of changes for the indexes of this member.
//!
//! An index serves all teams. Unlike a watcher, it therefore does not start anew after a large entry or a backlog: it
//! receives the names of the services whose changes are not listed, and the changes of all other services.

use std::{mem, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Changes, Epoch, NamespaceName, Resync, Revision};
use tokio::sync::Notify;

use crate::{Item, Limits, backlog::Backlog, resets, ring::EntryChanges};

/// The changes of some namespaces, for one index. Limits, the status and the propagation barrier do not count it.
#[derive(Debug)]
pub struct Follower {
    namespaces: Vec<NamespaceName>,
    /// The limit for each size of the backlog.
    len_max: usize,
    /// Locked briefly, never across an await.
    queue: Mutex<Queue>,
    woken: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    is_replaced: bool,
    batches: Vec<ChangeBatch>,
    backlog: Backlog,
}

/// Everything that has happened since the last pull.
#[derive(Debug)]
pub enum CatalogChange {
    /// The changes of consecutive entries.
    Batches(Vec<ChangeBatch>),
    /// Any service may have changed. Changes that the current state contains may still follow.
    Replaced,
}

/// The changes of one entry.
#[derive(Debug)]
pub struct ChangeBatch {
    /// The revision of the entry.
    pub revision: Revision,
    /// Changes of instances, in the order of their keys.
    pub items: Vec<Item>,
    /// The scopes in which more has changed. Only a single service can have gained or lost instances in this way.
    pub unlisted: Vec<Resync>,
}

// === impl CatalogChange ===

impl CatalogChange {
    /// The changes that are available.
    pub fn batches(&self) -> &[ChangeBatch] {
        match self {
            Self::Batches(batches) => batches,
            Self::Replaced => &[],
        }
    }

    /// Whether all changes are listed.
    pub fn is_complete(&self) -> bool {
        matches!(self, Self::Batches(batches) if batches.iter().all(|it| it.unlisted.is_empty()))
    }
}

// === impl ChangeBatch ===

impl ChangeBatch {
    /// The batch of a follower of all namespaces, for the tests of indexes.
    #[doc(hidden)]
    pub fn of_changes(revision: Revision, changes: Changes) -> Self {
        Self::of(&EntryChanges::new(Epoch::ZERO, revision, changes), |_| true)
    }

    fn of(entry: &EntryChanges, is_followed: impl Fn(&NamespaceName) -> bool) -> Self {
        let services = entry.services.iter().filter(|(key, _)| is_followed(&key.namespace));
        let unlisted = entry.resets.scopes().filter(|it| match it {
            Resync::Scope(scope) => is_followed(scope.namespace()),
            Resync::All => true,
        });
        Self {
            revision: entry.revision,
            items: services.flat_map(|(_, changes)| changes.iter().map(Item::of)).collect(),
            unlisted: unlisted.collect(),
        }
    }
}

// === impl Follower ===

impl Follower {
    pub(crate) fn new(namespaces: Vec<NamespaceName>, limits: Limits) -> Arc<Self> {
        let follower = Self {
            namespaces,
            len_max: limits.ring_bytes_max,
            queue: Mutex::default(),
            woken: Notify::new(),
        };
        follower.replace();
        Arc::new(follower)
    }

    /// Waits until there may be a change.
    pub async fn wait(&self) {
        self.woken.notified().await;
    }

    /// Takes all changes up to the position of the hub.
    pub fn pull(&self) -> CatalogChange {
        let queue = mem::take(&mut *self.queue());
        if queue.is_replaced {
            CatalogChange::Replaced
        } else {
            CatalogChange::Batches(queue.batches)
        }
    }

    pub(crate) fn push(&self, entry: &EntryChanges) {
        let mut batch = ChangeBatch::of(entry, |namespace| self.namespaces.contains(namespace));
        let mut queue = self.queue();
        if queue.is_replaced || (batch.items.is_empty() && batch.unlisted.is_empty()) {
            return;
        }
        let changes_len = entry.len() - entry.resets.len();
        if !queue.backlog.admits_changes(changes_len, self.len_max) {
            let items = mem::take(&mut batch.items);
            batch
                .unlisted
                .extend(resets::scopes_of(items.iter().filter_map(Item::instance)));
        }
        let is_full = !queue
            .backlog
            .admits_names(size_of_val(batch.unlisted.as_slice()), self.len_max);
        queue.batches.push(batch);
        drop(queue);
        if is_full {
            self.replace();
        }
        self.woken.notify_one();
    }

    pub(crate) fn replace(&self) {
        let replaced = Queue {
            is_replaced: true,
            ..Queue::default()
        };
        // Freed without the lock.
        let _dropped = mem::replace(&mut *self.queue(), replaced);
        self.woken.notify_one();
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}
