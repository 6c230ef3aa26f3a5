//! Queries all members in rounds, until they have applied a write or the wait times out.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_consensus::{PropagationQuery, PropagationStatus};
use quorate_model::{Clock, MemberId};
use quorate_net::Backoff;
use tokio::time::{sleep, timeout};

use super::{
    ConsensusApi, Deadline, LocalProgress, Propagation, PropagationPeers, WatchSessions, progress::PropagationProgress,
    recent_members::RecentMembers,
};
use crate::{CallerKey, FairQueue, TaskPolicy, Tasks};

/// The time for which a member waits in the first round. It doubles with each round: most writes propagate at once, and
/// a hanging member or session does not need frequent queries.
const ROUND_TIME_MIN: Duration = Duration::from_millis(250);

/// The maximum time for which a member waits in a round. The next round queries the other members for sessions that
/// have disconnected in the meantime.
const ROUND_TIME_MAX: Duration = Duration::from_secs(2);

/// The maximum time for the response of a member to arrive.
const NETWORK_TIME_MAX: Duration = Duration::from_millis(250);

/// The result is returned before the deadline of the client, so that the response arrives in time. The margin is the
/// remaining time divided by this number.
const MARGIN_SHARE: u32 = 10;

/// The upper limit of that margin.
const MARGIN_MAX: Duration = Duration::from_millis(500);

/// The interval at which the members are recorded while there are no queries. It limits the accuracy of the time since
/// a removal.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for the propagation of writes. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct PropagationBarrier<P, Q, S> {
    peers: P,
    local: LocalProgress<Q, S>,
    clock: Arc<dyn Clock>,
    /// Limits the concurrent rounds.
    rounds: Arc<FairQueue>,
    recent_members: Arc<RecentMembers>,
    skips_long_missing: bool,
}

// === impl PropagationBarrier ===

impl<P: PropagationPeers, Q: ConsensusApi, S: WatchSessions> PropagationBarrier<P, Q, S> {
    /// At most `writes_max` writes of a caller query the members at a time.
    pub(crate) fn new(peers: P, local: LocalProgress<Q, S>, clock: Arc<dyn Clock>, writes_max: usize) -> Self {
        Self {
            peers,
            local,
            clock,
            rounds: Arc::new(FairQueue::with_reserve_above(writes_max)),
            recent_members: Arc::default(),
            skips_long_missing: false,
        }
    }

    /// See [`quorate_model::Propagate::skipping_long_missing`].
    pub(crate) fn skipping_long_missing(&self, skips: bool) -> Self {
        Self {
            skips_long_missing: skips,
            ..self.clone()
        }
    }

    /// Starts the task that records the members, so that recently removed ones are known.
    pub(crate) fn start(&self, tasks: &Tasks) {
        let barrier = self.clone();
        tasks.spawn("recent-members", TaskPolicy::Essential, async move {
            loop {
                barrier.members();
                sleep(MEMBERS_INTERVAL).await;
            }
        });
    }

    /// The members, and recently removed ones: their watchers may still use their old state.
    fn members(&self) -> Vec<MemberId> {
        self.recent_members.update(&self.peers.members(), self.clock.now())
    }

    /// The propagation of writes on this member.
    pub(crate) fn local(&self) -> &LocalProgress<Q, S> {
        &self.local
    }

    /// Waits for the propagation of a write, for `wait` at most, and returns before `time_left` is over.
    pub(crate) async fn wait(
        &self,
        caller: CallerKey,
        write: &PropagationQuery,
        wait: Duration,
        time_left: Duration,
    ) -> Propagation {
        let margin = (time_left / MARGIN_SHARE).min(MARGIN_MAX);
        let deadline = Deadline::after(Arc::clone(&self.clock), wait.min(time_left.saturating_sub(margin)));
        let mut progress = PropagationProgress::new(write.revision);
        progress.set_members(self.members());
        if deadline.left().is_err() {
            return progress.into_result();
        }
        progress.set_problem("the member was not queried: too many writes are waiting for their propagation");
        let mut round_times = Backoff::new(ROUND_TIME_MIN, ROUND_TIME_MAX);
        let mut pauses = Backoff::new(ROUND_TIME_MIN / 8, ROUND_TIME_MIN);
        // A permit is for one round, so that writes with a lasting laggard take turns with the other writes.
        while let Ok(permit) = deadline.wait_for(self.rounds.enter(caller, 1)).await
            && let Ok(left) = deadline.left()
        {
            self.run_round(write, &mut progress, round_times.next_delay(), left)
                .await;
            drop(permit);
            progress.set_members(self.members());
            if progress.is_complete() || deadline.wait_for(pauses.wait()).await.is_err() {
                break;
            }
        }
        progress.into_result()
    }

    /// Queries the members once.
    async fn run_round(
        &self,
        write: &PropagationQuery,
        progress: &mut PropagationProgress,
        wait_max: Duration,
        left: Duration,
    ) {
        let network_time = NETWORK_TIME_MAX.min(left / 4);
        let wait_max = wait_max.min(left.saturating_sub(network_time));
        let query = PropagationQuery {
            waiting_elsewhere: progress.missing_sessions().collect(),
            ..write.clone()
        };
        let queries = progress.members_to_query().into_iter().map(|member| {
            let result = self.query_member(member, &query, wait_max, wait_max + network_time);
            async move { (member, result.await) }
        });
        for (member, mut result) in join_all(queries).await {
            // A member that has seen the client more recently still reports it.
            if self.skips_long_missing
                && let Ok(status) = &mut result
            {
                status.waiting.retain(|session| !session.is_long_missing);
            }
            // The last round may have only milliseconds: its failure must not replace the cause that a member has named.
            if result.is_ok() || network_time == NETWORK_TIME_MAX || !progress.has_responded(member) {
                progress.record(member, result);
            }
        }
    }

    async fn query_member(
        &self,
        member: MemberId,
        query: &PropagationQuery,
        wait_max: Duration,
        time_left: Duration,
    ) -> Result<PropagationStatus, String> {
        if member == self.peers.own_id() {
            return Ok(self.local.wait(query, wait_max).await);
        }
        let response = timeout(time_left, self.peers.query(member, query, wait_max, time_left)).await;
        response.map_err(|_| "no response in time".to_owned())?
    }
}
