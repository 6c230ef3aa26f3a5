//! The background task of a cache. It applies watch events, and acknowledges them when no pick uses an older state.

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    future::poll_fn,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Generation, InstanceKey, Load, ResolvedInstance, SubscriptionId};
use quorate_net::Backoff;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    CacheState,
    pick_tracker::{PickGuard, PickTracker},
};
use crate::{
    Client, Error, InstanceLoad, ResetReason, WatchBuilder, WatchChange, WatchEvent, WatchPosition, Watcher,
    watch_multiplexer::{AckPosition, QueuedEvent},
};

/// The maximum number of acknowledgements that wait for picks. Beyond that, the newest ones are merged.
const WAITING_MAX: usize = 64;

/// The first delay after a rejected watch. By then, the client has tried all members several times.
pub(crate) const REJECTED_DELAY_MIN: Duration = Duration::from_secs(1);

/// The longest delay after a rejected watch. The cause, such as a proxy, may be fixed at any time.
pub(crate) const REJECTED_DELAY_MAX: Duration = Duration::from_secs(30);

/// State shared by the clones of a cache and its task.
#[derive(Debug)]
pub(super) struct Shared {
    status: watch::Sender<CacheStatus>,
    /// The same state, but only notifies of changed instances.
    changes: watch::Sender<Arc<CacheState>>,
    picks: Arc<PickTracker>,
    /// The latest time at which the current state is known to have been up to date.
    current_at: Mutex<Option<Instant>>,
    close_state: watch::Sender<CloseState>,
}

/// Whether the cache is open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum CloseState {
    #[default]
    Open,
    Closing,
    Closed,
}

/// The state and the health of the watch.
#[derive(Debug, Clone)]
pub(crate) struct CacheStatus {
    pub(super) state: Arc<CacheState>,
    /// Why the watch is rejected, if it is.
    pub(super) failure: Option<Error>,
    /// The number of rejections so far.
    pub(super) refusals: u64,
}

type Loads = BTreeMap<InstanceKey, CachedLoad>;

/// The load of an instance.
#[derive(Debug, Clone, Copy)]
struct CachedLoad {
    load: Load,
    /// The registration that has this load. Absent if the load was received before the instance.
    generation: Option<Generation>,
}

/// The background task of a cache.
pub(super) struct CacheTask {
    shared: Arc<Shared>,
    client: Client,
    watch: WatchBuilder,
    watcher: Watcher,
    /// The loads received on the current subscription. The member does not repeat them, so they are kept for instances
    /// that were just removed, or are not known yet. Limited to the known instances and those of the last message.
    loads: Loads,
    /// The subscription of these loads. A new subscription sends all loads again.
    loads_subscription: Option<SubscriptionId>,
    /// Delays after rejections.
    backoff: Backoff,
    version: u64,
    /// Acknowledgements that wait for picks from older versions.
    pending_acks: VecDeque<(u64, AckPosition)>,
}

// === impl Shared ===

impl Default for Shared {
    fn default() -> Self {
        let state = Arc::new(CacheState {
            position: None,
            instances: Arc::new([]),
        });
        Self {
            changes: watch::Sender::new(Arc::clone(&state)),
            status: watch::Sender::new(CacheStatus {
                state,
                failure: None,
                refusals: 0,
            }),
            picks: Arc::default(),
            current_at: Mutex::default(),
            close_state: watch::Sender::default(),
        }
    }
}

impl Shared {
    pub(super) fn status(&self) -> watch::Receiver<CacheStatus> {
        self.status.subscribe()
    }

    pub(super) fn state(&self) -> Arc<CacheState> {
        Arc::clone(&self.status.borrow().state)
    }

    pub(super) fn changes(&self) -> watch::Receiver<Arc<CacheState>> {
        self.changes.subscribe()
    }

    /// Starts a pick from the current state.
    pub(super) fn begin_pick(&self) -> (Arc<CacheState>, PickGuard) {
        self.picks.begin(|| self.state())
    }

    /// Waits until no pick from an older state is in progress.
    pub(super) async fn wait_for_older_picks(&self) {
        self.picks.wait_until_settled(self.picks.version()).await;
    }

    pub(super) fn age(&self) -> Option<Duration> {
        self.current_at().map(|measured| measured.elapsed())
    }

    /// Closes the cache, and waits for its task.
    pub(super) async fn close(&self) {
        self.close_state.send_if_modified(|state| {
            let is_open = *state == CloseState::Open;
            if is_open {
                *state = CloseState::Closing;
            }
            is_open
        });
        self.wait_for_close_state(CloseState::Closed).await;
    }

    async fn wait_for_close_state(&self, target: CloseState) {
        let mut state = self.close_state.subscribe();
        let reached = state.wait_for(|state| *state == target).await;
        debug_assert!(reached.is_ok(), "the sender is in self");
    }

    fn current_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.current_at.lock()
    }
}

// === impl CacheTask ===

impl CacheTask {
    pub(super) fn new(shared: Arc<Shared>, client: Client, watch: WatchBuilder) -> Self {
        Self {
            shared,
            client,
            watcher: watch.clone().open(),
            watch,
            loads: Loads::new(),
            loads_subscription: None,
            backoff: Backoff::new(REJECTED_DELAY_MIN, REJECTED_DELAY_MAX),
            version: 0,
            pending_acks: VecDeque::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        tokio::select! {
            () = shared.wait_for_close_state(CloseState::Closing) => self.close().await,
            never = self.follow_forever() => match never {},
        }
    }

    /// Removes the instances, because they are not updated any more, and closes the watch.
    async fn close(mut self) {
        self.set_instances(self.shared.state().position, Vec::new());
        let closed = "the cache is closed".to_owned();
        let closed = Error::InvalidArgument { message: closed };
        self.shared.status.send_modify(|status| status.failure = Some(closed));
        self.shared.wait_for_older_picks().await;
        self.watcher.close().await;
        self.shared.close_state.send_replace(CloseState::Closed);
    }

    async fn follow_forever(&mut self) -> Infallible {
        loop {
            let error = self.follow().await;
            self.shared.status.send_modify(|status| {
                status.failure = Some(error);
                status.refusals += 1;
            });
            sleep(self.client.rpc.retry_delay(&mut self.backoff)).await;
            self.restart_watch();
        }
    }

    /// Applies events until the watch fails.
    async fn follow(&mut self) -> Error {
        loop {
            let first = self.pending_acks.front().map(|(version, _)| *version);
            tokio::select! {
                queued = poll_fn(|context| self.watcher.poll_item(context)) => match queued {
                    Ok(queued) => self.apply(queued),
                    Err(error) => return error,
                },
                () = self.shared.picks.wait_until_settled(first.unwrap_or_default()), if first.is_some() => {}
            }
            self.acknowledge();
        }
    }

    /// Watches again from the current state.
    fn restart_watch(&mut self) {
        let watch = self.watch.clone();
        let watch = match self.shared.state().position {
            Some(position) => watch.from(position),
            None => watch,
        };
        self.watcher = watch.open();
        // Positions of the previous subscription cannot be acknowledged on the new one.
        self.pending_acks.clear();
        self.loads_subscription = None;
    }

    /// Applies an event. It is acknowledged later.
    fn apply(&mut self, queued: QueuedEvent) {
        let QueuedEvent {
            event,
            subscription,
            ack,
            received_at,
        } = queued;
        self.backoff = Backoff::new(REJECTED_DELAY_MIN, REJECTED_DELAY_MAX);
        let previous = self.shared.state();
        let position = event.position().or(previous.position);
        match event {
            WatchEvent::Reset { reason, instances, .. } => {
                if reason == ResetReason::Ahead || previous.position.map(|at| at.epoch) != position.map(|at| at.epoch) {
                    // The age of the previous state does not apply to this one.
                    *self.shared.current_at() = None;
                }
                let instances = reset_instances(&mut self.loads, instances);
                self.set_instances(position, instances);
            }
            WatchEvent::Batch { changes, .. } => {
                let instances = apply_changes(&previous.instances, &mut self.loads, changes);
                self.set_instances(position, instances);
            }
            WatchEvent::Loads(received) => {
                let mut instances = previous.instances.to_vec();
                if self.loads_subscription.replace(subscription) != Some(subscription) {
                    clear_loads(&mut instances, &mut self.loads);
                }
                apply_loads(&mut instances, &mut self.loads, received);
                self.set_instances(position, instances);
            }
            WatchEvent::Progress { staleness, .. } => {
                let measured = staleness.and_then(|staleness| received_at.checked_sub(staleness));
                {
                    let mut current = self.shared.current_at();
                    *current = (*current).max(measured);
                }
                self.publish(position, Arc::clone(&previous.instances));
            }
        }
        if let Some(ack) = ack {
            if self.pending_acks.len() >= WAITING_MAX {
                self.pending_acks.pop_back();
            }
            self.pending_acks.push_back((self.version, ack));
        }
    }

    /// Replaces the instances.
    fn set_instances(&mut self, position: Option<WatchPosition>, instances: Vec<ResolvedInstance>) {
        let instances: Arc<[ResolvedInstance]> = instances.into();
        let shared = Arc::clone(&self.shared);
        self.version = shared.picks.next_version(|| self.publish(position, instances));
        shared.changes.send_replace(shared.state());
    }

    fn publish(&self, position: Option<WatchPosition>, instances: Arc<[ResolvedInstance]>) {
        let state = Arc::new(CacheState { position, instances });
        self.shared
            .status
            .send_modify(|status| (status.state, status.failure) = (state, None));
    }

    /// Acknowledges the newest version without older picks in progress.
    fn acknowledge(&mut self) {
        let mut last = None;
        while let Some((version, ack)) = self.pending_acks.front().copied() {
            if !self.shared.picks.is_settled(version) {
                break;
            }
            last = Some(ack);
            self.pending_acks.pop_front();
        }
        if let Some(ack) = last {
            self.watcher.acknowledge_up_to(ack);
        }
    }
}

/// Returns the instances of a complete state, with the loads received before: a reset contains none.
fn reset_instances(loads: &mut Loads, mut instances: Vec<ResolvedInstance>) -> Vec<ResolvedInstance> {
    instances.sort_by(|one, another| one.key().cmp(another.key()));
    instances.dedup_by(|one, another| one.key() == another.key());
    for instance in &mut instances {
        restore_load(loads, instance);
    }
    instances
}

fn apply_changes(previous: &[ResolvedInstance], loads: &mut Loads, changes: Vec<WatchChange>) -> Vec<ResolvedInstance> {
    let mut instances = previous.to_vec();
    for change in changes {
        match change {
            WatchChange::Put(mut instance) => {
                restore_load(loads, &mut instance);
                match find_index(&instances, instance.key()) {
                    Ok(index) => instances[index] = instance,
                    Err(index) => instances.insert(index, instance),
                }
            }
            WatchChange::Deleted(key) => {
                if let Ok(index) = find_index(&instances, &key) {
                    instances.remove(index);
                }
            }
            WatchChange::GuardRaised(_) | WatchChange::GuardDropped(_) => {}
        }
    }
    instances
}

/// Removes all loads, because a new subscription sends them again. Those not sent again are unknown.
fn clear_loads(instances: &mut [ResolvedInstance], loads: &mut Loads) {
    loads.clear();
    for instance in instances {
        instance.standing.load = None;
    }
}

/// Applies received loads.
fn apply_loads(instances: &mut [ResolvedInstance], loads: &mut Loads, received: Vec<InstanceLoad>) {
    // The member has checked its instances as well. For removed ones it would send the load again.
    loads.retain(|key, _| find_index(instances, key).is_ok());
    for InstanceLoad { key, load } in received {
        let instance = find_index(instances, &key).ok().map(|index| &mut instances[index]);
        let generation = instance.map(|instance| {
            instance.standing.load = load;
            instance.generation()
        });
        match load {
            Some(load) => loads.insert(key, CachedLoad { load, generation }),
            None => loads.remove(&key),
        };
    }
}

/// Restores the load of a changed instance: changes do not contain it. A new generation has no load.
fn restore_load(loads: &mut Loads, instance: &mut ResolvedInstance) {
    let generation = instance.generation();
    let Some(current) = loads.get_mut(instance.key()) else {
        return;
    };
    if *current.generation.get_or_insert(generation) == generation {
        instance.standing.load = instance.standing.load.or(Some(current.load));
    } else {
        loads.remove(instance.key());
    }
}

/// Returns the index of an instance, or the index at which to insert it.
fn find_index(instances: &[ResolvedInstance], key: &InstanceKey) -> Result<usize, usize> {
    instances.binary_search_by(|instance| instance.key().cmp(key))
}
