//! Heartbeats at their configured interval, with pauses while the leader has no quorum.
//!
//! This task triggers the heartbeats, and not the timer of openraft, so that they share the ticks of the other timers.
//! Each round yields a [`Confirmation`].
//!
//! A leader that reaches only a minority would keep those members from electing another leader, so it pauses its
//! heartbeats. openraft can do that too, but counts the sync of a new leader's vote as time without a quorum.

use std::{sync::Arc, time::Duration};

use futures::future::join;
use openraft::{Instant as _, LinearizerOption, ServerState, async_runtime::WatchReceiver as _};
use quorate_model::LogIndex;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Metrics, QuorateRaft};
use crate::{
    confirmations::Confirmation, health::Health, runtime::next_tick, server_changes::ServerChanges, timing::Timing,
};

/// Triggers heartbeats while this member leads. Returns when raft has stopped.
pub(super) async fn run(raft: QuorateRaft, mut server_changes: ServerChanges, health: Arc<Health>, timing: Timing) {
    let metrics = raft.server_metrics();
    loop {
        let vote = metrics.borrow_watched().vote;
        let mut since = Instant::now();
        let mut is_paused = false;
        let leads = |now: &super::ServerMetrics| now.state == ServerState::Leader && now.vote == vote;
        while leads(&metrics.borrow_watched()) {
            // With lossy links, a quorum is often late, and a pause would only cause an election.
            let patience = if health.lossy.get() {
                2 * timing.quorum_loss_pause()
            } else {
                timing.election_max
            };
            let silence = quorum_silence(&raft.metrics().borrow_watched()).unwrap_or(Duration::MAX);
            let changes = if is_paused {
                silence < patience || since.elapsed() >= timing.quorum_loss_pause()
            } else {
                silence.min(since.elapsed()) >= patience
            };
            if changes {
                is_paused = !is_paused;
                since = Instant::now();
            }
            health.heartbeats_paused.set(is_paused);
            let as_of = health.confirmations.clock.now();
            let next_at = next_tick(timing.heartbeat);
            // With an age of zero, only responses to messages that are sent from now on count.
            let confirming = raft.get_read_linearizer(LinearizerOption::new(Some(Duration::ZERO), false));
            let (confirmed, Ok(())) = join(timeout_at(next_at, confirming), raft.trigger().heartbeat()).await else {
                return;
            };
            if let Ok(Ok(confirmed)) = confirmed {
                let index = LogIndex::new(confirmed.read_log_id().index());
                let confirmation = Confirmation { index, as_of };
                health.confirmations.last.send_replace(Some(confirmation));
            }
            sleep_until(next_at).await;
        }
        health.heartbeats_paused.set(false);
        let leads_again = metrics.borrow_watched().state == ServerState::Leader;
        if !leads_again && server_changes.changed().await.is_err() {
            return;
        }
    }
}

/// The age of the last message of this leader to which a quorum has responded.
pub(super) fn quorum_silence(metrics: &Metrics) -> Option<Duration> {
    if metrics.membership_config.membership().voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|at| at.elapsed())
}
