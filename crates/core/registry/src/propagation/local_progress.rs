//! The propagation of writes on this member.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{PropagationQuery, PropagationStatus};
use quorate_model::{Clock, FeatureLevel, LogIndex};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{AckStatus, ConsensusApi, Deadline, WatchSessions};

/// The minimum time between two checks of the sessions: thousands of them acknowledge a write at once, and a check
/// reads all of them.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// The pause after a check, as a multiple of its duration. It limits the processor time of the checks.
const PAUSE_PER_CHECK_TIME: u32 = 10;

/// Waits for the propagation of writes on this member. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct LocalProgress<Q, S> {
    consensus: Q,
    sessions: S,
    clock: Arc<dyn Clock>,
}

// === impl LocalProgress ===

impl<Q: ConsensusApi, S: WatchSessions> LocalProgress<Q, S> {
    pub(crate) fn new(consensus: Q, sessions: S, clock: Arc<dyn Clock>) -> Self {
        Self {
            consensus,
            sessions,
            clock,
        }
    }

    /// Waits until the sessions of this member have acknowledged a write, for `time_left` at most, and returns the
    /// result. It does not wait for disconnected sessions: they may have resumed at another member.
    pub(crate) async fn wait(&self, query: &PropagationQuery, time_left: Duration) -> PropagationStatus {
        let deadline = Deadline::after(Arc::clone(&self.clock), time_left);
        let is_applied = self.wait_applied(query, &deadline).await
            // Earlier progress markers would contain an older revision. The last round of a barrier has no time left.
            && timeout(deadline.left().unwrap_or_default(), self.sessions.reached(query.revision)).await.is_ok();
        if !is_applied {
            return PropagationStatus::default();
        }
        let mut changes = self.sessions.session_changes();
        self.sessions.request_progress(&query.scope, query.revision);
        let mut is_last = false;
        loop {
            changes.mark_unchanged();
            let started_at = self.clock.now();
            let mut ack_status = self
                .sessions
                .progress(&query.scope, query.revision, &query.waiting_elsewhere);
            let duration = self.clock.now().saturating_sub(started_at);
            if is_last || !ack_status.lagging.iter().any(|session| session.connected) {
                if !ack_status.applied_in.is_zero() {
                    sleep(ack_status.applied_in).await;
                }
                // A mirror may be at a member of an earlier release, which does not report its acknowledgements.
                if self.consensus.view().feature_level() < FeatureLevel::TRAFFIC {
                    ack_status.lagging.retain(|session| !session.is_mirror);
                }
                return status(ack_status);
            }
            let delay = CHECK_INTERVAL_MIN.max(duration * PAUSE_PER_CHECK_TIME);
            is_last = deadline.wait_for(next_change(&mut changes, delay)).await.is_err();
        }
    }

    /// Waits until the view contains the write. Returns false if it does not in time.
    async fn wait_applied(&self, query: &PropagationQuery, deadline: &Deadline) -> bool {
        loop {
            let state = self.consensus.view();
            let awaited = match state.cluster() {
                Some(cluster) if cluster.epoch != query.epoch => return false,
                Some(_) if state.revision() >= query.revision => return true,
                Some(cluster) => query.revision.index(cluster.base),
                // This member has not applied the entry that defines the base of revisions.
                None => LogIndex::new(state.applied().get().saturating_add(1)),
            };
            let applied = deadline.wait_for(self.consensus.wait_applied(awaited)).await;
            if !matches!(applied, Ok(Ok(()))) {
                return false;
            }
        }
    }
}

/// Waits for a change, and then for a pause in which others may follow.
async fn next_change(changes: &mut watch::Receiver<u64>, delay: Duration) {
    if changes.changed().await.is_err() {
        // The hub has stopped.
        std::future::pending::<()>().await;
    }
    sleep(delay).await;
}

fn status(sessions: AckStatus) -> PropagationStatus {
    let AckStatus {
        lagging,
        acknowledged,
        resumed,
        may_be_incomplete,
        applied_in: _,
    } = sessions;
    PropagationStatus {
        applied: true,
        waiting: lagging,
        acknowledged,
        resumed,
        is_incomplete: may_be_incomplete,
    }
}
