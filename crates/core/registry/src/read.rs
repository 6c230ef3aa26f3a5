//! Reads: each waits for the barrier of its consistency level, and uses an immutable view.

mod freshness;
mod lag;
mod meter;
mod read_index;

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_consensus::{Confirmation, ReadIndexError, Stopping};
use quorate_model::{Clock, Consistency, Epoch, MaxStaleness, Revision};
use quorate_state::State;

use crate::{
    Error, Limits, Tasks,
    backoff::LEADER_RETRY,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    isolation::{catch_up, reachable_leader},
    readiness::Readiness,
};
use freshness::Freshness;
pub(crate) use freshness::staleness;
use read_index::{BatcherError, ReadIndexBatcher};

/// Provides views with the requested consistency.
///
/// Every read of the registry gets its view here. The reader waits until this member has applied enough of the log for
/// the [`Consistency`] of the read, and returns an immutable state with an upper bound of its staleness. It owns the
/// queue in which linearizable reads share one round trip to the leader, and the measurement of staleness. It does not
/// judge callers.
#[derive(Debug, Clone)]
pub(crate) struct Reader<Q> {
    consensus: Q,
    clock: Arc<dyn Clock>,
    read_index: ReadIndexBatcher,
    freshness: Arc<Freshness>,
}

/// A view of the state, with its staleness.
#[derive(Debug, Clone)]
pub(crate) struct ReadView {
    pub(crate) state: Arc<State>,
    /// A measured upper bound; absent before the first measurement.
    pub(crate) staleness: Option<Duration>,
}

// === impl Reader ===

impl<Q: ConsensusApi> Reader<Q> {
    /// Creates a reader, and starts the task that requests read indexes.
    pub(crate) fn start(consensus: Q, clock: Arc<dyn Clock>, limits: Limits, tasks: &Tasks) -> Self {
        let read_index = read_index::start(consensus.clone(), Arc::clone(&clock), limits, tasks);
        Self {
            consensus,
            clock,
            read_index,
            freshness: Arc::default(),
        }
    }

    /// Creates a second reader, which starts its own task for read indexes. Both record the same freshness.
    pub(crate) fn start_another(&self, limits: Limits, tasks: &Tasks) -> Self {
        Self {
            freshness: Arc::clone(&self.freshness),
            ..Self::start(self.consensus.clone(), Arc::clone(&self.clock), limits, tasks)
        }
    }

    /// Starts the tasks that measure the freshness of this member, on the runtime of raft, and update its readiness, on
    /// the other one.
    pub(crate) fn start_meter(&self, readiness: &Readiness, urgent_tasks: &Tasks, tasks: &Tasks) {
        meter::start(self.clone(), readiness, urgent_tasks, tasks);
    }

    /// Returns a view with the requested consistency.
    pub(crate) async fn read(&self, consistency: Consistency, deadline: &Deadline) -> Result<ReadView, Error> {
        match consistency {
            Consistency::Stale => Ok(self.current_view()),
            Consistency::Bounded { max_staleness } => self.bounded(max_staleness, deadline).await,
            Consistency::AtLeast { epoch, revision } => self.at_least(epoch, revision, deadline).await,
            Consistency::Linearizable => {
                self.barrier(deadline).await?;
                Ok(self.current_view())
            }
        }
    }

    /// Returns a view with a reported staleness within the limit: the current one, or a newer one.
    async fn bounded(&self, max: MaxStaleness, deadline: &Deadline) -> Result<ReadView, Error> {
        let is_fresh = |view: &ReadView| view.staleness.is_some_and(|age| age <= max.as_duration());
        let current = self.current_view();
        if is_fresh(&current) {
            return Ok(current);
        }
        let mut backoff = LEADER_RETRY;
        loop {
            self.barrier(deadline).await?;
            let view = self.current_view();
            if is_fresh(&view) {
                return Ok(view);
            }
            if deadline.wait_for(backoff.wait()).await.is_err() {
                let problem = format!("each confirmation took longer than {max}");
                return Err(Error::NoQuorum { problem });
            }
        }
    }

    /// Returns a view that contains `revision`.
    async fn at_least(&self, epoch: Option<Epoch>, revision: Revision, deadline: &Deadline) -> Result<ReadView, Error> {
        loop {
            let view = self.current_view();
            let Some(cluster) = view.state.cluster() else {
                // This member has not applied the entry that defines the base of revisions.
                self.barrier(deadline).await?;
                continue;
            };
            if let Some(requested) = epoch.filter(|requested| *requested != cluster.epoch) {
                let current = cluster.epoch;
                return Err(Error::EpochMismatch { requested, current });
            }
            if view.state.revision() >= revision {
                return Ok(view);
            }
            self.wait_for_revision(revision, cluster.base, deadline).await?;
        }
    }

    /// Waits until `revision` is applied. Fails as soon as a quorum confirms that the cluster has not reached it.
    async fn wait_for_revision(&self, revision: Revision, base: Revision, deadline: &Deadline) -> Result<(), Error> {
        let index = revision.index(base);
        tokio::select! {
            biased;
            applied = self.consensus.wait_applied(index) => applied.map_err(|Stopping| Error::stopping()),
            confirmed = self.confirm_index(deadline) => {
                let confirmed = confirmed?;
                if confirmed.index < index {
                    let reached = Revision::at(base, confirmed.index);
                    return Err(Error::RevisionAhead {
                        requested: revision,
                        reached,
                    });
                }
                deadline.wait_for(catch_up(&self.consensus, index)).await?
            }
        }
    }

    /// The time at which this member was last known to be up to date, on its own clock.
    pub(crate) fn fresh_as_of(&self) -> Option<Duration> {
        self.freshness.as_of()
    }

    /// Returns the current view.
    ///
    /// The order matters. The view contains everything up to the measured time only if that time is read first, and the
    /// staleness is correct only if the clock is read last.
    pub(crate) fn current_view(&self) -> ReadView {
        let fresh_as_of = self.freshness.as_of();
        let state = self.consensus.view();
        let now = self.clock.now();
        let staleness = fresh_as_of.map(|as_of| staleness(as_of, now));
        ReadView { state, staleness }
    }

    /// Waits until the view contains everything that was acknowledged before the call.
    #[boxed]
    pub(crate) async fn barrier(&self, deadline: &Deadline) -> Result<(), Error> {
        self.wait_applied(self.confirm_index(deadline).await?, deadline).await
    }

    async fn wait_applied(&self, confirmed: Confirmation, deadline: &Deadline) -> Result<(), Error> {
        deadline.wait_for(catch_up(&self.consensus, confirmed.index)).await??;
        self.freshness.note(confirmed.as_of);
        Ok(())
    }

    /// Returns a read index that was requested after the call.
    #[boxed]
    async fn confirm_index(&self, deadline: &Deadline) -> Result<Confirmation, Error> {
        let confirmed = self.retry_confirm_index(deadline).await;
        confirmed.map_err(|error| error.with_silent_members(&self.consensus.silent_members()))
    }

    async fn retry_confirm_index(&self, deadline: &Deadline) -> Result<Confirmation, Error> {
        let mut backoff = LEADER_RETRY;
        deadline.left()?;
        loop {
            match deadline.wait_for(reachable_leader(&self.consensus, None)).await {
                Ok(Ok(_)) => {}
                Ok(Err(_)) if self.consensus.leader().is_some() => {
                    let problem = "this member is cut off from the majority".to_owned();
                    return Err(Error::NoQuorum { problem });
                }
                Ok(Err(_)) | Err(_) => return Err(Error::NoLeader),
            }
            let problem = match deadline.wait_for(self.read_index.next_index()).await {
                Ok(Ok(confirmed)) => return Ok(confirmed),
                Ok(Err(BatcherError::Unconfirmed(problem))) => problem,
                Ok(Err(BatcherError::Overloaded(error))) => return Err(error),
                Ok(Err(BatcherError::Stopped)) => return Err(Error::stopping()),
                Err(_) => ReadIndexError::Unconfirmed("the leader has not responded".to_owned()),
            };
            if deadline.wait_for(backoff.wait()).await.is_err() {
                return Err(unconfirmed(problem));
            }
        }
    }
}

fn unconfirmed(problem: ReadIndexError) -> Error {
    match problem {
        ReadIndexError::NotLeader(_) => Error::NoLeader,
        ReadIndexError::Unconfirmed(problem) => Error::NoQuorum { problem },
    }
}

#[cfg(test)]
mod tests;
