//! Watches of keys. They have a history of their own, so that large values never reset watchers of services.
//!
//! A watcher has one scope, and records between which revisions the history has changes for it. It reads them from the
//! history when its stream is ready, so that a slow watcher occupies no memory for them.

mod index;
mod session;
#[cfg(test)]
mod tests;
mod waiters;
mod watcher;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorate_model::{
    Epoch, ResetReason, ResumePoint, Revision, SessionId,
    client_bounds::WATCHER,
    keys::{KeyPattern, KeyScope, KeyVersion},
};

use crate::batch::key_changes_len;
use crate::{
    AckStatus, Limits,
    disconnected::{DisconnectedSession, DisconnectedSessions},
};
use index::ScopeIndex;
use waiters::Waiters;
use watcher::KeyWatcher;

pub use session::{KeySession, KeyTarget};
pub use waiters::{Awaited, Waiter};
pub use watcher::{KeyPart, KeyUpdate};

/// The versions that all watchers together may have waiting, at 16 bytes each: sixteen times a full store.
const WAITING_MAX: usize = 8 << 20;

/// Beyond that, watchers with equal permissions get a state while they have at most this many waiting: two full stores.
const RESERVE_OF_GROUP: usize = WAITING_MAX / 8;

/// The limit with these reserves. Small states can occupy the second third.
const WAITING_WITH_RESERVES_MAX: usize = 3 * WAITING_MAX;

/// States of up to this many keys are always sent: even one for each stream only about doubles the memory.
const SMALL_STATE_MAX: usize = 1_024;

/// How long a watcher may read nothing of what it has waiting. It retains old values meanwhile.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The recent changes of keys, and their watchers.
#[derive(Debug)]
pub(crate) struct KeyWatches {
    history: History,
    watchers: BTreeMap<u64, KeyWatcher>,
    index: ScopeIndex,
    pub(crate) waiters: Waiters,
    disconnected: DisconnectedSessions<KeyScope, Option<Vec<KeyPattern>>>,
    next_watcher: u64,
    /// The revision of the last purge. No watcher resumes from before it, because the history has the purged values.
    purged_at: Revision,
    /// The versions in state snapshots that were waiting at the last check, and those that were added since.
    waiting: usize,
    checked_at: Duration,
}

/// The changes of the recent revisions, the oldest first.
#[derive(Debug)]
struct History {
    epoch: Epoch,
    /// It has all changes after this revision, up to `processed`.
    floor: Revision,
    processed: Revision,
    /// The changes of each revision are in the order of their keys.
    batches: VecDeque<(Revision, Vec<KeyVersion>)>,
    len: usize,
    len_max: usize,
}

impl KeyWatches {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            history: History {
                epoch: Epoch::ZERO,
                floor: Revision::ZERO,
                processed: Revision::ZERO,
                batches: VecDeque::new(),
                len: 0,
                len_max: limits.key_bytes_max,
            },
            watchers: BTreeMap::new(),
            index: ScopeIndex::default(),
            waiters: Waiters::default(),
            disconnected: DisconnectedSessions::new(limits.sessions_max),
            next_watcher: 0,
            purged_at: Revision::ZERO,
            waiting: 0,
            checked_at: Duration::ZERO,
        }
    }

    /// Adds the changes of a revision, and wakes their watchers. Returns the number of those.
    pub(crate) fn apply(&mut self, epoch: Epoch, revision: Revision, changes: Vec<KeyVersion>) -> usize {
        let affected = self.index.matching(changes.iter().map(KeyVersion::key));
        let woken = affected.len() + self.waiters.wake_for_keys(revision, &changes);
        let history = &mut self.history;
        history.epoch = epoch;
        history.processed = revision;
        history.len += key_changes_len(&changes);
        history.batches.push_back((revision, changes));
        while history.len > history.len_max
            && history.batches.len() > 1
            && let Some((oldest, changes)) = history.batches.pop_front()
        {
            history.floor = oldest;
            history.len -= key_changes_len(&changes);
        }
        for number in &affected {
            if let Some(watcher) = self.watchers.get_mut(number) {
                watcher.note_change(revision, history.floor);
            }
        }
        woken
    }

    /// Sets the epoch of progress markers, unless it is known.
    pub(crate) fn set_first_epoch(&mut self, epoch: Epoch) {
        if self.history.epoch == Epoch::ZERO {
            self.history.epoch = epoch;
        }
    }

    /// Records that all changes up to a revision have been added.
    pub(crate) fn advance(&mut self, epoch: Epoch, reached: Revision, now: Duration) {
        self.history.epoch = epoch;
        self.history.processed = reached;
        if now.saturating_sub(self.checked_at) >= STALLED_AFTER / 4 {
            self.reset_stalled(now);
        }
    }

    /// Discards the history up to a revision. All watchers receive the whole state.
    pub(crate) fn reset_all(&mut self, revision: Revision, reason: ResetReason) {
        let history = &mut self.history;
        history.batches.clear();
        history.floor = revision;
        history.processed = revision;
        history.len = 0;
        for watcher in self.watchers.values_mut() {
            watcher.reset(reason);
        }
        self.waiters.wake_all(revision);
    }

    pub(crate) fn note_purge(&mut self, revision: Revision) {
        self.purged_at = revision;
    }

    pub(crate) fn note_restart(&mut self, now: Duration) {
        self.disconnected.mark_incomplete(now + WATCHER);
    }

    /// Requests a progress marker for each watcher of the scopes that has not acknowledged the revision.
    pub(crate) fn request_progress(&mut self, scopes: &[KeyScope], revision: Revision) {
        let watchers = self.watchers.values_mut();
        for watcher in watchers.filter(|it| it.acknowledged < revision && overlaps(&it.target.scope, scopes)) {
            watcher.request_progress();
        }
    }

    /// Returns which watchers of the scopes have acknowledged a revision.
    pub(crate) fn ack_status(
        &mut self,
        scopes: &[KeyScope],
        revision: Revision,
        lagging_elsewhere: &[SessionId],
        now: Duration,
    ) -> AckStatus {
        let is_affected = |watched: &KeyScope| overlaps(watched, scopes);
        let connected = self
            .watchers
            .values()
            .filter(|it| it.target.visible.iter().any(is_affected));
        let connected = connected.map(|watcher| (&watcher.client, watcher.acknowledged));
        let is_written = |pattern: &KeyPattern| scopes.iter().any(|scope| pattern.restrict(scope).is_some());
        let may_read = |it: &Option<Vec<KeyPattern>>| it.as_ref().is_none_or(|all| all.iter().any(is_written));
        let absent = self.disconnected.lagging(is_affected, may_read, revision, now);
        AckStatus::new(connected, absent, revision, lagging_elsewhere)
    }

    /// The hub must have processed the revision from which the watcher resumes.
    fn add(&mut self, mut watcher: KeyWatcher, from: Result<ResumePoint, ResetReason>) -> u64 {
        match from {
            Err(reason) => watcher.reset(reason),
            Ok(from) if from.epoch.is_some_and(|epoch| epoch != self.history.epoch) => {
                watcher.reset(ResetReason::Epoch);
            }
            Ok(from) if from.revision < self.history.floor.max(self.purged_at) => watcher.reset(ResetReason::Compacted),
            Ok(from) => watcher.resume(from.revision, self.history.processed),
        }
        self.next_watcher += 1;
        self.index.insert(&watcher.target.visible, self.next_watcher);
        self.watchers.insert(self.next_watcher, watcher);
        self.next_watcher
    }

    /// A watcher that has disconnected is recorded for a while.
    fn remove(&mut self, number: u64, disconnected_at: Option<Duration>) {
        let Some(watcher) = self.watchers.remove(&number) else {
            return;
        };
        self.index.remove(&watcher.target.visible, number);
        if let Some(at) = disconnected_at {
            let visible = watcher.target.visible.iter();
            let record = DisconnectedSession {
                watched: visible.map(|scope| (scope.clone(), watcher.acknowledged)).collect(),
                watcher: watcher.client,
                until: at + WATCHER,
            };
            self.disconnected.add(record, watcher.target.readable.clone(), at);
        }
    }

    /// Counts a state snapshot of `len` keys. Returns false if there is no capacity for it.
    fn reserve(&mut self, number: u64, len: usize, now: Duration) -> bool {
        if self.waiting + len > WAITING_MAX {
            self.reset_stalled(now);
        }
        let fits = len <= SMALL_STATE_MAX
            || self.waiting + len <= WAITING_MAX
            || (self.waiting + len <= WAITING_WITH_RESERVES_MAX && self.waiting_in_group(number) <= RESERVE_OF_GROUP);
        self.waiting += if fits { len } else { 0 };
        fits
    }

    /// The versions that wait for all watchers with the same permissions as this one.
    fn waiting_in_group(&self, number: u64) -> usize {
        let own = self.watchers.get(&number).map(|it| &it.target.readable);
        let group = self.watchers.values().filter(|it| Some(&it.target.readable) == own);
        group.filter_map(KeyWatcher::waiting).map(|(len, _)| len).sum()
    }

    /// The streams cannot do this: a stream that its client does not read is not polled.
    fn reset_stalled(&mut self, now: Duration) {
        self.checked_at = now;
        self.waiting = 0;
        for watcher in self.watchers.values_mut() {
            match watcher.waiting() {
                Some((_, read_at)) if now.saturating_sub(read_at) >= STALLED_AFTER => watcher.reset(ResetReason::Slow),
                Some((len, _)) => self.waiting += len,
                None => {}
            }
        }
    }
}

fn overlaps(watched: &KeyScope, written: &[KeyScope]) -> bool {
    written.iter().any(|scope| scope.overlaps(watched))
}
