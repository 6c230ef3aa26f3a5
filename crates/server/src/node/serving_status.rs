//! Tracks whether a node should receive client requests: it is ready, and not about to stop.
//!
//! A nearly full disk has no influence: the member still serves reads and deregistrations, and all members reject
//! writes that add data.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use quorate_registry::{TaskPolicy, Tasks};
use tokio::sync::watch;

/// Reports when the node is about to stop, so that clients use other members. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct ServingStatus {
    stopping: Arc<watch::Sender<bool>>,
    was_ready: Arc<AtomicBool>,
}

// === impl ServingStatus ===

impl ServingStatus {
    /// Combines `ready` with the stop signal, and returns the channel that reports the result.
    pub(super) fn start(mut ready: watch::Receiver<bool>, tasks: &Tasks) -> (Self, watch::Receiver<bool>) {
        let stopping = Arc::new(watch::Sender::new(false));
        let (serving, status) = watch::channel(false);
        let mut stop_signal = stopping.subscribe();
        let was_ready = Arc::new(AtomicBool::new(false));
        let has_served = Arc::clone(&was_ready);
        tasks.spawn("serving", TaskPolicy::Essential, async move {
            loop {
                let now = *ready.borrow_and_update() && !*stop_signal.borrow_and_update();
                has_served.fetch_or(now, Ordering::Relaxed);
                serving.send_if_modified(|before| std::mem::replace(before, now) != now);
                let changed = tokio::select! {
                    changed = ready.changed() => changed,
                    changed = stop_signal.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
            }
        });
        (Self { stopping, was_ready }, status)
    }

    /// Whether the node has been ready at any time since its start.
    pub(super) fn was_ready(&self) -> bool {
        self.was_ready.load(Ordering::Relaxed)
    }

    /// Reports that the node is about to stop.
    pub(super) fn stop(&self) {
        self.stopping.send_replace(true);
    }
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;

    use super::*;

    #[tokio::test]
    async fn node_serves_while_it_is_ready_and_not_stopping() {
        let tasks = Tasks::new(Handle::current());
        let (ready, ready_updates) = watch::channel(false);
        let (serving_status, mut status) = ServingStatus::start(ready_updates, &tasks);
        assert!(!*status.borrow());

        ready.send_replace(true);
        status.wait_for(|serving| *serving).await.unwrap();
        serving_status.stop();
        status.wait_for(|serving| !serving).await.unwrap();
    }
}
