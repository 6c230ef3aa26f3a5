//! Watches of keys.

use std::time::Duration;

use quorate_model::{
    Epoch, Revision,
    keys::{KeyRange, KeyScope, KeyVersion},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

use super::{Keys, background::Background};
use crate::{
    Error, ResetReason,
    watch_multiplexer::{CLOSE_TIMEOUT, unavailable},
};

mod assembler;
mod stream;
mod task;

/// The longest wait for a watch to close. If the member does not respond in time, the application need not care.
pub(super) const CLOSE_WAIT_MAX: Duration = CLOSE_TIMEOUT.saturating_mul(2);

/// Receives a key or all keys with a prefix, and then the changes of each transaction: once, and in order.
///
/// If its member fails, the watcher resumes through another one. If it cannot resume, it receives the whole state again.
/// While no member responds, it keeps trying.
///
/// Dropping it closes the watch in the background. Call [`close`](Self::close) before the process exits. Otherwise writes
/// with a propagation barrier wait for this watcher until a timeout.
#[derive(Debug)]
pub struct KeyWatcher {
    /// Unbounded: the task stops reading while too much of it is not acknowledged.
    updates: mpsc::UnboundedReceiver<Result<Update, Error>>,
    /// Dropped to close the watch.
    acknowledged: watch::Sender<Mark>,
    /// The last update that was returned.
    returned: Mark,
    failure: Option<Error>,
    task: Background,
}

/// The whole state, or the changes of one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyEvent {
    /// The epoch. It changes when the cluster is restored from a snapshot.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
    /// If present, `changes` is the whole state, which replaces all earlier keys, for this reason.
    pub reset: Option<ResetReason>,
    /// The new versions, in the order of their keys.
    pub changes: Vec<KeyVersion>,
}

/// An event or a progress marker.
#[derive(Debug)]
pub(super) struct Update {
    /// For a progress marker, it has neither a reset nor changes.
    pub(super) event: KeyEvent,
    /// A time at which the revision was current, if the member knows it.
    pub(super) current_at: Option<Instant>,
    mark: Mark,
}

/// The end of an update in the queue of a watcher.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    /// The weight of this update and of all earlier ones.
    offset: u64,
    revision: Revision,
}

// === impl Keys ===

impl Keys {
    /// Watches a key or all keys with a prefix, as far as the client may read them. They need not exist.
    ///
    /// # Panics
    ///
    /// If called outside of a tokio runtime.
    pub fn watch(&self, range: KeyRange) -> KeyWatcher {
        let scope = KeyScope::new(self.namespace().clone(), range);
        let (sender, updates) = mpsc::unbounded_channel();
        let (acknowledged, receiver) = watch::channel(Mark::default());
        KeyWatcher {
            updates,
            acknowledged,
            returned: Mark::default(),
            failure: None,
            task: Background::spawn(task::Task::new(&self.client, scope, sender, receiver).run()),
        }
    }
}

// === impl KeyEvent ===

impl KeyEvent {
    pub(super) fn is_progress(&self) -> bool {
        self.reset.is_none() && self.changes.is_empty()
    }
}

// === impl KeyWatcher ===

impl KeyWatcher {
    /// Returns the next event. The first one is the whole state. Cancel safe.
    ///
    /// The call acknowledges the previous event: a write with a [propagation barrier](Keys::propagate) waits until the
    /// application has applied it and waits for the next one.
    ///
    /// # Errors
    ///
    /// If the cluster rejects the watch, such as with [`Error::AccessDenied`]. The watch has ended, and later calls
    /// return the same error.
    pub async fn next(&mut self) -> Result<KeyEvent, Error> {
        loop {
            let update = self.next_update().await?;
            if !update.event.is_progress() {
                return Ok(update.event);
            }
        }
    }

    /// Ends the watch, and waits briefly until the member has removed it.
    pub async fn close(self) {
        drop(self.acknowledged);
        let _late = timeout(CLOSE_WAIT_MAX, self.task.join()).await;
    }

    /// As [`next`](Self::next), including progress markers.
    pub(super) async fn next_update(&mut self) -> Result<Update, Error> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        if self.acknowledged.borrow().offset < self.returned.offset {
            self.acknowledged.send_replace(self.returned);
        }
        let received = self.updates.recv().await;
        let received = received.unwrap_or_else(|| Err(unavailable("the runtime of the watch has ended")));
        match &received {
            Ok(update) => self.returned = update.mark,
            Err(error) => self.failure = Some(error.clone()),
        }
        received
    }
}
