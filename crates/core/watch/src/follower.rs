//! The queues of changes for the indexes of this member.
//!
//! An index serves all teams. Unlike a watcher, it therefore does not start anew after a large entry or a backlog: it
//! receives the names of the services whose changes are not listed, and the changes of all other services.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use quorate_model::{Changes, Epoch, NamespaceName, Resync, Revision, WatchScope};
use tokio::sync::Notify;

use crate::{Item, Limits, ring::EntryChanges};

/// Entries whose changes take at most so many bytes have a limit of their own, which large entries cannot use up.
const SMALL_ENTRY_LEN_MAX: usize = 64 << 10;

/// The changes of some namespaces, for one index. Limits, the status and the propagation barrier do not count it.
#[derive(Debug)]
pub struct Follower {
    namespaces: Vec<NamespaceName>,
    /// The limit for each of the three sizes of the queue.
    len_max: usize,
    /// Locked briefly, never across an await.
    queue: Mutex<Queue>,
    woken: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    is_replaced: bool,
    batches: Vec<ChangeBatch>,
    small_entries_len: usize,
    large_entries_len: usize,
    unlisted_len: usize,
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

    /// Replaces the changes by the names of their services.
    fn unlist(&mut self) {
        let items = mem::take(&mut self.items);
        let mut services: Vec<_> = (items.iter().filter_map(Item::instance))
            .map(|change| Resync::Scope(WatchScope::Service(change.key().service_key())))
            .collect();
        services.dedup();
        self.unlisted.extend_from_slice(&services);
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
        let listed_len = match entry.len() {
            ..=SMALL_ENTRY_LEN_MAX => &mut queue.small_entries_len,
            _ => &mut queue.large_entries_len,
        };
        if *listed_len < self.len_max {
            *listed_len += entry.len();
        } else {
            batch.unlist();
        }
        if !batch.unlisted.is_empty() {
            queue.unlisted_len += size_of_val(&batch) + size_of_val(batch.unlisted.as_slice());
        }
        queue.batches.push(batch);
        let is_full = queue.unlisted_len > self.len_max;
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
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
