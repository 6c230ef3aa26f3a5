//! Counters and durations of a raft node, for the metrics of its member.

use std::sync::Arc;

use openraft::{AsyncRuntime as _, async_runtime::WatchReceiver as _};
use quorate_model::{Counter, CounterValue, Counters, DurationCounts, DurationHistogram};

use crate::{
    error::ProposeError, runtime::NodeRuntime, server_changes::ServerChanges, state_machine::QuorateRaft,
    type_config::Applied,
};

/// What a node counts since its start.
#[derive(Debug)]
pub(crate) struct Meters {
    /// From the proposal of a command at the leader to its outcome.
    pub(crate) commits: DurationHistogram,
    pub(crate) counters: Counters,
    proposals_failed: Counter,
}

/// The counters and durations of a raft node since its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Measurements {
    /// Syncs of the log to the disk.
    pub syncs: DurationCounts,
    /// Commands that were proposed at this member while it led, until their outcomes.
    pub commits: DurationCounts,
    /// Snapshots that were written.
    pub snapshots: DurationCounts,
    /// The declared counters of all components.
    pub counters: Vec<CounterValue>,
    /// Entries that wait to be written to the disk.
    pub log_queue: usize,
    /// Bytes of proposed commands without an outcome.
    pub proposed_bytes: usize,
}

// === impl Meters ===

impl Meters {
    /// Starts to count. The task for it ends with raft.
    pub(crate) fn start(raft: &QuorateRaft, server_changes: ServerChanges, counters: Counters) -> Arc<Self> {
        let changes = counters.declare(
            "quorate_leader_changes_total",
            "Times that the member followed another leader than before",
        );
        let counting = Self::count_leader_changes(raft.clone(), server_changes, changes);
        drop(NodeRuntime::spawn(counting));
        Arc::new(Self {
            commits: DurationHistogram::default(),
            proposals_failed: counters.declare(
                "quorate_proposals_failed_total",
                "Commands that were proposed at the member and failed",
            ),
            counters,
        })
    }

    /// Counts the failed commands of a proposal.
    pub(crate) fn count_failures(&self, outcomes: &[Result<Applied, ProposeError>]) {
        let failed = outcomes.iter().filter(|outcome| outcome.is_err()).count();
        if failed > 0 {
            self.proposals_failed.add(failed);
        }
    }

    /// Counts changes of the leader. Returns when raft has stopped.
    async fn count_leader_changes(raft: QuorateRaft, mut server_changes: ServerChanges, changes: Counter) {
        let metrics = raft.server_metrics();
        let mut last = None;
        loop {
            let now = metrics.borrow_watched().current_leader;
            if now.is_some() && now != last {
                last = now;
                changes.add(1);
            }
            if server_changes.changed().await.is_err() {
                return;
            }
        }
    }
}
