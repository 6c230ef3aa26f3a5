//! A local cache of keys.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{
    Revision,
    keys::{KeyEntry, KeyName, KeyPrefix, KeyVersion},
};
use quorate_net::Backoff;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    KeyWatcher, Keys,
    background::Background,
    watcher::{CLOSE_WAIT_MAX, Update},
};
use crate::{
    Error,
    service_cache::{REJECTED_DELAY_MAX, REJECTED_DELAY_MIN},
    watch_multiplexer::unavailable,
};

/// The keys with a prefix in memory, kept up to date by a watch. Reading it never waits for the network.
///
/// It applies each transaction as a whole, and before a write with a [propagation barrier](Keys::propagate) returns. It
/// keeps its last state while no member can be reached; [`age`](Self::age) returns how old that may be.
///
/// Cheap to clone; the watch ends with the last clone. Call [`close`](Self::close) before the process exits. Otherwise
/// writes with a propagation barrier wait for this cache until a timeout.
#[derive(Debug, Clone)]
pub struct KeyCache {
    state: watch::Receiver<State>,
    task: Arc<Background>,
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<KeyName, Arc<KeyEntry>>,
    revision: Revision,
    /// The latest time at which the entries are known to have been up to date.
    current_at: Option<Instant>,
    failure: Option<Error>,
}

// === impl Keys ===

impl Keys {
    /// Caches the keys with a prefix that the client may read. Returns when the cache has them, and keeps waiting while no
    /// member responds.
    ///
    /// # Errors
    ///
    /// If the cluster rejects the watch.
    pub async fn cache(&self, prefix: KeyPrefix) -> Result<KeyCache, Error> {
        let mut watcher = self.watch(prefix.clone().into());
        let mut first = State::default();
        first.apply(watcher.next_update().await?);
        let (sender, state) = watch::channel(first);
        let task = Arc::new(Background::spawn(follow(self.clone(), prefix, watcher, sender)));
        Ok(KeyCache { state, task })
    }
}

/// Applies updates until all clones of the cache are dropped. After a rejection, it starts a new watch.
async fn follow(keys: Keys, prefix: KeyPrefix, mut watcher: KeyWatcher, state: watch::Sender<State>) {
    let mut backoff = Backoff::new(REJECTED_DELAY_MIN, REJECTED_DELAY_MAX);
    loop {
        let received = tokio::select! {
            () = state.closed() => break,
            received = watcher.next_update() => received,
        };
        match received {
            Ok(update) => {
                backoff.reset();
                state.send_if_modified(|state| state.apply(update));
            }
            Err(error) => {
                state.send_if_modified(|state| state.failure.replace(error).is_none());
                let delay = keys.client.rpc.retry_delay(&mut backoff);
                if timeout(delay, state.closed()).await.is_ok() {
                    return;
                }
                watcher = keys.watch(prefix.clone().into());
            }
        }
    }
    watcher.close().await;
}

// === impl State ===

impl State {
    /// Returns whether the update is more than a progress marker.
    fn apply(&mut self, update: Update) -> bool {
        let event = &update.event;
        let is_event = !update.event.is_progress();
        if event.reset.is_some() {
            self.entries.clear();
        }
        self.revision = event.revision;
        self.failure = None;
        self.current_at = self.current_at.max(update.current_at);
        for change in update.event.changes {
            match change {
                KeyVersion::Put(entry) => self.entries.insert(entry.key.name.clone(), entry),
                KeyVersion::Deleted(deletion) => self.entries.remove(&deletion.key.name),
            };
        }
        is_event
    }
}

// === impl KeyCache ===

impl KeyCache {
    /// Returns a key, by its whole name. Two calls may see different revisions, unlike [`entries`](Self::entries).
    pub fn get(&self, name: &KeyName) -> Option<Arc<KeyEntry>> {
        self.state.borrow().entries.get(name).cloned()
    }

    /// Returns all keys of one revision, in order.
    pub fn entries(&self) -> Vec<Arc<KeyEntry>> {
        self.state.borrow().entries.values().cloned().collect()
    }

    /// Returns the revision up to which the cache has all changes.
    pub fn revision(&self) -> Revision {
        self.state.borrow().revision
    }

    /// Returns the maximum age of the keys: their staleness as measured by a member, and the time since then. It grows
    /// while no member can be reached. Absent if no member has measured it yet.
    pub fn age(&self) -> Option<Duration> {
        self.state.borrow().current_at.map(|at| at.elapsed())
    }

    /// Returns why the cache is not updated at the moment: the cluster has rejected the watch. The cache keeps its keys,
    /// and retries at least every 30 s.
    pub fn failure(&self) -> Option<Error> {
        self.state.borrow().failure.clone()
    }

    /// Waits until keys have changed since the last call, or were replaced by a whole state. Cancel safe.
    ///
    /// # Errors
    ///
    /// Once for each [`failure`](Self::failure). The next call returns when the cache has recovered.
    pub async fn changed(&mut self) -> Result<(), Error> {
        let changed = self.state.changed().await;
        changed.map_err(|_| unavailable("the runtime of the cache has ended"))?;
        self.failure().map_or(Ok(()), Err)
    }

    /// Drops the cache. If it is the last clone, waits briefly until the member has removed the watch.
    pub async fn close(self) {
        drop(self.state);
        if let Some(task) = Arc::into_inner(self.task) {
            let _late = timeout(CLOSE_WAIT_MAX, task.join()).await;
        }
    }
}
