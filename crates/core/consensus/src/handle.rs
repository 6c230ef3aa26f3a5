//! The raft node of this process: the API that the rest of the program uses.

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::FutureExt as _;
use openraft::{
    AsyncRuntime as _, Instant as _, Raft, RaftState,
    alias::WatchReceiverOf,
    async_runtime::WatchReceiver as _,
    errors::Fatal,
    metrics::{RaftMetrics, RaftServerMetrics},
    raft::AppendEntriesRequest,
};
use quorate_model::{Clock, Counters, ErasedArc, Identity, LogIndex, MemberId, MemberLabel, Revision, Term};
use quorate_state::{State, applied_entry::EntryObserver};
use quorate_storage::{EntryCodec as _, Log, SnapshotStore};
use quorate_watch::Hub;
use tokio::{
    sync::{Semaphore, oneshot, watch},
    task::coop::unconstrained,
};

use crate::{
    RaftLog,
    acked_positions::AckedPositions,
    codec::Codec,
    contacts::{Contacts, SilentMember},
    error::StartError,
    health::Health,
    leader_contact::LeaderContact,
    log_clock::LogClock,
    log_loss_check,
    meters::{Measurements, Meters},
    network::{Connector, Locator, NodeReport, PeerChannels, PeerNetwork, SenderAddresses, SenderInfo},
    process::Process,
    rounds::{NextRound, Rounds},
    runtime::NodeRuntime,
    server_changes::{self, ServerChanges},
    snapshot::SnapshotCache,
    stamping_log::StampingLog,
    state_machine::{self, QuorateRaft, StateMachine},
    status::{ClusterView, Member, MemberRole, Role, Status},
    timing::{Retention, Timing},
    type_config::{TargetRole, TypeConfig, Vote, member_id},
    view::{self, Stopping, ViewReader},
    wall_clock::WallClock,
};

mod bootstrap;
mod campaigns;
mod disk_space;
pub(crate) mod hand_over;
mod heartbeats;
mod leader_failover;
mod leadership;
pub(crate) mod log_retention;
mod member_health;
pub(crate) mod membership;
pub(crate) mod monitor;
mod pings;
mod propose;
mod read_index;
mod self_test;
mod shutdown;

pub use member_health::MemberHealth;
pub use membership::{Exchange, MembershipChange};
pub(crate) use membership::{member_summaries, member_summary};
pub(crate) use read_index::Follower;
pub use self_test::SelfTest;

type Metrics = RaftMetrics<TypeConfig>;
type ServerMetrics = RaftServerMetrics<TypeConfig>;

/// Maximum bytes of proposed commands in flight, from all callers: half of what the writer of the log queues. Raft
/// itself waits while that queue is full, and sends no heartbeats meanwhile.
const PROPOSED_BYTES_MAX: usize = 8 << 20;

/// The parts that a raft node is built from.
#[derive(Debug)]
pub struct ConsensusParts {
    /// Identity of the member.
    pub identity: Identity,
    /// The process that the node runs in.
    pub process: Process,
    /// Heartbeat interval and election timeouts.
    pub timing: Timing,
    /// When snapshots are written and the log is purged.
    pub retention: Retention,
    /// The raft log.
    pub log: RaftLog,
    /// The snapshots of the state machine.
    pub snapshots: SnapshotStore,
    /// Opens connections to peers.
    pub connector: Arc<dyn Connector>,
    /// The clock that log time follows while this member leads.
    pub clock: Arc<dyn Clock>,
    /// The hub that receives all applied changes. The caller runs its task.
    pub hub: Hub,
    /// Receives all applied entries, also those that [`Consensus::start`] applies again.
    pub observer: Option<Arc<dyn EntryObserver>>,
}

/// The raft node of this process. Cheap to clone.
///
/// It owns the raft instance, the state machine and the connections to the other members, and hides openraft from the
/// layers above. The server starts it, and the registry uses it to propose encoded commands, to confirm linearizable
/// reads, to change the membership, and to load the newest applied state. A proposer gets its outcome only after a
/// majority has made the command durable and the leader has applied it. If that is uncertain, the error reports it.
#[derive(Clone)]
pub struct Consensus(ErasedArc<Components>);

/// The components that all clones of a [`Consensus`] share.
pub struct Components {
    raft: QuorateRaft,
    server_changes: ServerChanges,
    identity: Identity,
    process: Arc<Process>,
    timing: Timing,
    peer_channels: Arc<PeerChannels>,
    views: ViewReader,
    snapshots: SnapshotCache,
    retention: Retention,
    log: Log,
    log_clock: Arc<LogClock>,
    wall_clock: Arc<WallClock>,
    acked_positions: AckedPositions,
    contacts: Contacts,
    self_tests: self_test::Schedule,
    leader_contact: Arc<LeaderContact>,
    health: Arc<Health>,
    /// The last leadership of this member whose transfer was requested, and the target.
    transfers: watch::Sender<Option<(Vote, MemberId)>>,
    hub: Hub,
    /// Permits for the bytes of proposed commands, held until a command is applied or its proposer gives up.
    proposed_bytes: Arc<Semaphore>,
    rounds: Rounds,
    meters: Arc<Meters>,
}

// === impl Consensus ===

impl Deref for Consensus {
    type Target = Components;

    fn deref(&self) -> &Components {
        &self.0
    }
}

impl Consensus {
    /// Loads the stored data and starts to take part in the cluster. Its tasks run on the runtime of the caller.
    #[boxed]
    pub async fn start(parts: ConsensusParts) -> Result<Self, StartError> {
        let (identity, process, timing, retention) = (parts.identity, parts.process, parts.timing, parts.retention);
        let (log, connector, clock, hub) = (parts.log, parts.connector, parts.clock, parts.hub);
        let config = Arc::new(timing.raft_config(retention, identity.cluster_id)?);
        let (publisher, views) = view::channel();
        let snapshots = SnapshotCache::new(parts.snapshots);
        log_loss_check::check(identity, &process, &log, &snapshots, &connector).await?;
        let (acked_positions, contacts) = (AckedPositions::default(), Contacts::default());
        let (own, leader_contact) = (identity.member_id.get(), Arc::<LeaderContact>::default());
        let log_clock = Arc::new(LogClock::new(own, Arc::clone(&clock)));
        let wall_clock = Arc::new(WallClock::new(own, clock));
        let state_machine = StateMachine::new(state_machine::StateMachineParts {
            views: publisher,
            snapshots: snapshots.clone(),
            log: log.log().clone(),
            log_clock: Arc::clone(&log_clock),
            wall_clock: Arc::clone(&wall_clock),
            observer: parts.observer,
            acked_positions: acked_positions.clone(),
            hub: hub.clone(),
        });
        let peer_address = process.addresses.peer.clone();
        let sender = SenderInfo { identity, peer_address };
        let locator = Locator::new(identity, connector, process.configured_peers.clone());
        let stored = log.log().clone();
        let next_round = NextRound::new(stored.clone());
        let health = Arc::new(Health::new(identity.member_id, timing, wall_clock.clone()));
        let network = PeerNetwork::new(
            sender.clone(),
            locator.clone(),
            acked_positions.clone(),
            contacts.clone(),
            Arc::clone(&next_round),
            Arc::clone(&health),
            timing,
        );
        let log = StampingLog::new(log, own, &wall_clock, &health, &leader_contact);
        let raft = Box::pin(Raft::new(own, config, network, log, state_machine)).await;
        let raft = raft.map_err(|error| StartError::Storage(error.to_string()))?;
        let server_changes = server_changes::start(&raft);
        let heartbeats = heartbeats::run(raft.clone(), server_changes.clone(), Arc::clone(&health), timing);
        drop(NodeRuntime::spawn(heartbeats));
        let meters = Meters::start(&raft, server_changes.clone(), hub.declared_counters().clone());
        if stored.vote().is_some() {
            wait_term_loaded(&raft).await;
        }
        let peer_channels = Arc::new(PeerChannels::new(sender, locator, is_member(&raft)));
        Ok(Self(ErasedArc::new(Components {
            rounds: Rounds::start(raft.clone(), next_round),
            raft,
            server_changes,
            identity,
            process: Arc::new(process),
            timing,
            peer_channels,
            views,
            snapshots,
            retention,
            log: stored,
            log_clock,
            wall_clock,
            acked_positions,
            contacts,
            self_tests: self_test::Schedule::default(),
            leader_contact,
            health,
            transfers: watch::Sender::default(),
            hub,
            proposed_bytes: Arc::new(Semaphore::new(PROPOSED_BYTES_MAX)),
            meters,
        })))
    }

    /// Returns the counters and durations of this node since its start.
    pub fn measurements(&self) -> Measurements {
        Measurements {
            syncs: self.log.syncs(),
            commits: self.meters.commits.counts(),
            snapshots: self.snapshots.durations(),
            counters: self.meters.counters.values(),
            log_queue: self.log.queued_entries(),
            proposed_bytes: PROPOSED_BYTES_MAX.saturating_sub(self.proposed_bytes.available_permits()),
        }
    }

    /// Returns the counters of this member, to which any component may add.
    pub fn counters(&self) -> &Counters {
        &self.meters.counters
    }

    /// Returns the identity of this member.
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Returns the report about this member that its peers receive.
    pub fn node_report(&self) -> NodeReport {
        let view = self.view();
        // A restored cluster has a base revision: it was not bootstrapped here.
        let is_founder = view.cluster().is_some_and(|cluster| cluster.base == Revision::ZERO);
        let members = self.status().members;
        let established = members
            .iter()
            .filter(|member| !matches!(member.info.target_role, TargetRole::Successor(_)));
        let names = established.filter_map(|member| Some((member.id, member.info.name.clone()?)));
        NodeReport {
            name: Some(self.process.name.clone()),
            zone: self.process.zone.clone(),
            member_names: names.collect(),
            identity: Some(self.identity),
            level: view.feature_level(),
            applied: view.applied(),
            is_alone: is_founder && members.len() == 1,
            addresses: Some(self.process.addresses.clone()),
            is_peer_port_secure: self.process.is_peer_port_secure,
            refuses_open_access: self.process.refuses_open_access,
            ..NodeReport::without_data(self.process.run_id)
        }
    }

    /// Returns the newest state that this member has applied. Never waits.
    pub fn view(&self) -> Arc<State> {
        self.views.load()
    }

    /// Returns the hub that receives all applied changes.
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Waits until the view contains the entry at `index`.
    pub async fn wait_applied(&self, index: LogIndex) -> Result<(), Stopping> {
        self.views.wait_applied(index).await
    }

    /// Returns the current leader as far as this member knows.
    pub fn leader(&self) -> Option<MemberId> {
        member_id(self.raft.server_metrics().borrow_watched().current_leader)
    }

    /// Returns the view that this member has of the cluster, without a request to other members. Every response
    /// contains it, so this call is cheap.
    pub fn cluster_view(&self) -> ClusterView {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let leader = metrics.current_leader.and_then(|id| {
            let client_address = membership.get_node(&id)?.client_address.clone();
            Some((member_id(Some(id))?, client_address))
        });
        let changed = metrics.membership_config.log_id().as_ref();
        ClusterView {
            term: Term::new(metrics.current_term),
            leader,
            members_index: changed.map_or(LogIndex::ZERO, |id| LogIndex::new(id.index)),
        }
    }

    /// Waits until this member knows a leader.
    pub async fn wait_leader(&self) {
        self.wait_leader_matches(|leader| leader.is_some()).await;
    }

    /// Waits until `condition` holds for the current leader. Never returns if raft stops before that.
    pub async fn wait_leader_matches(&self, condition: impl Fn(Option<MemberId>) -> bool) {
        self.wait_server_metrics(|metrics| condition(member_id(metrics.current_leader)))
            .await;
    }

    /// Waits until this member knows the members of its cluster. Never returns if raft stops before that.
    pub async fn wait_members(&self) {
        let mut metrics = self.metrics();
        while self.status().members.is_empty() {
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until `condition` holds for the server metrics: the term, the leader and the state of this member. Only
    /// their changes wake the waiting task, and no entry does.
    pub(crate) async fn wait_server_metrics(&self, mut condition: impl FnMut(&ServerMetrics) -> bool) {
        let metrics = self.raft.server_metrics();
        let mut changes = self.server_changes.clone();
        changes.mark_unchanged();
        loop {
            if condition(&metrics.borrow_watched()) {
                return;
            }
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns a member, if it is part of the last membership that this member knows.
    pub fn member(&self, id: MemberId) -> Option<Member> {
        member_in(&self.metrics().borrow_watched(), id.get())
    }

    /// Returns the id and the name of a member for messages.
    pub fn label(&self, id: MemberId) -> MemberLabel {
        let member = self.member(id);
        member.map_or_else(|| MemberLabel::new(id.get(), None), |member| member.label())
    }

    /// Returns the id and the configured name of this member for messages.
    pub fn own_label(&self) -> MemberLabel {
        MemberLabel::new(self.identity.member_id.get(), Some(&self.process.name))
    }

    /// Returns the status of this member and its cluster.
    pub fn status(&self) -> Status {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let ids = metrics.membership_config.membership().nodes().map(|(id, _)| *id);
        let members = ids.filter_map(|id| member_in(&metrics, id)).map(|mut member| {
            // A member with a hanging disk responds to heartbeats, but no quorum can count on it.
            let hang = || self.health.report_of(member.id)?.disk_hang();
            member.last_heard = member.last_heard.map(|silence| silence.max(hang().unwrap_or_default()));
            member
        });
        let role = Role::from(metrics.state);
        let is_deposed = role == Role::Leader && self.is_voting_for_another();
        Status {
            role: if is_deposed { Role::Follower } else { role },
            term: Term::new(metrics.current_term),
            leader: member_id(metrics.current_leader).filter(|_| !is_deposed),
            last_log: LogIndex::new(metrics.last_log_index.unwrap_or(0)),
            applied: self.view().applied(),
            members: members.collect(),
        }
    }

    /// Returns the other members that have not responded for some seconds. Empty while this member receives messages
    /// from a leader, because it then sends requests to the leader only.
    pub fn silent_members(&self) -> Vec<SilentMember> {
        let status = self.status();
        let own_id = self.identity.member_id;
        match status.role {
            Role::Learner | Role::Stopped => return Vec::new(),
            Role::Leader | Role::Follower | Role::Candidate => {}
        }
        let others = status.members.iter().filter(|member| member.id != own_id);
        self.contacts
            .silent(others.map(Member::label), self.leader_contact.last_message_at())
    }

    /// Reads the state of raft, which is newer than its metrics. Cancel-safe: `Raft::with_raft_state` logs an error if
    /// its caller has stopped waiting.
    async fn read_raft_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
    ) -> Result<T, Fatal<TypeConfig>> {
        let (sender, value) = oneshot::channel();
        self.raft
            .external_request(|state| drop(sender.send(read(state))))
            .await?;
        value.await.map_err(|_| Fatal::Stopped)
    }

    /// Returns the vote of this member, even if it is still being synced. Raft does not respond during that sync.
    pub(crate) fn newest_vote(&self) -> Option<Vote> {
        Codec::decode_vote(&self.log.vote()?).ok()
    }

    /// Whether the newest vote is for another member. The metrics of a deposed leader change only after its sync.
    fn is_voting_for_another(&self) -> bool {
        let own = self.identity.member_id.get();
        self.newest_vote().is_some_and(|vote| vote.leader_id.node_id != own)
    }

    /// Passes a heartbeat to raft unless its queue is full, and does not wait for the response.
    pub(crate) fn deliver(&self, heartbeat: AppendEntriesRequest<TypeConfig>) {
        // The first poll queues the heartbeat, also if the task has used up its budget.
        let _no_response_yet = unconstrained(self.raft.append_entries(heartbeat)).now_or_never();
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    /// The clock of this member. Its wall-clock time is the median of the voters if its own differs from that.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.wall_clock.clone()
    }

    pub(crate) fn wall_clock(&self) -> &WallClock {
        &self.wall_clock
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    pub(crate) fn raft(&self) -> &QuorateRaft {
        &self.raft
    }

    pub(crate) fn peer_channels(&self) -> &PeerChannels {
        &self.peer_channels
    }

    pub(crate) fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    pub(crate) fn leader_contact(&self) -> &Arc<LeaderContact> {
        &self.leader_contact
    }

    /// Whether raft is waiting for the sync of a new vote.
    pub(crate) fn is_syncing_vote(&self) -> bool {
        let synced = self.raft.server_metrics().borrow_watched().vote;
        self.log.progress().busy && self.newest_vote().is_some_and(|vote| vote != synced)
    }

    /// Whether the leader that was presumed dead has been heard from again.
    pub(crate) fn leader_has_returned(&self) -> bool {
        self.leader_contact.has_returned(self.timing.election_max)
    }

    pub(crate) fn sender_addresses(&self) -> &SenderAddresses {
        self.peer_channels.locator().advertised()
    }

    pub(crate) fn acked_positions(&self) -> &AckedPositions {
        &self.acked_positions
    }

    pub(crate) fn snapshots(&self) -> &SnapshotCache {
        &self.snapshots
    }

    fn metrics(&self) -> WatchReceiverOf<TypeConfig, Metrics> {
        self.raft.metrics()
    }
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// Tells whether a node is a member.
fn is_member(raft: &QuorateRaft) -> Box<dyn Fn(u64) -> bool + Send + Sync> {
    let metrics = raft.metrics();
    Box::new(move |id| member_in(&metrics.borrow_watched(), id).is_some())
}

/// Waits until raft has processed the stored vote. Until then its metrics show term 0.
async fn wait_term_loaded(raft: &QuorateRaft) {
    let mut metrics = raft.metrics();
    loop {
        let has_term = metrics.borrow_watched().current_term > 0;
        // If raft stops before that, the next call returns an error.
        if has_term || metrics.changed().await.is_err() {
            return;
        }
    }
}

fn member_in(metrics: &Metrics, id: u64) -> Option<Member> {
    let membership = metrics.membership_config.membership();
    let votes = membership.voter_ids().any(|voter| voter == id);
    Some(Member {
        id: member_id(Some(id))?,
        info: membership.get_node(&id)?.clone(),
        role: if votes { MemberRole::Voter } else { MemberRole::Learner },
        matched: matched(metrics, id),
        last_heard: last_heard(metrics, id),
        free_disk_bytes: None,
    })
}

/// Time since the leader sent the last message that the member has responded to.
fn last_heard(metrics: &Metrics, id: u64) -> Option<Duration> {
    let responded_at = metrics.heartbeat.as_ref()?.get(&id)?.as_ref();
    responded_at.filter(|_| id != metrics.id).map(|at| at.elapsed())
}

/// The replication metrics do not contain the leader itself; its own log counts as matched.
fn matched(metrics: &Metrics, id: u64) -> Option<LogIndex> {
    let replication = metrics.replication.as_ref()?;
    if id == metrics.id {
        return metrics.last_log_index.map(LogIndex::new);
    }
    replication.get(&id)?.as_ref().map(|log_id| LogIndex::new(log_id.index))
}
