//! Limits the length of the log: triggers snapshots by bytes, and purges entries that are no longer needed.
//!
//! openraft triggers a snapshot after a number of entries, and never builds two at once. It does not consider the size
//! of the entries.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use async_recursion::async_recursion as boxed;
use openraft::async_runtime::WatchReceiver as _;
use quorate_model::LogIndex;
use tokio::{sync::watch, time::sleep_until};

use super::Consensus;
use crate::{snapshot::RetainedSnapshots, view::Stopping};

/// The snapshots that let this member shorten its log.
#[derive(Debug, Clone, Copy)]
pub struct Compaction<'a> {
    pub(crate) consensus: &'a Consensus,
}

impl Consensus {
    /// The snapshots that let this member shorten its log.
    pub fn compaction(&self) -> Compaction<'_> {
        Compaction { consensus: self }
    }
}

impl Compaction<'_> {
    /// Limits the length of the log for as long as the future is polled: triggers a snapshot when the log since the
    /// last one is too long, and purges entries that neither the retained snapshots nor followers need.
    pub async fn enforce_log_retention(self) {
        let mut snapshots = self.consensus.snapshots.watch();
        let mut applied = self.consensus.views.applied();
        loop {
            let retained = snapshots.borrow_and_update().clone();
            self.purge(&retained).await;
            tokio::select! {
                () = changed(&mut snapshots) => {}
                () = self.wait_snapshot_due(&retained, &mut applied) => {
                    // A snapshot that is already being built is enough. An error means that raft has stopped; the task
                    // that watches raft ends the node.
                    let _ = self.consensus.raft.trigger().snapshot().await;
                    changed(&mut snapshots).await;
                }
            }
        }
    }

    /// Writes a snapshot of the applied state, or waits for the one that is being built already. Also returns if the
    /// snapshot was postponed because the disk is full.
    #[boxed]
    pub async fn snapshot_now(&self) -> Result<(), Stopping> {
        let mut snapshots = self.consensus.snapshots.watch();
        self.consensus.raft.trigger().snapshot().await.map_err(|_| Stopping)?;
        tokio::select! {
            () = changed(&mut snapshots) => Ok(()),
            _reason = self.consensus.wait_stopped() => Err(Stopping),
        }
    }

    /// Waits until the next snapshot is due: the retry of a postponed one, or else when the log is too long.
    async fn wait_snapshot_due(self, retained: &RetainedSnapshots, applied: &mut watch::Receiver<LogIndex>) {
        match retained.due_at() {
            Some(due_at) => sleep_until(due_at).await,
            None => self.wait_log_too_long(retained, applied).await,
        }
    }

    /// Waits until the log since the newest snapshot exceeds its limit.
    async fn wait_log_too_long(self, retained: &RetainedSnapshots, applied: &mut watch::Receiver<LogIndex>) {
        let covered = retained.newest().map_or(0, |(index, _)| index + 1);
        let limit = self.interval_bytes(retained);
        // A snapshot covers the applied entries. It is of use only if there are more of them than the last one covers.
        let is_too_long =
            |applied: &LogIndex| applied.get() >= covered && self.consensus.log.bytes_since(covered) > limit;
        if applied.wait_for(is_too_long).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The bytes of entries after which a snapshot is due.
    fn interval_bytes(self, retained: &RetainedSnapshots) -> u64 {
        let len = retained.newest().map_or(0, |(_, bytes)| bytes);
        self.consensus.retention.snapshot_every_bytes.max(len.saturating_mul(2))
    }

    /// The last index of each follower. Empty unless this member leads.
    fn matched_indexes(self) -> BTreeMap<u64, u64> {
        let metrics = self.consensus.metrics();
        let metrics = metrics.borrow_watched();
        let followers = metrics.replication.iter().flatten();
        followers
            .map(|(id, matched)| (*id, matched.map_or(0, |log_id| log_id.index)))
            .collect()
    }

    /// Purges the log up to the previous snapshot, except for some entries that it covers, which slow followers may
    /// need. For the receiver of a snapshot, these can exceed that snapshot: enough for any link that carries the writes.
    async fn purge(self, retained: &RetainedSnapshots) {
        let Some(older) = retained.previous() else { return };
        let end = older + 1;
        let by_entries = end.saturating_sub(self.consensus.retention.keep_entries);
        let by_bytes = self
            .consensus
            .log
            .last_bytes(end, self.consensus.retention.snapshot_every_bytes);
        let optional = self.consensus.log.last_bytes(end, self.interval_bytes(retained))..by_entries.max(by_bytes);
        let keep_from = self
            .consensus
            .health
            .catch_ups
            .first_needed(optional, &self.matched_indexes());
        if keep_from > self.consensus.log.range().start {
            let _ = self.consensus.raft.trigger().purge_log(keep_from - 1).await;
            self.consensus.health.log_start.fetch_max(keep_from, Ordering::Relaxed);
        }
    }
}

/// Waits until a snapshot is written or postponed.
async fn changed(snapshots: &mut watch::Receiver<RetainedSnapshots>) {
    if snapshots.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}
