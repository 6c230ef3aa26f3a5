//! Tracks picks in progress, and the version of the instances that they use.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Counts picks in progress by the version of the instances that they use. A version is acknowledged only when no pick
/// from an older one is in progress.
#[derive(Debug, Default)]
pub(super) struct PickTracker {
    state: Mutex<State>,
    /// Notified when the last pick of a version ends.
    settled: Notify,
}

#[derive(Debug, Default)]
struct State {
    version: u64,
    /// The number of picks in progress for each version that has any.
    active: BTreeMap<u64, usize>,
}

/// A pick in progress. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct PickGuard {
    picks: Arc<PickTracker>,
    version: u64,
}

// === impl PickTracker ===

impl PickTracker {
    /// Starts a pick from the value that `read` returns.
    pub(super) fn begin<T>(self: &Arc<Self>, read: impl FnOnce() -> T) -> (T, PickGuard) {
        let mut state = self.state();
        let version = state.version;
        *state.active.entry(version).or_default() += 1;
        let pick = PickGuard {
            picks: Arc::clone(self),
            version,
        };
        (read(), pick)
    }

    /// Starts the next version, which `write` stores. Returns its number.
    pub(super) fn next_version(&self, write: impl FnOnce()) -> u64 {
        let mut state = self.state();
        state.version += 1;
        write();
        state.version
    }

    /// Returns the current version.
    pub(super) fn version(&self) -> u64 {
        self.state().version
    }

    /// Whether no pick from a version before `version` is in progress.
    pub(super) fn is_settled(&self, version: u64) -> bool {
        self.state().active.range(..version).next().is_none()
    }

    /// Waits until no pick from a version before `version` is in progress.
    pub(super) async fn wait_until_settled(&self, version: u64) {
        loop {
            let mut settled = std::pin::pin!(self.settled.notified());
            // Registers before the check, so that no notification is missed.
            settled.as_mut().enable();
            if self.is_settled(version) {
                return;
            }
            settled.await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Drop for PickGuard {
    fn drop(&mut self) {
        let mut state = self.picks.state();
        let Some(count) = state.active.get_mut(&self.version) else {
            return;
        };
        *count -= 1;
        if *count == 0 {
            state.active.remove(&self.version);
            drop(state);
            self.picks.settled.notify_waiters();
        }
    }
}
