//! The facade, with all operations of the registry. They work on any member.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_consensus::{Connector, Consensus};
use quorate_model::{Clock, Counters, ErasedArc};
use quorate_peers::ProbeHandler;
use quorate_timeline::Store;
use quorate_watch::Hub;
use rand::rngs::StdRng;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::{
    AccessPolicy, AdminToken, AuditLog, CallerLimit, ConnectionSecurity, Error, LimitReports, Limits, ProbeConfig,
    ProcessUsage, Shares, TaskPolicy, Tasks,
    access::{Audit, FetchKeys, JwtCache, KeyRefresh, RefusedCallers, TokenUses, token_expiry},
    admission::Gate,
    catalog::{address_index::AddressIndex, pick_state::PickState},
    deadline::Deadline,
    expiry,
    liveness::{Lessor, prober},
    lookups::{CallerListPermits, Lookups},
    membership::Membership,
    propagation::{LocalProgress, PropagationBarrier},
    read::Reader,
    readiness::{Preparation, Readiness},
    route::Route,
    status::services::DownServices,
    watches::{CutOff, LoadTopics, TopicShares},
};

/// The maximum time that is reserved for the response: enough for any distance on earth.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(200);

/// Renewals in progress, which callers share: as many as a cluster may have leases.
const RENEWALS_MAX: usize = 1 << 20;

/// The dependencies of a registry.
#[derive(Debug)]
pub struct Parts {
    /// The raft node of this process.
    pub consensus: Consensus,
    /// Opens connections to other members.
    pub connector: Arc<dyn Connector>,
    /// Limits on concurrent operations.
    pub limits: Limits,
    /// The silence after which this member, as the leader, replaces a voter by a spare.
    pub replace_after: Duration,
    /// The seed of its random numbers.
    pub seed: u64,
    /// Returns the resource usage of the process, if it is available.
    pub usage: fn() -> Option<ProcessUsage>,
    /// Reports the protection of its connections.
    pub security: Arc<dyn ConnectionSecurity>,
    /// Runs the background tasks.
    pub tasks: Tasks,
    /// The configuration of health checks.
    pub probing: ProbeConfig,
    /// Runs tasks that client requests must not delay, on the runtime of raft.
    pub urgent_tasks: Tasks,
    /// The administrator token of this member, if it has one.
    pub admin_token: watch::Receiver<Option<AdminToken>>,
    /// The administrator tokens of the cluster secret, if this member has it.
    pub secret_token: watch::Receiver<Option<AdminToken>>,
    /// What this member does while access is open.
    pub access_policy: AccessPolicy,
    /// Receives a record of each write and each refusal, if the member has an audit log.
    pub audit: Option<AuditLog>,
    /// Fetches the public keys of issuers.
    pub fetch_keys: FetchKeys,
    /// Generates the secrets of tokens. Its seed comes from the operating system, unless the node is simulated.
    pub secrets: StdRng,
    /// Counts and logs the limits that callers reach. The listener for clients uses it before the registry starts.
    pub limit_reports: Arc<LimitReports>,
    /// The events of this member, unless its timeline is off.
    pub timeline: Option<Store>,
    /// Reaches the index that has to catch up before the member becomes ready. Without an index, the receiver is dropped.
    pub preparations: mpsc::Sender<Preparation>,
}

/// The registry, as this member provides it. Cheap to clone.
///
/// It is the layer between the front ends and consensus. It owns the parts that execute requests, such as the admission
/// of writes, the route to the leader, the reader, the lessor and the audit, and starts their background tasks. The
/// server creates one for each node. It has no reads or writes for clients itself: a front end identifies the caller with
/// [`Registry::authenticate`], and gets them from [`Registry::on_behalf_of`].
#[derive(Debug, Clone)]
pub struct Registry {
    pub(crate) shared: ErasedArc<Shared>,
}

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) consensus: Consensus,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) limits: Limits,
    pub(crate) tasks: Tasks,
    pub(crate) gate: Gate,
    pub(crate) route: Route<Consensus>,
    pub(crate) reader: Reader<Consensus>,
    pub(crate) pick_state: PickState,
    pub(crate) readiness: Readiness,
    pub(crate) membership: Membership,
    pub(crate) lessor: Lessor,
    pub(crate) confirmations: Arc<prober::Confirmations>,
    /// The loads that watchers receive.
    pub(crate) loads: Arc<LoadTopics>,
    pub(crate) propagation: PropagationBarrier<Consensus, Consensus, Hub>,
    /// Limits concurrent snapshot streams.
    pub(crate) snapshot_permits: Arc<Semaphore>,
    pub(crate) usage: fn() -> Option<ProcessUsage>,
    pub(crate) admin_token: watch::Receiver<Option<AdminToken>>,
    pub(crate) secret_token: watch::Receiver<Option<AdminToken>>,
    pub(crate) access_policy: AccessPolicy,
    pub(crate) audit: Audit,
    pub(crate) refused_callers: RefusedCallers,
    pub(crate) token_uses: Arc<TokenUses>,
    pub(crate) jwts: JwtCache,
    pub(crate) key_refresh: Arc<KeyRefresh>,
    /// The callers that have reached their share of a limit.
    pub(crate) limit_reports: Arc<LimitReports>,
    pub(crate) cut_off: Arc<CutOff>,
    pub(crate) watch_streams: Arc<Shares>,
    pub(crate) watch_topics: TopicShares,
    pub(crate) renewals: Arc<Shares>,
    pub(crate) secrets: Mutex<StdRng>,
    pub(crate) guard_counts: Mutex<quorate_state::GuardCounts>,
    /// Whether this member had any state when it started. A new member first has to catch up.
    pub(crate) had_state_at_start: bool,
    pub(crate) security: Arc<dyn ConnectionSecurity>,
    /// For reverse lookups.
    pub(crate) addresses: AddressIndex,
    pub(crate) lookups: Lookups,
    pub(crate) down_services: DownServices,
    pub(crate) caller_lists: CallerListPermits,
    pub(crate) timeline_scans: Arc<crate::FairQueue>,
    pub(crate) timeline: Option<Store>,
}

// === impl Registry ===

impl Registry {
    /// Creates a registry and starts its tasks.
    pub fn start(parts: Parts) -> Self {
        let had_state_at_start = parts.consensus.view().cluster().is_some();
        let Parts {
            consensus,
            limits,
            tasks,
            urgent_tasks,
            limit_reports,
            ..
        } = parts;
        let clock = consensus.clock();
        // Requests of clients are batched on the runtime that serves them: the busier it is, the larger the batches.
        let reader = Reader::start(consensus.clone(), Arc::clone(&clock), limits, &tasks);
        let urgent_reader = reader.start_another(limits, &urgent_tasks);
        let readiness = Readiness::after(parts.preparations, parts.access_policy);
        urgent_reader.start_meter(&readiness, &urgent_tasks, &tasks);
        let membership = Membership::new(consensus.clone(), parts.connector, Arc::clone(&clock));
        membership.start(reader.clone(), parts.replace_after, &tasks);
        let lessor = Lessor::start(&consensus, urgent_reader, &readiness, &clock, &urgent_tasks);
        start_leader_failover(consensus.clone(), &urgent_tasks);
        start_following_log(&consensus, &clock, &tasks);
        let prober_parts = prober::Parts {
            consensus: consensus.clone(),
            reader: reader.clone(),
            probing: parts.probing,
            clock: Arc::clone(&clock),
            // Not the seed of the picks.
            seed: parts.seed.rotate_left(u64::BITS / 2),
        };
        let new_limit = |limit, max| Arc::new(Shares::new(limit, max, Arc::clone(&limit_reports)));
        let shared = ErasedArc::new(Shared {
            propagation: start_propagation(&consensus, &clock, limits, &tasks),
            cut_off: CutOff::start(reader.clone(), &tasks),
            confirmations: prober::start(prober_parts, &tasks),
            lookups: Lookups::new(Arc::clone(&clock)),
            caller_lists: CallerListPermits::default(),
            down_services: DownServices::default(),
            timeline_scans: Arc::new(crate::FairQueue::with_reserve(crate::timeline::SCANS_MAX)),
            timeline: crate::timeline::start(parts.timeline, &consensus, &tasks),
            watch_streams: new_limit(CallerLimit::WatchStreams, consensus.hub().sessions_max()),
            renewals: new_limit(CallerLimit::Renewals, RENEWALS_MAX),
            watch_topics: TopicShares::new(new_limit(CallerLimit::WatchTopics, consensus.hub().topics_max())),
            limit_reports,
            gate: Gate::new(limits),
            snapshot_permits: Arc::new(Semaphore::new(limits.snapshot_streams_max)),
            usage: parts.usage,
            admin_token: parts.admin_token,
            secret_token: parts.secret_token,
            access_policy: parts.access_policy,
            audit: Audit::new(consensus.identity().member_id, parts.audit, consensus.counters()),
            refused_callers: RefusedCallers::default(),
            token_uses: TokenUses::start(&consensus, &clock, &tasks),
            jwts: JwtCache::new(),
            key_refresh: KeyRefresh::start(&consensus, parts.fetch_keys, &tasks),
            secrets: Mutex::new(parts.secrets),
            guard_counts: Mutex::default(),
            had_state_at_start,
            security: parts.security,
            route: Route::start(consensus.clone(), &tasks),
            loads: Arc::new(LoadTopics::new(consensus.clone(), lessor.clone())),
            consensus,
            clock,
            limits,
            tasks,
            reader,
            pick_state: PickState::new(parts.seed),
            readiness,
            membership,
            lessor,
            addresses: AddressIndex::default(),
        });
        Self { shared }.with_own_tasks()
    }

    /// Starts the tasks that need the whole registry.
    fn with_own_tasks(self) -> Self {
        self.start_access_policy();
        self.start_recording_client_bound();
        self
    }

    /// Whether this member is ready: a quorum confirms its leader, and it has caught up.
    pub fn readiness(&self) -> watch::Receiver<bool> {
        self.shared.readiness.subscribe()
    }

    /// The handler for requests of other members about probes, for the peer listener.
    pub fn probe_handler(&self) -> Arc<dyn ProbeHandler> {
        Arc::<prober::Confirmations>::clone(&self.shared.confirmations)
    }

    /// The tasks of the node.
    pub fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// The callers that have reached their share of a limit. Front ends and listeners add those of their limits.
    pub fn limit_reports(&self) -> &Arc<LimitReports> {
        &self.shared.limit_reports
    }

    /// The counters in the metrics of this member.
    pub fn counters(&self) -> &Counters {
        self.shared.consensus.counters()
    }

    /// The clock of the node, with the wall-clock time of the cluster.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.shared.clock
    }
}

/// Starts the tasks that distribute changes, and that propose those which are due.
fn start_following_log(consensus: &Consensus, clock: &Arc<dyn Clock>, tasks: &Tasks) {
    tasks.spawn("hub", TaskPolicy::Essential, consensus.hub().clone().run());
    expiry::start(consensus.identity().member_id, consensus.clone(), tasks);
    token_expiry::start(consensus, clock, tasks);
}

fn start_propagation(
    consensus: &Consensus,
    clock: &Arc<dyn Clock>,
    limits: Limits,
    tasks: &Tasks,
) -> PropagationBarrier<Consensus, Consensus, Hub> {
    let local = LocalProgress::new(consensus.clone(), consensus.hub().clone(), Arc::clone(clock));
    let writes_max = limits.propagating_writes_max;
    let propagation = PropagationBarrier::new(consensus.clone(), local, Arc::clone(clock), writes_max);
    propagation.start(tasks);
    propagation
}

fn start_leader_failover(consensus: Consensus, tasks: &Tasks) {
    tasks.spawn("leader-failover", TaskPolicy::Essential, async move {
        consensus.succession().run_leader_failover().await;
        // If raft stops, other tasks report it.
        std::future::pending::<()>().await;
    });
}

// === impl Shared ===

impl Shared {
    /// Adds the members that do not respond to the error of a write, if they may be its cause.
    pub(crate) fn with_silent_members(&self, error: Error) -> Error {
        error.with_silent_members(&self.consensus.silent_members())
    }

    /// The deadline of a request that has `time_left`. It is a little earlier, so that an error still arrives while the
    /// client waits.
    pub(crate) fn deadline(&self, time_left: Duration) -> Deadline {
        let for_response = (time_left / 10).min(RESPONSE_TIME_MAX);
        Deadline::after(Arc::clone(&self.clock), time_left.saturating_sub(for_response))
    }
}
