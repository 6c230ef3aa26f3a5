//! The applied state that readers see: an immutable value, replaced after each batch of applied entries.

use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_model::LogIndex;
use quorate_state::State;
use tokio::sync::watch;

/// Gives readers the newest state. Loading it never waits, and never delays the state machine.
#[derive(Debug, Clone)]
pub(crate) struct ViewReader {
    current: Arc<ArcSwap<State>>,
    applied: watch::Receiver<LogIndex>,
}

/// Publishes the newest state to readers.
#[derive(Debug)]
pub(crate) struct ViewWriter {
    current: Arc<ArcSwap<State>>,
    applied: watch::Sender<LogIndex>,
}

/// The node stopped before it applied the requested entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node is stopping")]
pub struct Stopping;

pub(crate) fn channel() -> (ViewWriter, ViewReader) {
    let current = Arc::new(ArcSwap::default());
    let (sender, receiver) = watch::channel(LogIndex::ZERO);
    let writer = ViewWriter {
        current: Arc::clone(&current),
        applied: sender,
    };
    (
        writer,
        ViewReader {
            current,
            applied: receiver,
        },
    )
}

// === impl ViewReader ===

impl ViewReader {
    /// Returns the newest state.
    pub(crate) fn load(&self) -> Arc<State> {
        self.current.load_full()
    }

    /// Returns a receiver of the last applied index.
    pub(crate) fn applied(&self) -> watch::Receiver<LogIndex> {
        self.applied.clone()
    }

    /// Waits until readers can see the entry at `index`.
    pub(crate) async fn wait_applied(&self, index: LogIndex) -> Result<(), Stopping> {
        let mut applied = self.applied.clone();
        applied
            .wait_for(|applied| *applied >= index)
            .await
            .map_err(|_| Stopping)?;
        Ok(())
    }
}

// === impl ViewWriter ===

impl ViewWriter {
    /// Publishes `state` to readers, then wakes the tasks that wait for it. Returns the previous state.
    pub(crate) fn publish(&self, state: State) -> Arc<State> {
        let applied = state.applied();
        let before = self.current.swap(Arc::new(state));
        self.applied.send_replace(applied);
        before
    }
}
