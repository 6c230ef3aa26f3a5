//! A sick leader hands over to a voter that can do the work.
//!
//! If a transfer fails, the leader stops its pings, so that the others hold an early election. Raft lets it campaign
//! again too, as soon as [`campaigns`](super::campaigns) allows that.

use std::time::Duration;

use openraft::{ServerState, async_runtime::WatchReceiver as _};
use quorate_model::MemberId;
use tokio::time::{Instant, sleep};

use super::Consensus;
use crate::{
    health::{Decision, HandOver, HandOverTimer, Reason, TICK, choose_successor},
    runtime::sleep_to_tick,
    type_config::Vote,
};

/// A voter is current if it has the entries that were committed this long ago. It catches up during the transfer.
const CURRENT_WITHIN: Duration = Duration::from_secs(1);

// === impl Succession ===

/// How the leadership passes from one member to the next.
#[derive(Debug, Clone, Copy)]
pub struct Succession<'a> {
    pub(crate) consensus: &'a Consensus,
}

impl Consensus {
    /// How the leadership passes from one member to the next.
    pub fn succession(&self) -> Succession<'_> {
        Succession { consensus: self }
    }
}

impl Succession<'_> {
    /// Records that an operator has chosen the next leader, which then stays until its links get worse.
    pub fn note_chosen_leader(self, chosen: MemberId) {
        let term = self.consensus.cluster_view().term.get();
        let chosen = Some(chosen);
        self.consensus
            .health
            .note_hand_over(HandOver { term, chosen, count: 0 }, Instant::now());
    }

    /// Sends pings and looks for a better leader whenever this member leads. Never returns.
    pub(super) async fn lead(self) {
        loop {
            self.consensus
                .wait_server_metrics(|metrics| metrics.state == ServerState::Leader && metrics.vote.committed)
                .await;
            let vote = self.consensus.raft.server_metrics().borrow_watched().vote;
            tokio::select! {
                biased;
                () = self.consensus.wait_server_metrics(|now| now.vote != vote || now.state != ServerState::Leader) => {}
                () = self.lead_term(vote) => {}
            }
        }
    }

    /// Never returns: the end of the leadership cancels it.
    async fn lead_term(self, vote: Vote) {
        let mut transfers = self.consensus.transfers.subscribe();
        let requested = async {
            let transfer = transfers.wait_for(|transfer| transfer.is_some_and(|(from, _)| from == vote));
            transfer.await.ok()?.map(|(_, to)| to)
        };
        let transfer_has_failed = async {
            let to = tokio::select! {
                biased;
                Some(to) = requested => to,
                to = self.wait_for_successor(vote.leader_id.term) => to,
            };
            tokio::select! {
                biased;
                () = self.wait_for_election() => {}
                () = self.repeat_transfer(to) => {}
            }
        };
        tokio::select! {
            biased;
            () = transfer_has_failed => {}
            () = self.consensus.monitoring().send_pings(vote) => {}
        }
        // A transfer ends the heartbeats. Without pings too, the other voters elect a leader as if this member had
        // failed, and do not need the entries that it could not deliver.
        tracing::info!("no successor is known yet: this member falls silent");
        std::future::pending::<()>().await;
    }

    /// A target with a slow disk rejects the transfer until it has synced the last entry. Never returns.
    async fn repeat_transfer(self, to: MemberId) {
        loop {
            // If raft has stopped, other tasks report it.
            let _stopped = self.consensus.raft.trigger().transfer_leader(to.get()).await;
            sleep(self.consensus.timing.election_min).await;
        }
    }

    /// Waits for the minimum election timeout, and for the slow disks that an election needs.
    async fn wait_for_election(self) {
        let mut until = Instant::now() + self.consensus.timing.election_min;
        while Instant::now() < until {
            sleep(TICK).await;
            if self
                .consensus
                .monitoring()
                .topology()
                .are_disks_busy(self.consensus.identity.member_id)
            {
                until = Instant::now() + self.consensus.timing.election_max;
            }
        }
    }

    /// Waits until another voter has been clearly better for long enough.
    async fn wait_for_successor(self, term: u64) -> MemberId {
        let own = self.consensus.identity.member_id;
        let mut timer = HandOverTimer::new(self.consensus.monitoring().topology().fitness(own), Instant::now());
        let committed = || {
            self.consensus
                .metrics()
                .borrow_watched()
                .local_committed
                .map(|last| last.index)
        };
        let mut required = committed();
        let mut next_required = (committed(), Instant::now());
        loop {
            sleep_to_tick(TICK).await;
            let topology = self.consensus.monitoring().topology();
            let last = self.consensus.health.hand_over();
            let now = Instant::now();
            if now - next_required.1 >= CURRENT_WITHIN {
                required = next_required.0;
                next_required = (committed(), now);
            }
            let is_current = |id: MemberId| {
                let matched = self.consensus.member(id).and_then(|member| member.matched);
                matched.is_some_and(|index| Some(index.get()) >= required)
                    && !self.consensus.acked_positions.has_lost(id.get())
            };
            let is_chosen = last.is_some_and(|(last, _)| last.chosen == Some(own) && last.term == term - 1);
            let is_accepted = timer.is_unchanged(topology.fitness(own)) && is_chosen;
            let successor = choose_successor(&topology, own, is_current);
            let successor = successor.filter(|successor| !is_accepted || successor.reason == Reason::CommitStalled);
            let chosen = None;
            let note = |count| {
                self.consensus
                    .health
                    .note_hand_over(HandOver { term, chosen, count }, now);
            };
            match timer.decide(successor, last, now) {
                Decision::Stay => {}
                Decision::ResetPause => note(0),
                Decision::HandOver(successor) => {
                    note(last.map_or(1, |(last, _)| last.count.saturating_add(1)));
                    let to = successor.id;
                    let label = self.consensus.label(successor.id);
                    tracing::warn!(%to, name = label.name(), "handing over leadership: {}", successor.reason);
                    self.consensus
                        .health
                        .causes
                        .note_end(term, successor.reason.cause().into());
                    return to;
                }
            }
        }
    }
}
