//! The propagation of writes on this member.

use std::{sync::Arc, time::Duration};

use quorate_model::{Clock, LogIndex, WatchScope};
use quorate_peers::{PropagationQuery, PropagationStatus};
use quorate_watch::WrittenScope;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    AckStatus, ConsensusApi, Deadline, LaggingSession, WatchSessions,
    caches::Caches,
    client_bound::ClientBound,
    progress::{SESSIONS_UNKNOWN, seconds},
};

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
    caches: Arc<Caches>,
    client_bound: Arc<ClientBound>,
}

// === impl LocalProgress ===

impl<Q: ConsensusApi, S: WatchSessions> LocalProgress<Q, S> {
    pub(crate) fn new(consensus: Q, sessions: S, clock: Arc<dyn Clock>) -> Self {
        Self {
            consensus,
            sessions,
            clock,
            caches: Arc::default(),
            client_bound: Arc::default(),
        }
    }

    pub(super) fn caches(&self) -> &Caches {
        &self.caches
    }

    pub(crate) fn client_bound(&self) -> &ClientBound {
        &self.client_bound
    }

    /// The longest bound of the kinds of client that the cluster has had.
    pub(super) fn longest_bound(&self) -> Duration {
        self.client_bound.of_cluster(&self.consensus.view())
    }

    /// Runs every second.
    pub(super) fn tick(&self) {
        // The order matters: the revision is applied at that time.
        let applied = self.consensus.view().revision();
        self.caches.tick(applied, self.clock.now());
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
            let ack_status = self
                .sessions
                .progress(&query.scope, query.revision, &query.waiting_elsewhere);
            let duration = self.clock.now().saturating_sub(started_at);
            if is_last || !ack_status.lagging.iter().any(LaggingSession::is_connected) {
                if !ack_status.applied_in.is_zero() {
                    sleep(ack_status.applied_in).await;
                }
                return self.status(query, ack_status);
            }
            let delay = CHECK_INTERVAL_MIN.max(duration * PAUSE_PER_CHECK_TIME);
            is_last = deadline.wait_for(next_change(&mut changes, delay)).await.is_err();
        }
    }

    fn status(&self, query: &PropagationQuery, sessions: AckStatus) -> PropagationStatus {
        let longest = |scope: &WatchScope| self.caches.longest(scope, query.revision, self.clock.now());
        let cached = match &query.scope {
            WrittenScope::Services(scope) => longest(scope),
            WrittenScope::Copies(service) => longest(&WatchScope::Service(service.clone())),
            WrittenScope::Keys(_) => None,
        };
        let cached = cached.map(|(cache, left)| {
            format!(
                "clients of {} may have the old state in their caches for another {} s",
                cache.api,
                seconds(left)
            )
        });
        PropagationStatus {
            applied: true,
            waiting: sessions.lagging,
            acknowledged: sessions.acknowledged,
            resumed: sessions.resumed,
            delay: cached.or_else(|| sessions.may_be_incomplete.then(|| SESSIONS_UNKNOWN.to_owned())),
            restarted_ago: sessions
                .restarted_ago
                .filter(|ago| *ago < self.client_bound.reconnect_time()),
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
