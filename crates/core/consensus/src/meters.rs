//! Counters and durations of a raft node, for the metrics of its member.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use openraft::{AsyncRuntime as _, async_runtime::WatchReceiver as _};
use quorate_model::{DurationCounts, DurationHistogram};

use crate::{error::ProposeError, runtime::NodeRuntime, state_machine::QuorateRaft, type_config::Applied};

/// What a node counts since its start.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    /// From the proposal of a command at the leader to its outcome.
    pub(crate) commits: DurationHistogram,
    proposals_failed: AtomicU64,
    leader_changes: AtomicU64,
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
    /// Commands that were proposed at this member and failed.
    pub proposals_failed: u64,
    /// How often the member followed another leader than before.
    pub leader_changes: u64,
    /// Entries that wait to be written to the disk.
    pub log_queue: usize,
    /// Bytes of proposed commands without an outcome.
    pub proposed_bytes: usize,
}

// === impl Meters ===

impl Meters {
    /// Starts to count. The task for it ends with raft.
    pub(crate) fn start(raft: &QuorateRaft) -> Arc<Self> {
        let meters = Arc::<Self>::default();
        let (counting, raft) = (Arc::clone(&meters), raft.clone());
        drop(NodeRuntime::spawn(async move {
            counting.count_leader_changes(raft).await;
        }));
        meters
    }

    /// Counts the failed commands of a proposal.
    pub(crate) fn count_failures(&self, outcomes: &[Result<Applied, ProposeError>]) {
        let failed = outcomes.iter().filter(|outcome| outcome.is_err()).count();
        if failed > 0 {
            self.proposals_failed.fetch_add(failed as u64, Ordering::Relaxed);
        }
    }

    pub(crate) fn proposals_failed(&self) -> u64 {
        self.proposals_failed.load(Ordering::Relaxed)
    }

    pub(crate) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// Counts changes of the leader. Returns when raft has stopped.
    async fn count_leader_changes(&self, raft: QuorateRaft) {
        let mut metrics = raft.server_metrics();
        let mut last = None;
        loop {
            let now = metrics.borrow_watched().current_leader;
            if now.is_some() && now != last {
                last = now;
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
