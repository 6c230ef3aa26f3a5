//! A local cache of the instances of a service.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_model::{Candidate, Epoch, Filter, Policy, ResolvedInstance, Revision, ServiceName, pick};
use tokio::{sync::watch, task::JoinSet, time::timeout};

use crate::{Client, Error, WatchBuilder, WatchPosition, watch_multiplexer::CLOSE_TIMEOUT};

mod pick_tracker;
mod task;
#[cfg(test)]
mod tests;

use pick_tracker::PickGuard;
pub(crate) use task::{CacheStatus, REJECTED_DELAY_MAX, REJECTED_DELAY_MIN};
use task::{CacheTask, Shared};

/// Configures a [`ServiceCache`]. Created by [`Client::cache`].
#[derive(Debug, Clone)]
pub struct CacheBuilder {
    client: Client,
    watch: WatchBuilder,
}

/// A local cache of the instances of a service, kept up to date by a watch. Reading it never waits.
///
/// The cache keeps serving its last state while no member can be reached; [`age`](Self::age) returns how old that state
/// may be. It never returns to an older revision. Only a catalog restored from a snapshot restarts revisions, in
/// another epoch.
///
/// ```no_run
/// # use quorate_client::{Client, Error, model::{Filter, Policy, ServiceName}};
/// # async fn example(client: Client, service: ServiceName) -> Result<(), Error> {
/// let cache = client.cache(&service, Filter::default()).open();
/// cache.ready().await?;
/// for _ in 0..1_000 {
///     if let Some(instance) = cache.pick(&Policy::Weighted) {
///         println!("call {}", instance.key());
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// Cheap to clone; the watch ends with the last clone. Call [`close`](Self::close) before the process exits. Otherwise
/// writes with a propagation barrier wait for this cache until a timeout.
///
/// # Propagation barriers
///
/// A write with a propagation barrier, see [`Client::with_propagation`], also waits for this cache. Once it returns, no
/// later pick uses the state before the write. Requests to instances picked just before may still be in progress, so a
/// draining instance should continue to serve for a moment. With a [`ServiceChannel`](crate::ServiceChannel) this is
/// not necessary.
#[derive(Debug, Clone)]
pub struct ServiceCache {
    client: Client,
    shared: Arc<Shared>,
    turn: Arc<AtomicU64>,
    /// The number of rejections already returned by [`ready`](Self::ready).
    returned_refusals: Arc<AtomicU64>,
    /// Aborts the task when the last clone is dropped.
    _task: Arc<JoinSet<()>>,
}

/// The content of a [`ServiceCache`] at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheState {
    /// The position of this state in the history of the catalog. Absent before the first state.
    pub position: Option<WatchPosition>,
    /// The instances that match the filter, ordered by id.
    pub instances: Arc<[ResolvedInstance]>,
}

/// A picked instance. Until it is dropped, the cache does not acknowledge newer states to the cluster.
#[derive(Debug)]
pub(crate) struct TrackedPick {
    pub(crate) instance: ResolvedInstance,
    _pick: PickGuard,
}

// === impl Client ===

impl Client {
    /// Starts to configure a cache of the instances that match `filter`: by default the available ones. The service
    /// need not exist. See [`ServiceCache`].
    #[must_use]
    pub fn cache(&self, service: &ServiceName, filter: Filter) -> CacheBuilder {
        CacheBuilder {
            client: self.clone(),
            watch: self.watch(service, filter).acknowledge_by_hand(),
        }
    }
}

// === impl CacheBuilder ===

impl CacheBuilder {
    /// Also keeps the load of the instances up to date.
    #[must_use]
    pub fn with_loads(mut self) -> Self {
        self.watch = self.watch.with_loads();
        self
    }

    /// Opens the cache. It is empty at first, see [`ServiceCache::ready`].
    ///
    /// # Panics
    ///
    /// If called outside of a tokio runtime.
    pub fn open(self) -> ServiceCache {
        let shared = Arc::new(Shared::default());
        let mut task = JoinSet::new();
        task.spawn(CacheTask::new(Arc::clone(&shared), self.client.clone(), self.watch).run());
        ServiceCache {
            client: self.client,
            shared,
            turn: Arc::default(),
            returned_refusals: Arc::default(),
            _task: Arc::new(task),
        }
    }
}

// === impl ServiceCache ===

impl ServiceCache {
    /// Waits for the first state, which may be without instances.
    ///
    /// # Errors
    ///
    /// If the cluster rejects the watch, see [`failure`](Self::failure). Each rejection is returned once. Another call
    /// waits for the result of the next attempt. While no member responds, this continues to wait.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut status = self.shared.status();
        let returned = self.returned_refusals.load(Ordering::Relaxed);
        let is_refused = |status: &CacheStatus| status.failure.is_some() && status.refusals > returned;
        let known = status.wait_for(|status| status.state.position.is_some() || is_refused(status));
        match known.await {
            Ok(status) if status.state.position.is_none() => {
                self.returned_refusals.fetch_max(status.refusals, Ordering::Relaxed);
                status.failure.clone().map_or(Ok(()), Err)
            }
            // The sender is dropped with this cache.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns the current state. Does not wait.
    pub fn instances(&self) -> Arc<CacheState> {
        self.shared.state()
    }

    /// Picks an instance, with the same algorithm as a member. Returns `None` if there are no instances, or all have
    /// weight 0. Each cache has its own counter for [`Policy::RoundRobin`].
    pub fn pick(&self, policy: &Policy) -> Option<ResolvedInstance> {
        self.pick_in(&self.shared.state(), policy, self.next_turn(), |_| true)
    }

    /// Returns the revision of the current state. Absent before the first state.
    pub fn revision(&self) -> Option<Revision> {
        self.shared.state().position.map(|position| position.revision)
    }

    /// Returns the epoch of the current state. Absent before the first state.
    pub fn epoch(&self) -> Option<Epoch> {
        self.shared.state().position.map(|position| position.epoch)
    }

    /// Returns the maximum age of the current state: its staleness as measured by a member, and the time since then. It
    /// grows while no member can be reached. Absent if no member has measured it.
    ///
    /// This does not include the network latency of the last update. That is usually a moment, but can be long if the
    /// process was suspended or the connection was congested.
    pub fn age(&self) -> Option<Duration> {
        self.shared.age()
    }

    /// Notifies of changed instances.
    ///
    /// ```no_run
    /// # use quorate_client::ServiceCache;
    /// # async fn example(cache: ServiceCache) {
    /// let mut changes = cache.changes();
    /// while changes.changed().await.is_ok() {
    ///     println!("there are {} now", changes.borrow_and_update().instances.len());
    /// }
    /// # }
    /// ```
    pub fn changes(&self) -> watch::Receiver<Arc<CacheState>> {
        self.shared.changes()
    }

    /// Returns why the cache is not updated at the moment: the cluster has rejected the watch. The cache retries at
    /// least every 30 s and continues from its current state. `None` if the watch is accepted.
    pub fn failure(&self) -> Option<Error> {
        self.shared.status().borrow().failure.clone()
    }

    /// Closes all clones of the cache, and waits briefly until the member has removed its watch. The cache is empty
    /// afterwards.
    pub async fn close(&self) {
        // Includes the wait for current picks. If the member does not respond in time, the application need not care.
        let _late = timeout(2 * CLOSE_TIMEOUT, self.shared.close()).await;
    }

    /// Returns the status, and notifies of each update.
    pub(crate) fn status(&self) -> watch::Receiver<CacheStatus> {
        self.shared.status()
    }

    /// Waits until no pick from an older state is in progress.
    pub(crate) async fn wait_for_older_picks(&self) {
        self.shared.wait_for_older_picks().await;
    }

    /// Returns the next number of a counter, for round robin.
    pub(crate) fn next_turn(&self) -> u64 {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }

    /// Picks one of the instances that `admits` accepts, by `turn` for [`Policy::RoundRobin`]. The cache acknowledges
    /// newer states only after this pick is dropped.
    pub(crate) fn pick_tracked(
        &self,
        policy: &Policy,
        turn: u64,
        admits: impl Fn(&ResolvedInstance) -> bool,
    ) -> Option<TrackedPick> {
        let (state, pick) = self.shared.begin_pick();
        let instance = self.pick_in(&state, policy, turn, admits)?;
        Some(TrackedPick { instance, _pick: pick })
    }

    fn pick_in(
        &self,
        state: &CacheState,
        policy: &Policy,
        turn: u64,
        admits: impl Fn(&ResolvedInstance) -> bool,
    ) -> Option<ResolvedInstance> {
        let draw = if matches!(policy, Policy::RoundRobin) {
            turn
        } else {
            self.client.rpc.random()
        };
        let admitted = state.instances.iter().filter(|instance| admits(instance));
        let index = pick(policy, admitted.clone().map(Candidate::from), draw)?;
        admitted.clone().nth(index).cloned()
    }
}
