//! Queries all members in rounds, until they have applied a write or the wait times out.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_model::{Clock, MemberId, client_bounds};
use quorate_net::Backoff;
use quorate_peers::{PropagationQuery, PropagationStatus};
use quorate_watch::WrittenScope;
use tokio::time::{sleep, timeout};

use super::{
    ConsensusApi, Deadline, LocalProgress, Propagation, PropagationPeers, WatchSessions, contacts::Contacts,
    progress::PropagationProgress, progress::seconds,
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

/// The interval at which contacts and revisions are recorded. A barrier may wait longer than a bound by this time.
const TICK: Duration = Duration::from_secs(1);

/// Waits for the propagation of writes. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct PropagationBarrier<P, Q, S> {
    peers: P,
    local: LocalProgress<Q, S>,
    clock: Arc<dyn Clock>,
    /// Limits the concurrent rounds.
    rounds: Arc<FairQueue>,
    contacts: Arc<Contacts>,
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
            contacts: Arc::default(),
        }
    }

    /// Starts the task that records contacts and revisions.
    pub(crate) fn start(&self, tasks: &Tasks) {
        let barrier = self.clone();
        tasks.spawn("propagation-clock", TaskPolicy::Essential, async move {
            loop {
                barrier.silences();
                barrier.local.tick();
                sleep(TICK).await;
            }
        });
    }

    /// How long each member has been silent. The clients of a removed member may still use its last state.
    fn silences(&self) -> BTreeMap<MemberId, Duration> {
        let retention = self.local.longest_bound() + ROUND_TIME_MAX + TICK;
        self.contacts.update(&self.peers.members(), self.clock.now(), retention)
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
        let bound = match write.scope {
            WrittenScope::Services(_) | WrittenScope::Copies(_) => self.local.longest_bound(),
            WrittenScope::Keys(_) => client_bounds::WATCHER,
        };
        let mut progress = PropagationProgress::new(write.revision, bound);
        progress.set_members(&self.silences());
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
            progress.set_members(&self.silences());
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
            if let Ok(status) = &mut result
                && let Some(left) = self.left_after_restart(member, status, progress.bound())
            {
                let problem = "the member has restarted, and waits for its earlier clients to reconnect";
                status.delay = Some(format!("{problem}, for at most another {} s", seconds(left)));
            }
            // The last round may have only milliseconds: its failure must not replace the cause that a member has named.
            if result.is_ok() || network_time == NETWORK_TIME_MAX || !progress.has_responded(member) {
                progress.record(member, result);
            }
        }
    }

    /// How long the clients of an earlier process of a member can still use the old state.
    fn left_after_restart(&self, member: MemberId, status: &PropagationStatus, bound: Duration) -> Option<Duration> {
        let ago = status.restarted_ago?;
        let now = self.clock.now();
        let silence = match now.checked_sub(ago) {
            Some(restarted_at) => now.saturating_sub(self.contacts.before_restart(member, restarted_at, TICK)),
            None => ago,
        };
        bound.checked_sub(silence)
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
