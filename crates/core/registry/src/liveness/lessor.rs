//! The lessor: keeps leases alive while they are renewed, and lets them lapse otherwise.
//!
//! Lapsed: not renewed within its TTL.
//!
//! Renewals are not written to the log. A member that receives renewals from clients sends them to the leader in
//! batches. The leader stores them in its table, replicates them to all members, and responds when a majority of the
//! voters has stored them too. So any majority knows every acknowledged renewal, and a new leader queries one before it
//! lets any lease lapse. See docs/adr/0002-leases-off-the-log.md.
//!
//! # Invariants
//! - A lease never lapses within its TTL after the client sent a renewal that was acknowledged.
//! - A lapse is proposed only by a leader that knows all renewals acknowledged by earlier leaders, and whose leadership
//!   a quorum confirmed after the lease was found due. It takes effect in that leadership only.
//! - A leader proposes no lapse while requests of a majority of the voters do not arrive at it.
//! - A load that was reported with an acknowledged renewal is known to a majority, and so to later leaders, until the
//!   holder reports another one or the lease lapses. The lessor itself decides nothing by it.
//! - A renewal that arrives while the lapse of its lease is proposed waits for the outcome of the proposal.

mod lapses;
mod lease_clock;
mod pacing;
mod promotion;
mod renewal_batcher;
mod replicator;
mod table;
mod wheel;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use quorate_consensus::{Consensus, runtime::sleep_to_tick};
use quorate_model::{Clock, Leadership, LeaseId, Load, Renewal, ResolvedInstance, Revision};
use quorate_peers::{RenewalError, RenewalHandler, RenewalReplication, RenewalSnapshot, ReplicationOutcome};
use quorate_state::{Command, LeaseRecord, State};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use crate::{Error, Share, TaskPolicy, Tasks, deadline::Deadline, read::Reader, readiness::Readiness};
use renewal_batcher::RenewalBatcher;
use table::{ClassifiedLeases, LeaseTable};

pub use table::LeaseTiming;

/// Leases that are processed under one lock, so that other tasks get their turn.
const LEASES_PER_CHUNK: usize = 4_096;

/// How long an entry that revives leases may take.
const REVIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How this member manages leases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The leases in the state of this member.
    pub leases: usize,
    /// Those that have lapsed.
    pub lapsed: usize,
    /// Whether this member lets leases lapse at present, which only a leader does.
    pub armed: bool,
    /// Whether this member has every renewal that it ever acknowledged to a leader.
    pub complete: bool,
    /// Renewals that clients sent to this member.
    pub renewals: u64,
    /// The time that did not count towards the TTL of leases on this member.
    pub uncounted: Duration,
    /// How often this member, as a new leader, had to restart the TTL of every lease.
    pub resets: u64,
}

/// The lessor of this member. Cheap to clone.
///
/// The state contains which leases exist and which have lapsed. The lessor owns the rest, which is not in the log: when
/// each lease was last renewed, and the load that its holder reported. The registry passes it the renewals of clients,
/// and other members reach it over the peer port. It acknowledges a renewal when a majority has stored it. On the leader,
/// it also proposes the lapse of leases that were not renewed in time, and the revival of those that are renewed again.
#[derive(Debug, Clone)]
pub(crate) struct Lessor {
    shared: Arc<Shared>,
    batcher: RenewalBatcher,
}

#[derive(Debug)]
struct Shared {
    consensus: Consensus,
    reader: Reader<Consensus>,
    clock: Arc<dyn Clock>,
    /// Locked for at most some thousand look-ups, never across an await.
    table: Mutex<LeaseTable>,
    /// The state that the table was last synchronized with. Locked during the synchronization.
    synced_state: tokio::sync::Mutex<Arc<State>>,
    /// The position in the renewal log that a majority has stored, and the leadership that the log belongs to.
    majority_position: watch::Sender<(Leadership, u64)>,
    /// Notifies the replicator of new renewals.
    updates: watch::Sender<()>,
    /// The leadership in which this member, as the leader, has every renewal that earlier leaders acknowledged.
    is_complete: watch::Sender<Option<Leadership>>,
    /// Incremented when the outcome of proposed lapses is known.
    settled_lapses: watch::Sender<u64>,
    is_armed: watch::Sender<bool>,
    /// The arrival of the last routine renewal, on the clock of this member.
    last_routine_ms: AtomicU64,
    renewals: quorate_model::Counter,
    resets: quorate_model::Counter,
    /// The number of load changes, see [`LeaseTable::load_changes`].
    load_changes: Arc<AtomicU64>,
    /// The same number, published a few times a second.
    published_load_changes: watch::Sender<u64>,
}

// === impl Lessor ===

impl Lessor {
    /// Starts the tasks that advance the lease clock, batch renewals, and do the work of the leader. They run on the
    /// raft runtime, where client load does not delay them.
    pub(crate) fn start(
        consensus: &Consensus,
        reader: Reader<Consensus>,
        readiness: &Readiness,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Self {
        let table = LeaseTable::new(clock.now());
        let shared = Arc::new(Shared {
            load_changes: table.load_changes(),
            published_load_changes: watch::Sender::default(),
            table: Mutex::new(table),
            synced_state: tokio::sync::Mutex::default(),
            majority_position: watch::Sender::new((Leadership::NONE, 0)),
            updates: watch::Sender::default(),
            is_complete: watch::Sender::default(),
            settled_lapses: watch::Sender::default(),
            is_armed: watch::Sender::default(),
            last_routine_ms: AtomicU64::new(0),
            renewals: consensus.counters().declare(
                "quorate_renewals_total",
                "Lease renewals that clients sent to the member",
            ),
            resets: consensus.counters().declare(
                "quorate_lease_resets_total",
                "Times that the member, as a new leader, restarted the TTL of all leases",
            ),
            consensus: consensus.clone(),
            reader,
            clock: Arc::clone(clock),
        });
        let batcher = renewal_batcher::start(Arc::clone(&shared), tasks);
        let lessor = Self { shared, batcher };
        tasks.spawn(
            "lease-clock",
            TaskPolicy::Essential,
            run_lease_clock(Arc::clone(&lessor.shared), readiness.clone()),
        );
        tasks.spawn("lessor", TaskPolicy::Essential, run_leader_terms(lessor.clone()));
        lessor
    }

    /// Renews leases through the leader, each with the load that its holder reports, if any. Returns the result for
    /// each lease in the order of their ids. Routine renewals may wait for those of other clients.
    #[boxed]
    pub(crate) async fn renew(
        &self,
        leases: Vec<(LeaseId, Option<Load>)>,
        is_routine: bool,
        share: &Arc<Share>,
        deadline: &Deadline,
    ) -> Result<Vec<(LeaseId, Renewal)>, Error> {
        self.shared.renewals.add(leases.len());
        let received_at = self.shared.clock.now();
        let is_paced = is_routine && self.shared.should_pace(&leases, received_at);
        deadline
            .wait_for(self.batcher.renew(leases, share, received_at, is_paced))
            .await?
    }

    /// Returns when a live lease was renewed and how long it remains valid, according to the renewals that this member
    /// has stored.
    pub(crate) fn timing(&self, id: LeaseId) -> Option<LeaseTiming> {
        let now = self.shared.clock.now();
        self.shared.table().timing(id, now)
    }

    /// The time since the last renewal of a lease, also after its lapse. `None` if this member does not know it.
    pub(crate) fn renewed_ago(&self, id: LeaseId) -> Option<Duration> {
        let now = self.shared.clock.now();
        self.shared.table().renewed_ago(id, now)
    }

    /// Sets the load of each instance to the one that the holder of its lease has reported.
    pub(crate) fn fill_loads(&self, instances: &mut [ResolvedInstance]) {
        if !self.shared.has_loads() {
            return;
        }
        for chunk in instances.chunks_mut(LEASES_PER_CHUNK) {
            let table = self.shared.table();
            for instance in chunk {
                instance.standing.load = instance.lease().and_then(|id| table.load(id));
            }
        }
    }

    /// Notifies about changes of loads, a few times a second.
    pub(crate) fn load_changes(&self) -> watch::Receiver<u64> {
        self.shared.published_load_changes.subscribe()
    }

    /// How this member manages leases.
    pub(crate) fn status(&self) -> LeaseStatus {
        let view = self.shared.consensus.view();
        let table = self.shared.table();
        LeaseStatus {
            leases: view.lease_count(),
            lapsed: view.lapsed_lease_count(),
            armed: *self.shared.is_armed.borrow(),
            complete: table.is_complete(),
            renewals: self.shared.renewals.get(),
            uncounted: table.uncounted(),
            resets: self.shared.resets.get(),
        }
    }

    /// The handler for requests of other members.
    pub(crate) fn peer_handler(&self) -> Arc<dyn RenewalHandler> {
        Arc::new(self.clone())
    }
}

impl RenewalHandler for Lessor {
    fn renew(
        &self,
        leases: Vec<(LeaseId, Option<Load>)>,
        age: Duration,
        time_left: Duration,
    ) -> BoxFuture<'static, Result<Vec<Renewal>, RenewalError>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.renew_as_leader(leases, age, time_left).await })
    }

    fn replicate(&self, replication: RenewalReplication) -> ReplicationOutcome {
        let now = self.shared.clock.now();
        self.shared.table().accept(&replication, now)
    }

    fn pull(&self, by: Leadership) -> BoxFuture<'static, Result<RenewalSnapshot, Leadership>> {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.export_table(by).await })
    }
}

// === impl Shared ===

impl Shared {
    fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock()
    }

    /// Returns whether any holder has ever reported a load.
    fn has_loads(&self) -> bool {
        self.load_changes.load(Ordering::Relaxed) > 0
    }

    /// Records a routine request. Returns whether a delay is harmless, and other requests are likely to share it.
    fn should_pace(&self, leases: &[(LeaseId, Option<Load>)], now: Duration) -> bool {
        let now_ms = lease_clock::as_ms(now);
        let gap_ms = now_ms.saturating_sub(self.last_routine_ms.swap(now_ms, Ordering::Relaxed));
        if gap_ms >= pacing::INTERVAL_MS || leases.len() > pacing::LEASES_MAX {
            return false;
        }
        let table = self.table();
        leases
            .iter()
            .all(|(id, load)| load.is_none() && table.can_wait(*id, now))
    }

    /// Prepares the table for a new leadership of this member.
    async fn begin_term(&self, leadership: Leadership) {
        // Includes the lapses and revivals of earlier leaders.
        self.sync_leases().await;
        {
            let mut table = self.table();
            // Rejects earlier leaders. If a later one has already contacted this member, raft will depose this leader
            // soon.
            let _later = table.fence(leadership);
            table.start_leading();
        }
        self.majority_position.send_replace((leadership, 0));
    }

    /// Publishes the number of load changes if it has changed.
    fn publish_load_changes(&self) {
        let changes = self.load_changes.load(Ordering::Relaxed);
        self.published_load_changes.send_if_modified(|published| {
            let has_changed = *published != changes;
            *published = changes;
            has_changed
        });
    }

    /// Synchronizes the table with the leases in the applied state.
    async fn sync_leases(&self) {
        let mut synced_state = self.synced_state.lock().await;
        let view = self.consensus.view();
        if synced_state.applied() >= view.applied() {
            return;
        }
        let before = Arc::clone(&synced_state);
        // Iterated lazily: after a snapshot was installed, every lease may have changed.
        let changes = view.lease_changes(&before);
        let mut changes = changes.filter_map(|(old, new)| old.or(new).map(|any| (any.lease().id, new)));
        loop {
            let chunk: Vec<_> = changes.by_ref().take(LEASES_PER_CHUNK).collect();
            if chunk.is_empty() {
                break;
            }
            self.sync_chunk(&chunk);
            tokio::task::yield_now().await;
        }
        self.table().finish_sync(view.revision());
        drop(changes);
        // Set last: if this future is dropped earlier, the next call repeats the work.
        *synced_state = view;
    }

    fn sync_chunk(&self, changes: &[(LeaseId, Option<&LeaseRecord>)]) {
        let now = self.clock.now();
        let mut table = self.table();
        for (id, record) in changes {
            table.sync_lease(*id, *record, now);
        }
    }

    /// Renews leases, which are in ascending order, as the leader.
    async fn renew_as_leader(
        &self,
        leases: Vec<(LeaseId, Option<Load>)>,
        age: Duration,
        time_left: Duration,
    ) -> Result<Vec<Renewal>, RenewalError> {
        let until = Instant::now() + time_left;
        let Some(leadership) = self.consensus.own_leadership() else {
            let leader = self
                .consensus
                .leader()
                .filter(|leader| *leader != self.consensus.identity().member_id);
            return Err(RenewalError::NotLeader(leader));
        };
        let received_at = self.clock.now().saturating_sub(age);
        let mut settled = self.settled_lapses.subscribe();
        let mut results = vec![Renewal::Live; leases.len()];
        let mut unresolved = leases.clone();
        let mut is_confirmed = false;
        loop {
            settled.borrow_and_update();
            let classified = self.classify(&unresolved, received_at);
            self.wait_for_majority(leadership, &classified, until).await?;
            if !classified.unknown.is_empty() && is_confirmed {
                set_results(&leases, &classified.unknown, Renewal::Unknown, &mut results);
            }
            let mut next = classified.proposed;
            if !classified.lapsed.is_empty() {
                let revived: Vec<LeaseId> = classified.lapsed.iter().map(|(id, _)| *id).collect();
                self.revive(leadership, &classified.lapsed, until).await?;
                set_results(&leases, &revived, Renewal::Revived, &mut results);
                next.extend(revived);
            }
            if !classified.unknown.is_empty() && !is_confirmed {
                self.confirm_leadership(until).await?;
                is_confirmed = true;
                next.extend(classified.unknown);
                unresolved = with_loads(&leases, next);
                continue;
            }
            if next.is_empty() {
                return Ok(results);
            }
            unresolved = with_loads(&leases, next);
            let may_continue = !classified.lapsed.is_empty() || timeout_at(until, settled.changed()).await.is_ok();
            if !may_continue || self.consensus.own_leadership() != Some(leadership) {
                return Err(majority_timeout());
            }
        }
    }

    fn classify(&self, leases: &[(LeaseId, Option<Load>)], received_at: Duration) -> ClassifiedLeases {
        let mut all = ClassifiedLeases::default();
        for chunk in leases.chunks(LEASES_PER_CHUNK) {
            let now = self.clock.now();
            let mut table = self.table();
            // Loaded under the lock, so that it is not older than the state that the table was synchronized with.
            let view = self.consensus.view();
            all.merge(table.renew(&view, chunk, now.saturating_sub(received_at), now));
        }
        self.notify_updates();
        all
    }

    /// Waits until a majority has stored the renewals.
    async fn wait_for_majority(
        &self,
        leadership: Leadership,
        classified: &ClassifiedLeases,
        until: Instant,
    ) -> Result<(), RenewalError> {
        if classified.live.is_empty() {
            return Ok(());
        }
        let mut stored = self.majority_position.subscribe();
        let reached = stored.wait_for(|(current, position)| *current != leadership || *position >= classified.log_end);
        match timeout_at(until, reached).await {
            Ok(Ok(stored)) if stored.0 == leadership => Ok(()),
            Ok(_) | Err(_) => Err(majority_timeout()),
        }
    }

    /// Waits until a quorum has confirmed this leader, and until everything that was committed then is applied.
    async fn confirm_leadership(&self, until: Instant) -> Result<(), RenewalError> {
        let left = until.saturating_duration_since(Instant::now());
        let deadline = Deadline::after(Arc::clone(&self.clock), left);
        let confirmed = self.reader.barrier(&deadline).await;
        confirmed.map_err(|error| RenewalError::Unknown(error.to_string()))
    }

    /// Revives lapsed leases.
    async fn revive(
        &self,
        leadership: Leadership,
        lapsed: &[(LeaseId, Revision)],
        until: Instant,
    ) -> Result<(), RenewalError> {
        let view = self.consensus.view();
        let instance_count = |id: LeaseId| view.lease(id).map_or(0, LeaseRecord::instance_count);
        for leases in lapses::pack_entries(lapsed.iter().copied(), instance_count) {
            let command = Command::ReviveLeases { by: leadership, leases };
            let encoded = command
                .encode()
                .map_err(|error| RenewalError::Unknown(error.to_string()))?;
            let left = until.saturating_duration_since(Instant::now()).min(REVIVE_TIMEOUT);
            let own = self.consensus.identity().member_id;
            let proposed = self.consensus.propose(own, encoded, left).await;
            proposed.map_err(|error| RenewalError::Unknown(error.to_string()))?;
        }
        self.sync_leases().await;
        Ok(())
    }
}

fn majority_timeout() -> RenewalError {
    RenewalError::Unknown("no majority of the voters has stored the renewals in time".to_owned())
}

/// Sets the result of some of the leases, which are in ascending order.
fn set_results(leases: &[(LeaseId, Option<Load>)], selected: &[LeaseId], renewal: Renewal, results: &mut [Renewal]) {
    for id in selected {
        if let Some(index) = index_of(leases, *id) {
            results[index] = renewal;
        }
    }
}

/// Returns some of the leases, which are in ascending order, with their reported loads.
fn with_loads(leases: &[(LeaseId, Option<Load>)], mut selected: Vec<LeaseId>) -> Vec<(LeaseId, Option<Load>)> {
    selected.sort_unstable();
    let reported = selected.into_iter().filter_map(|id| leases.get(index_of(leases, id)?));
    reported.copied().collect()
}

fn index_of(leases: &[(LeaseId, Option<Load>)], id: LeaseId) -> Option<usize> {
    leases.binary_search_by_key(&id, |(id, _)| *id).ok()
}

/// Advances the lease clock and processes due leases. Never returns.
async fn run_lease_clock(shared: Arc<Shared>, readiness: Readiness) {
    loop {
        // During a preparation, balancers send no renewals, and reports to the Consul API wait for its index.
        let accepts_renewals = !readiness.is_preparing() && !shared.consensus.view().needs_upgrade();
        let mut confirmed = shared.reader.fresh_as_of().filter(|_| accepts_renewals);
        let now = shared.clock.now();
        if shared.consensus.own_leadership().is_some() {
            // A leader confirms itself on its own connections, while renewals arrive on those of other members.
            let reached_within = shared.consensus.monitoring().reached_by_majority_within();
            confirmed = confirmed.min(reached_within.map(|time| now.saturating_sub(time)));
        }
        shared.table().tick(now, confirmed);
        shared.sync_leases().await;
        loop {
            let is_full = shared.table().turn_wheel(now, LEASES_PER_CHUNK);
            if !is_full {
                break;
            }
            tokio::task::yield_now().await;
        }
        shared.publish_load_changes();
        sleep_to_tick(lease_clock::TICK).await;
    }
}

/// Runs the tasks of the leader whenever this member leads. Never returns.
async fn run_leader_terms(lessor: Lessor) {
    let shared = &lessor.shared;
    loop {
        let leadership = shared.consensus.wait_elected().await;
        shared.begin_term(leadership).await;
        tokio::select! {
            biased;
            () = shared.consensus.wait_deposed(leadership) => {}
            () = replicator::run(shared, leadership) => {}
            () = expire_leases(&lessor, leadership) => {}
        }
        shared.is_armed.send_replace(false);
        shared.is_complete.send_replace(None);
        shared.majority_position.send_replace((Leadership::NONE, 0));
        let now = shared.clock.now();
        shared.table().stop_leading(now);
    }
}

/// Collects the renewals that a majority has stored, and lets leases lapse from then on.
async fn expire_leases(lessor: &Lessor, leadership: Leadership) {
    let shared = &lessor.shared;
    promotion::run(shared, leadership).await;
    while shared.consensus.monitoring().follows_hand_over() {
        sleep(lease_clock::TICK).await;
    }
    shared.is_armed.send_replace(true);
    let leases = shared.consensus.view().lease_count();
    tracing::info!(tenure = %leadership, leases, "leases lapse from now on unless they are renewed");
    lapses::run(lessor, leadership).await;
}
