//! Clocks and scripted consensus for the tests of this crate.

use std::{
    collections::VecDeque,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_consensus::{Applied, Confirmation, ProposeError, ProposedCommand, ReadIndexError, SilentMember, Stopping};
use quorate_model::{Clock, ClusterId, Epoch, FeatureLevel, Leadership, LogIndex, LogTime, MemberId, Revision};
use quorate_state::{Command, EntryPosition, Outcome, State};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use crate::{consensus_api::ConsensusApi, deadline::Deadline};

/// A clock that only the test advances.
#[derive(Debug, Default)]
pub(crate) struct ManualClock {
    nanos: AtomicU64,
}

/// The clock of tokio, which advances automatically while it is paused.
#[derive(Debug)]
pub(crate) struct TokioClock {
    origin: Instant,
}

/// Consensus that returns results from a script.
#[derive(Clone)]
pub(crate) struct ScriptedConsensus {
    shared: Arc<Shared>,
}

/// A request for a read index that waits for a response of the test.
#[derive(Debug)]
pub(crate) struct ReadIndexRequest {
    pub(crate) leader: MemberId,
    result: oneshot::Sender<Result<LogIndex, ReadIndexError>>,
}

struct Shared {
    leader: watch::Sender<Option<MemberId>>,
    applied: watch::Sender<LogIndex>,
    confirmation: watch::Sender<Option<Confirmation>>,
    proposed: Mutex<Vec<(MemberId, Bytes)>>,
    /// The sizes of the proposed batches.
    batches: Mutex<Vec<usize>>,
    /// Each of the next batches waits for one of these.
    held_batches: Mutex<VecDeque<oneshot::Receiver<()>>>,
    proposal_results: Mutex<VecDeque<Result<Applied, ProposeError>>>,
    read_index_requests: mpsc::UnboundedSender<ReadIndexRequest>,
    on_view: Mutex<Option<Box<dyn FnOnce() + Send>>>,
    state: Mutex<State>,
    log_time: watch::Sender<LogTime>,
    /// Whether requests of the leader arrive.
    is_reached_by_leader: Mutex<bool>,
    is_outpaced: Mutex<bool>,
    is_isolated: Mutex<bool>,
    silent: Mutex<Vec<SilentMember>>,
}

pub(crate) fn member(id: u64) -> MemberId {
    id.try_into().unwrap()
}

pub(crate) fn applied(revision: u64) -> Applied {
    Applied {
        revision: Revision::new(revision),
        outcome: Outcome::Bootstrapped,
    }
}

/// A deadline on the clock of tokio.
pub(crate) fn deadline(time_left: Duration) -> Deadline {
    Deadline::after(Arc::new(TokioClock::default()), time_left)
}

// === impl ManualClock ===

impl ManualClock {
    pub(crate) fn advance(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap();
        self.nanos.fetch_add(nanos, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::SeqCst))
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

// === impl TokioClock ===

impl Default for TokioClock {
    fn default() -> Self {
        Self { origin: Instant::now() }
    }
}

impl Clock for TokioClock {
    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

// === impl ScriptedConsensus ===

impl ScriptedConsensus {
    /// Consensus with this leader, and a receiver for its requests for read indexes.
    pub(crate) fn new(leader: Option<u64>) -> (Self, mpsc::UnboundedReceiver<ReadIndexRequest>) {
        let (requests_sender, requests) = mpsc::unbounded_channel();
        let shared = Shared {
            leader: watch::Sender::new(leader.map(member)),
            applied: watch::Sender::default(),
            confirmation: watch::Sender::default(),
            proposed: Mutex::default(),
            batches: Mutex::default(),
            held_batches: Mutex::default(),
            proposal_results: Mutex::default(),
            read_index_requests: requests_sender,
            on_view: Mutex::default(),
            state: Mutex::default(),
            log_time: watch::Sender::default(),
            is_outpaced: Mutex::default(),
            is_isolated: Mutex::default(),
            is_reached_by_leader: Mutex::new(true),
            silent: Mutex::default(),
        };
        let shared = Arc::new(shared);
        (Self { shared }, requests)
    }

    pub(crate) fn set_leader(&self, leader: Option<u64>) {
        self.shared.leader.send_replace(leader.map(member));
    }

    /// Sets whether requests of the leader arrive.
    pub(crate) fn set_reached_by_leader(&self, is_reached: bool) {
        *self.shared.is_reached_by_leader.lock() = is_reached;
    }

    /// Sets the log time of the leader.
    pub(crate) fn set_log_time(&self, ms: u64) {
        self.shared.log_time.send_replace(LogTime::from_ms(ms));
    }

    /// Adds a member that has not responded for this time.
    pub(crate) fn set_silent(&self, id: u64, silent_for: Duration) {
        let label = quorate_model::MemberLabel::new(id, None);
        self.shared.silent.lock().push(SilentMember { label, silent_for });
    }

    pub(crate) fn slow_down_disk(&self) {
        *self.shared.is_outpaced.lock() = true;
    }

    /// Delivers a heartbeat with a read index.
    pub(crate) fn confirm(&self, index: u64, as_of: Duration) {
        let index = LogIndex::new(index);
        self.shared
            .confirmation
            .send_replace(Some(Confirmation { index, as_of }));
    }

    pub(crate) fn set_applied(&self, index: u64) {
        self.shared.applied.send_replace(LogIndex::new(index));
    }

    /// Bootstraps the cluster with the first log entry, so that revisions equal log indexes.
    pub(crate) fn bootstrap(&self, epoch: u64) {
        let command = Command::Bootstrap {
            cluster_id: ClusterId::new(7),
            epoch: Epoch::new(epoch),
            level: FeatureLevel::NEWEST,
            enforces_access: false,
        };
        assert_eq!(self.apply(1, &command), Outcome::Bootstrapped);
    }

    /// Applies a command at `index` and the current log time.
    pub(crate) fn apply(&self, index: u64, command: &Command) -> Outcome {
        let at = EntryPosition {
            index: LogIndex::new(index),
            time: *self.shared.log_time.borrow(),
            leadership: Leadership::NONE,
        };
        self.shared.state.lock().apply(at, command).0
    }

    /// Sets the results of the next proposals. Further proposals return `NotLeader`.
    pub(crate) fn set_proposal_results(&self, results: impl IntoIterator<Item = Result<Applied, ProposeError>>) {
        self.shared.proposal_results.lock().extend(results);
    }

    /// The members to which commands were proposed, in order.
    pub(crate) fn proposed_to(&self) -> Vec<u64> {
        let proposed = self.shared.proposed.lock();
        proposed.iter().map(|(id, _)| id.get()).collect()
    }

    /// The proposed commands, in order.
    pub(crate) fn proposed(&self) -> Vec<Bytes> {
        let proposed = self.shared.proposed.lock();
        proposed.iter().map(|(_, command)| command.clone()).collect()
    }

    /// The sizes of the proposed batches, in order.
    pub(crate) fn batches(&self) -> Vec<usize> {
        self.shared.batches.lock().clone()
    }

    /// Delays the next batch until the test releases it.
    pub(crate) fn hold_next_batch(&self) -> oneshot::Sender<()> {
        let (release, released) = oneshot::channel();
        self.shared.held_batches.lock().push_back(released);
        release
    }

    /// Runs `act` just before the next view is loaded.
    pub(crate) fn before_view(&self, act: impl FnOnce() + Send + 'static) {
        *self.shared.on_view.lock() = Some(Box::new(act));
    }
}

impl fmt::Debug for ScriptedConsensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptedConsensus").finish_non_exhaustive()
    }
}

impl ConsensusApi for ScriptedConsensus {
    fn leader(&self) -> Option<MemberId> {
        *self.shared.leader.borrow()
    }

    fn is_reached_by_leader(&self) -> bool {
        *self.shared.is_reached_by_leader.lock()
    }

    fn is_isolated(&self) -> bool {
        *self.shared.is_isolated.lock()
    }

    fn may_be_isolated(&self) -> bool {
        false
    }

    fn is_outpaced(&self) -> bool {
        *self.shared.is_outpaced.lock()
    }

    fn leader_responds(&self) -> bool {
        true
    }

    async fn wait_leader(&self) {
        let mut leader = self.shared.leader.subscribe();
        leader.wait_for(Option::is_some).await.unwrap();
    }

    async fn propose(&self, leader: MemberId, command: Bytes, _: Duration) -> Result<Applied, ProposeError> {
        self.shared.proposed.lock().push((leader, command));
        let result = self.shared.proposal_results.lock().pop_front();
        result.unwrap_or(Err(ProposeError::NotLeader(None)))
    }

    async fn propose_all(
        &self,
        leader: MemberId,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> Vec<Result<Applied, ProposeError>> {
        self.shared.batches.lock().push(commands.len());
        let held = self.shared.held_batches.lock().pop_front();
        if let Some(released) = held {
            released.await.unwrap();
        }
        let mut proposed = Vec::new();
        for command in commands {
            proposed.push(self.propose(leader, command.bytes, time_left).await);
        }
        proposed
    }

    async fn leader_changed(&self, than: MemberId) {
        let mut leader = self.shared.leader.subscribe();
        let is_another = |leader: &Option<MemberId>| leader.is_some_and(|leader| leader != than);
        leader.wait_for(is_another).await.unwrap();
    }

    async fn wait_replaced(&self, leader: MemberId) {
        let mut leaders = self.shared.leader.subscribe();
        leaders.changed().await.unwrap();
        self.leader_changed(leader).await;
    }

    async fn read_index(&self, leader: MemberId, _: Duration) -> Result<LogIndex, ReadIndexError> {
        let (result, receiver) = oneshot::channel();
        self.shared
            .read_index_requests
            .send(ReadIndexRequest { leader, result })
            .unwrap();
        receiver.await.unwrap()
    }

    async fn next_confirmation(&self) -> Option<Confirmation> {
        self.shared.confirmation.subscribe().changed().await.unwrap();
        *self.shared.confirmation.borrow()
    }

    async fn wait_applied(&self, index: LogIndex) -> Result<(), Stopping> {
        let mut applied = self.shared.applied.subscribe();
        applied.wait_for(|applied| *applied >= index).await.unwrap();
        Ok(())
    }

    fn view(&self) -> Arc<State> {
        if let Some(act) = self.shared.on_view.lock().take() {
            act();
        }
        let mut state = self.shared.state.lock().clone();
        state.advance(*self.shared.applied.borrow());
        Arc::new(state)
    }

    fn log_time(&self) -> LogTime {
        *self.shared.log_time.borrow()
    }

    fn silent_members(&self) -> Vec<SilentMember> {
        self.shared.silent.lock().clone()
    }
}

// === impl ReadIndexRequest ===

impl ReadIndexRequest {
    pub(crate) fn respond(self, result: Result<u64, ReadIndexError>) {
        self.result.send(result.map(LogIndex::new)).unwrap();
    }
}
