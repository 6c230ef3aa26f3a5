//! The progress of one watcher of keys.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use quorate_model::{
    Epoch, ResetReason, Revision,
    keys::{KeyVersion, PackedEntry},
};
use tokio::sync::Notify;

use super::{History, KeyTarget};
use crate::Watcher;

/// The size at which a part ends, in bytes. It exceeds that by one value at most.
const PART_LEN: usize = 64 << 10;

/// The revisions that one pull examines while it holds the lock of all watchers. That takes about 0.1 ms.
pub(super) const EXAMINED_MAX: usize = 1_000;

/// The next update of a watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyUpdate {
    /// The caller has to pass the whole state to [`KeySession::send_state`](super::KeySession::send_state).
    NeedsState(ResetReason),
    /// A part of the whole state, or of the changes of one revision.
    Part(KeyPart),
    /// The next change was not found yet. The caller has to let other tasks run, and pull again.
    Searching,
    /// All changes up to this revision were sent.
    Progress(Epoch, Revision),
}

/// A part of the whole state, or of the changes of one revision. A new state may follow before the last part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPart {
    /// The epoch.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
    /// Why the whole state is sent; none for changes.
    pub reset: Option<ResetReason>,
    /// The number of parts before this one.
    pub number: u32,
    /// In the order of their keys.
    pub versions: Vec<KeyVersion>,
    /// Whether more parts follow.
    pub has_more: bool,
}

#[derive(Debug)]
pub(super) struct KeyWatcher {
    pub(super) client: Watcher,
    pub(super) target: Arc<KeyTarget>,
    /// The last revision that was sent completely.
    pub(super) sent: Revision,
    pub(super) acknowledged: Revision,
    /// Everything up to this revision was sent, or is in `outgoing`.
    cursor: Revision,
    /// All its changes after the cursor are after the first of these revisions, and up to the second.
    pending: Option<(Revision, Revision)>,
    outgoing: Option<Outgoing>,
    reset: Option<ResetReason>,
    marker_requested: bool,
    woken: Arc<Notify>,
}

/// A state or a batch that is being sent.
#[derive(Debug)]
struct Outgoing {
    epoch: Epoch,
    revision: Revision,
    reset: Option<ResetReason>,
    parts_sent: u32,
    rest: Unsent,
    read_at: Duration,
}

/// The versions that remain to be sent. Those of a state share the memory of the store until then.
#[derive(Debug)]
pub(super) enum Unsent {
    State(VecDeque<PackedEntry>),
    Changes(VecDeque<KeyVersion>),
}

impl KeyWatcher {
    pub(super) fn new(client: Watcher, target: Arc<KeyTarget>, woken: Arc<Notify>) -> Self {
        Self {
            client,
            target,
            sent: Revision::ZERO,
            acknowledged: Revision::ZERO,
            cursor: Revision::ZERO,
            pending: None,
            outgoing: None,
            reset: None,
            marker_requested: false,
            woken,
        }
    }

    /// Continues after a state that the client has. It receives a progress marker when it has caught up.
    pub(super) fn resume(&mut self, from: Revision, processed: Revision) {
        self.cursor = from;
        self.sent = from;
        self.pending = Some((from, processed));
        self.request_progress();
    }

    /// Drops all that is waiting: the whole state follows.
    pub(super) fn reset(&mut self, reason: ResetReason) {
        self.pending = None;
        self.outgoing = None;
        self.reset = self.reset.or(Some(reason));
        self.woken.notify_one();
    }

    pub(super) fn request_progress(&mut self) {
        self.marker_requested = true;
        self.woken.notify_one();
    }

    /// Records that the history, which begins after `floor`, has a change for this watcher.
    pub(super) fn note_change(&mut self, revision: Revision, floor: Revision) {
        let before = Revision::new(revision.get().saturating_sub(1));
        let after = self.pending.map_or(before, |(after, _)| after).max(self.cursor);
        self.pending = Some((after, revision));
        if after < floor {
            self.reset(ResetReason::Slow);
        }
        self.woken.notify_one();
    }

    /// The number of versions that are being sent, and when the client last read some.
    pub(super) fn waiting(&self) -> Option<(usize, Duration)> {
        let outgoing = self.outgoing.as_ref()?;
        Some((outgoing.rest.capacity(), outgoing.read_at))
    }

    /// Starts to send the whole state, or the changes of a revision.
    pub(super) fn send(
        &mut self,
        (epoch, revision): (Epoch, Revision),
        reset: Option<ResetReason>,
        unsent: Unsent,
        now: Duration,
    ) {
        self.cursor = revision;
        self.outgoing = Some(Outgoing {
            epoch,
            revision,
            reset,
            parts_sent: 0,
            rest: unsent,
            read_at: now,
        });
    }

    pub(super) fn pull(&mut self, history: &History, now: Duration) -> Option<KeyUpdate> {
        if self.reset.is_none() && self.outgoing.is_none() {
            self.take_next_batch(history, now);
        }
        if let Some(reason) = self.reset.take() {
            self.pending = None;
            self.outgoing = None;
            return Some(KeyUpdate::NeedsState(reason));
        }
        if let Some(outgoing) = &mut self.outgoing {
            let part = outgoing.next_part(now);
            if !part.has_more {
                self.outgoing = None;
                self.sent = part.revision;
            }
            return Some(KeyUpdate::Part(part));
        }
        if self.pending.is_some() {
            return Some(KeyUpdate::Searching);
        }
        std::mem::take(&mut self.marker_requested).then(|| {
            self.cursor = self.cursor.max(history.processed);
            self.sent = self.cursor;
            KeyUpdate::Progress(history.epoch, self.cursor)
        })
    }

    fn take_next_batch(&mut self, history: &History, now: Duration) {
        let pending = self.pending.take().map(|(after, last)| (after.max(self.cursor), last));
        let Some((after, last)) = pending.filter(|(after, last)| after < last) else {
            return;
        };
        if after < history.floor {
            return self.reset(ResetReason::Slow);
        }
        let first = history.batches.partition_point(|(revision, _)| *revision <= after);
        let pause_at = history.batches.get(first + EXAMINED_MAX).map(|(revision, _)| *revision);
        for (revision, changes) in history.batches.range(first..).take_while(|(it, _)| *it <= last) {
            let selected = self.target.select(changes);
            if !selected.is_empty() {
                self.pending = (*revision < last).then_some((*revision, last));
                return self.send((history.epoch, *revision), None, Unsent::Changes(selected.into()), now);
            }
            if pause_at == Some(*revision) {
                self.pending = Some((*revision, last));
                return;
            }
        }
    }
}

impl Unsent {
    fn pop_front(&mut self) -> Option<KeyVersion> {
        match self {
            Self::State(entries) => entries.pop_front().map(|packed| KeyVersion::Put(packed.unpack())),
            Self::Changes(versions) => versions.pop_front(),
        }
    }

    fn capacity(&self) -> usize {
        match self {
            Self::State(entries) => entries.capacity(),
            Self::Changes(versions) => versions.capacity(),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::State(entries) => entries.is_empty(),
            Self::Changes(versions) => versions.is_empty(),
        }
    }
}

impl Outgoing {
    fn next_part(&mut self, now: Duration) -> KeyPart {
        let mut versions = Vec::new();
        let mut len = 0;
        while len < PART_LEN
            && let Some(version) = self.rest.pop_front()
        {
            len += version.size();
            versions.push(version);
        }
        let number = self.parts_sent;
        self.parts_sent = number + 1;
        self.read_at = now;
        KeyPart {
            epoch: self.epoch,
            revision: self.revision,
            reset: self.reset,
            number,
            versions,
            has_more: !self.rest.is_empty(),
        }
    }
}
