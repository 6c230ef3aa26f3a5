//! Requests that wait for the next change of keys, and then read the state themselves.
//!
//! They receive no changes and acknowledge none, so the propagation barrier does not count them. The gateway limits
//! their number.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    Revision,
    keys::{KeyScope, KeyVersion},
};
use tokio::sync::Notify;

use super::index::ScopeIndex;
use crate::Hub;

/// The waiting requests of a member.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    index: ScopeIndex,
    /// Each with the revision up to which its client has the changes.
    by_number: BTreeMap<u64, (Revision, Arc<Notify>)>,
    /// The numbers of those that wait for sessions of the Consul API.
    of_sessions: BTreeSet<u64>,
    last_number: u64,
}

/// What a request waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Awaited {
    /// A write or a deletion in one of these scopes.
    Keys(Vec<KeyScope>),
    /// The beginning or the end of any session of the Consul API.
    Sessions,
}

/// A waiting request, until it is dropped.
#[derive(Debug)]
pub struct Waiter {
    hub: Hub,
    number: u64,
    awaited: Awaited,
    woken: Arc<Notify>,
}

// === impl Waiters ===

impl Waiters {
    /// Wakes the requests that wait for any of these changes. Returns their number.
    pub(super) fn wake_for_keys(&self, revision: Revision, changes: &[KeyVersion]) -> usize {
        self.wake(
            revision,
            self.index.matching(changes.iter().map(KeyVersion::key)).iter(),
        )
    }

    pub(crate) fn wake_for_sessions(&self, revision: Revision) -> usize {
        self.wake(revision, self.of_sessions.iter())
    }

    /// For changes up to a revision that are not known one by one.
    pub(super) fn wake_all(&self, revision: Revision) {
        self.wake(revision, self.by_number.keys());
    }

    fn wake<'a>(&self, revision: Revision, numbers: impl Iterator<Item = &'a u64>) -> usize {
        let mut count = 0;
        for (after, woken) in numbers.filter_map(|number| self.by_number.get(number)) {
            if revision > *after {
                woken.notify_one();
                count += 1;
            }
        }
        count
    }
}

// === impl Hub ===

impl Hub {
    /// Starts to wait for changes after a revision. A view that is loaded afterwards has all changes that do not wake
    /// the waiter.
    pub fn waiter(&self, awaited: Awaited, after: Revision) -> Waiter {
        let woken = Arc::<Notify>::default();
        let waiters = &mut self.keys().waiters;
        waiters.last_number += 1;
        let number = waiters.last_number;
        waiters.by_number.insert(number, (after, Arc::clone(&woken)));
        match &awaited {
            Awaited::Keys(scopes) => waiters.index.insert(scopes, number),
            Awaited::Sessions => drop(waiters.of_sessions.insert(number)),
        }
        Waiter {
            hub: self.clone(),
            number,
            awaited,
            woken,
        }
    }
}

// === impl Waiter ===

impl Waiter {
    /// Waits until there may have been a change since the last call, or since the waiter was created.
    pub async fn woken(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let waiters = &mut self.hub.keys().waiters;
        waiters.by_number.remove(&self.number);
        match &self.awaited {
            Awaited::Keys(scopes) => waiters.index.remove(scopes, self.number),
            Awaited::Sessions => drop(waiters.of_sessions.remove(&self.number)),
        }
    }
}
