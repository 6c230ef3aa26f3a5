//! The client of a stream, and the part of its session that other tasks use to wake it.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Owner, ReadableServices, Revision, SessionId, SubscriptionId, client_bounds};
use tokio::sync::Notify;

/// The client of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watcher {
    /// The name of the client, for operators.
    pub client: Option<Owner>,
    /// Identifies the client across its streams.
    pub session: Option<SessionId>,
    /// The address of the client.
    pub address: String,
}

/// The part of a session that other tasks use to wake it.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) number: u64,
    pub(crate) watcher: Watcher,
    /// The services that the client could read when it subscribed, if that is known.
    readable: Mutex<Option<ReadableServices>>,
    is_mirror: AtomicBool,
    dirty: Mutex<Dirty>,
    woken: Notify,
}

/// The subscriptions that may have updates.
#[derive(Debug, Default)]
struct Dirty {
    /// In order, at most one entry for each subscription. The capacity is retained, so that waking a session allocates
    /// nothing.
    ids: Vec<SubscriptionId>,
    /// The subscription that was polled last. The search continues after it.
    last_polled: Option<SubscriptionId>,
}

/// The acknowledged revision has not been sent yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AckBeyondSent {
    /// The last revision that was sent.
    pub sent: Revision,
}

// === impl Session ===

impl Session {
    pub(crate) fn new(number: u64, watcher: Watcher) -> Self {
        Self {
            number,
            watcher,
            readable: Mutex::default(),
            is_mirror: AtomicBool::new(false),
            dirty: Mutex::default(),
            woken: Notify::new(),
        }
    }

    pub(crate) fn readable(&self) -> ReadableServices {
        let readable = self.readable.lock();
        readable.clone().unwrap_or(ReadableServices::All)
    }

    pub(crate) fn add_readable(&self, current: ReadableServices) {
        let mut readable = self.readable.lock();
        *readable = Some(match (readable.take(), current) {
            (None, current) => current,
            (Some(ReadableServices::Matching(earlier)), ReadableServices::Matching(current)) => {
                ReadableServices::matching(earlier.iter().chain(current.iter()).cloned())
            }
            (Some(ReadableServices::All), _) | (_, ReadableServices::All) => ReadableServices::All,
        });
    }

    pub(crate) fn mark_as_mirror(&self) {
        self.is_mirror.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn woken(&self) {
        self.woken.notified().await;
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.is_mirror.load(Ordering::Relaxed)
    }

    /// How long the client can keep using its state without this session.
    pub(crate) fn bound(&self) -> Duration {
        if self.is_mirror() {
            client_bounds::MIRROR
        } else {
            client_bounds::WATCHER
        }
    }

    /// Marks a subscription as updated and wakes the session. Returns whether the session had no updates before.
    pub(crate) fn wake(&self, id: SubscriptionId) -> bool {
        let mut dirty = self.dirty();
        let was_idle = dirty.ids.is_empty();
        if let Err(index) = dirty.ids.binary_search(&id) {
            dirty.ids.insert(index, id);
        }
        drop(dirty);
        if was_idle {
            self.woken.notify_one();
        }
        was_idle
    }

    pub(crate) fn next_dirty(&self) -> Option<SubscriptionId> {
        let mut dirty = self.dirty();
        if dirty.ids.is_empty() {
            return None;
        }
        let last = dirty.last_polled;
        let next = dirty.ids.partition_point(|id| Some(*id) <= last);
        let index = if next < dirty.ids.len() { next } else { 0 };
        dirty.last_polled = Some(dirty.ids.remove(index));
        dirty.last_polled
    }

    fn dirty(&self) -> MutexGuard<'_, Dirty> {
        self.dirty.lock()
    }
}
