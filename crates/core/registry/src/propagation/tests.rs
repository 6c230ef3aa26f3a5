//! Tests of the laggards and the duration of the barrier.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;
use quorate_model::{Epoch, ServiceKey, WatchScope, client_bounds};
use quorate_peers::PropagationHandler as _;
use tokio::time::{Instant, sleep};

use super::*;
use crate::{
    CallerKey, Tasks,
    testing::{ScriptedConsensus, TokioClock, member},
};

const CALLER: CallerKey = CallerKey::Unknown;
const EPOCH: u64 = 5;
const REVISION: u64 = 42;
const WAIT: Duration = Duration::from_secs(10);
const LONG: Duration = Duration::from_secs(60);

/// Watch sessions that the test controls.
#[derive(Debug, Clone)]
struct FakeSessions {
    all: Arc<Mutex<Vec<(WrittenScope, LaggingSession)>>>,
    changes: Arc<watch::Sender<u64>>,
    checks: Arc<AtomicUsize>,
    progress_requests: Arc<Mutex<Vec<Revision>>>,
    reached: Arc<watch::Sender<Revision>>,
    is_incomplete: Arc<AtomicBool>,
    restarted_at: Arc<Mutex<Option<Instant>>>,
}

/// The reaction of a member to queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reaction {
    Responds,
    Hangs,
    Refuses,
}

/// A member with its state and sessions.
#[derive(Debug, Clone)]
struct Member {
    script: ScriptedConsensus,
    sessions: FakeSessions,
    reaction: Reaction,
}

/// The members of a cluster. The first one handles the write.
#[derive(Debug, Clone, Default)]
struct FakePeers {
    members: Arc<Mutex<BTreeMap<MemberId, Member>>>,
}

// === impl FakeSessions ===

impl FakeSessions {
    fn new() -> Self {
        let (changes, _) = watch::channel(0);
        Self {
            all: Arc::default(),
            changes: Arc::new(changes),
            checks: Arc::default(),
            progress_requests: Arc::default(),
            reached: Arc::new(watch::Sender::new(Revision::new(REVISION))),
            is_incomplete: Arc::default(),
            restarted_at: Arc::default(),
        }
    }

    /// Adds a session with this id that has not acknowledged the write; 0 means a session without an id.
    fn watch(&self, session: u64) {
        let waiting = LaggingSession {
            client: None,
            session: session.try_into().ok(),
            address: format!("10.0.0.1:{session}"),
            acknowledged: Revision::new(REVISION - 1),
            remaining: None,
            rejection: None,
        };
        self.change(|all| all.push((scope(), waiting)));
    }

    fn acknowledge(&self, session: u64) {
        self.with(session, |waiting| waiting.acknowledged = Revision::new(REVISION));
    }

    fn disconnect(&self, session: u64) {
        self.with(session, |waiting| waiting.remaining = Some(WAIT));
    }

    fn with(&self, session: u64, action: impl FnOnce(&mut LaggingSession)) {
        self.change(|all| {
            let number = |waiting: &LaggingSession| waiting.session.map_or(0, SessionId::get);
            let found = all.iter_mut().find(|(_, waiting)| number(waiting) == session);
            action(&mut found.unwrap().1);
        });
    }

    fn change(&self, action: impl FnOnce(&mut Vec<(WrittenScope, LaggingSession)>)) {
        action(&mut self.all.lock());
        self.changes.send_modify(|count| *count += 1);
    }
}

impl WatchSessions for FakeSessions {
    async fn reached(&self, revision: Revision) {
        let mut reached = self.reached.subscribe();
        reached.wait_for(|reached| *reached >= revision).await.unwrap();
    }

    fn request_progress(&self, _: &WrittenScope, revision: Revision) {
        assert!(
            *self.reached.borrow() >= revision,
            "progress markers would contain an older revision"
        );
        self.progress_requests.lock().push(revision);
    }

    fn progress(&self, scope: &WrittenScope, revision: Revision, elsewhere: &[SessionId]) -> AckStatus {
        self.checks.fetch_add(1, Ordering::Relaxed);
        let all = self.all.lock();
        let affected = all.iter().filter(|(watched, _)| {
            matches!((watched, scope), (WrittenScope::Services(a), WrittenScope::Services(b)) if a.overlaps(b))
        });
        let (done, waiting): (Vec<_>, Vec<_>) = affected
            .map(|(_, session)| session.clone())
            .partition(|session| session.acknowledged >= revision);
        let is_elsewhere = |id: &&SessionId| done.iter().any(|session| session.session == Some(**id));
        AckStatus {
            resumed: elsewhere.iter().filter(is_elsewhere).copied().collect(),
            acknowledged: done.len(),
            lagging: waiting,
            may_be_incomplete: self.is_incomplete.load(Ordering::Relaxed),
            applied_in: Duration::ZERO,
            restarted_ago: self.restarted_at.lock().map(|at| at.elapsed()),
        }
    }

    fn session_changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}

// === impl FakePeers ===

impl FakePeers {
    /// Creates members that have applied the write.
    fn new(count: u64) -> Self {
        let peers = Self::default();
        (1..=count).for_each(|id| peers.join(id));
        peers
    }

    fn join(&self, id: u64) {
        let (script, _) = ScriptedConsensus::new(Some(1));
        script.bootstrap(EPOCH);
        script.set_applied(REVISION);
        let joined = Member {
            script,
            sessions: FakeSessions::new(),
            reaction: Reaction::Responds,
        };
        self.members.lock().insert(member(id), joined);
    }

    fn leave(&self, id: u64) {
        self.members.lock().remove(&member(id));
    }

    fn react(&self, id: u64, reaction: Reaction) {
        self.members.lock().get_mut(&member(id)).unwrap().reaction = reaction;
    }

    fn of(&self, id: u64) -> Member {
        self.members.lock()[&member(id)].clone()
    }

    fn sessions(&self, id: u64) -> FakeSessions {
        self.of(id).sessions
    }

    fn barrier(&self, writes_max: usize) -> PropagationBarrier<Self, ScriptedConsensus, FakeSessions> {
        PropagationBarrier::new(
            self.clone(),
            self.of(1).local(),
            Arc::new(TokioClock::default()),
            writes_max,
        )
    }

    /// Waits for the propagation of the write, and returns its duration too.
    async fn wait(&self, wait: Duration, time_left: Duration) -> (Propagation, Duration) {
        let started_at = Instant::now();
        let propagation = self.barrier(1).wait(CALLER, &query(), wait, time_left).await;
        (propagation, started_at.elapsed())
    }

    /// Runs `action` after a delay.
    fn later(&self, ms: u64, action: impl FnOnce(&Self) + Send + 'static) {
        let peers = self.clone();
        #[expect(clippy::disallowed_methods, reason = "a test")]
        drop(tokio::spawn(async move {
            sleep(Duration::from_millis(ms)).await;
            action(&peers);
        }));
    }
}

impl PropagationPeers for FakePeers {
    fn own_id(&self) -> MemberId {
        member(1)
    }

    fn members(&self) -> Vec<(MemberId, bool)> {
        let members = self.members.lock();
        members
            .iter()
            .map(|(id, it)| (*id, it.reaction == Reaction::Responds))
            .collect()
    }

    async fn query(
        &self,
        member: MemberId,
        query: &PropagationQuery,
        wait_max: Duration,
        _: Duration,
    ) -> Result<PropagationStatus, String> {
        let target = self.members.lock().get(&member).cloned();
        let target = target.ok_or("the member was removed")?;
        match target.reaction {
            Reaction::Responds => Ok(target.local().wait(query, wait_max).await),
            Reaction::Hangs => std::future::pending().await,
            Reaction::Refuses => Err("connection refused".to_owned()),
        }
    }
}

impl Member {
    fn local(&self) -> LocalProgress<ScriptedConsensus, FakeSessions> {
        let clock = Arc::new(TokioClock::default());
        LocalProgress::new(self.script.clone(), self.sessions.clone(), clock)
    }
}

fn scope() -> WrittenScope {
    WrittenScope::from(WatchScope::Service(ServiceKey {
        namespace: "default".parse().unwrap(),
        service: "web".parse().unwrap(),
    }))
}

fn query() -> PropagationQuery {
    PropagationQuery {
        epoch: Epoch::new(EPOCH),
        revision: Revision::new(REVISION),
        scope: scope(),
        waiting_elsewhere: Vec::new(),
    }
}

/// The laggards as pairs of member and session; 0 means the member itself.
fn laggards_of(propagation: &Propagation) -> Vec<(u64, u64)> {
    let number = |laggard: &Laggard| {
        let session = laggard.session.as_ref();
        session.map_or(0, |waiting| waiting.session.map_or(u64::MAX, SessionId::get))
    };
    let laggards = propagation.laggards.iter();
    let pairs: Vec<_> = laggards
        .map(|laggard| (laggard.member.get(), number(laggard)))
        .collect();
    assert_eq!(pairs.len(), propagation.laggard_count);
    pairs
}

#[tokio::test(start_paused = true)]
async fn returns_at_once_without_watchers() {
    let (propagation, elapsed) = FakePeers::new(3).wait(WAIT, LONG).await;
    assert_eq!(propagation, Propagation::default());
    assert!(elapsed < Duration::from_millis(5), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn member_without_time_left_reports_its_sessions() {
    let member = FakePeers::new(1).of(1);
    member.sessions.watch(7);
    let status = member.local().wait(&query(), Duration::ZERO).await;
    assert_eq!((status.applied, status.waiting.len()), (true, 1));
}

#[tokio::test(start_paused = true)]
async fn returns_when_the_last_session_has_acknowledged() {
    let peers = FakePeers::new(3);
    (1..=3).for_each(|id| peers.sessions(id).watch(id));
    for (session, ms) in [(1, 10), (2, 700), (3, 3_000)] {
        peers.later(ms, move |peers| peers.sessions(session).acknowledge(session));
    }
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert_eq!(propagation.acknowledged, 3);
    assert!((3_000..3_300).contains(&elapsed.as_millis()), "{elapsed:?}");
    assert_eq!(peers.sessions(2).progress_requests.lock()[0], Revision::new(REVISION));
}

#[tokio::test(start_paused = true)]
async fn session_that_does_not_acknowledge_is_listed() {
    let peers = FakePeers::new(3);
    for session in 1..=30 {
        let sessions = peers.sessions(session % 3 + 1);
        sessions.watch(session);
        if session != 7 {
            sessions.acknowledge(session);
        }
    }
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, 7)]);
    assert_eq!(propagation.acknowledged, 29);
    let waiting = propagation.laggards[0].session.as_ref().unwrap();
    assert_eq!(waiting.remaining, None);
    assert_eq!(waiting.acknowledged, Revision::new(REVISION - 1));
    assert!((9_000..=10_050).contains(&elapsed.as_millis()), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn session_that_watches_another_scope_is_ignored() {
    let peers = FakePeers::new(1);
    peers.sessions(1).watch(1);
    let other = WrittenScope::from(WatchScope::Namespace("lab".parse().unwrap()));
    peers.sessions(1).change(|all| all[0].0 = other);
    assert_eq!(peers.wait(WAIT, LONG).await.0, Propagation::default());
}

#[tokio::test(start_paused = true)]
async fn session_that_resumes_at_another_member_is_not_listed() {
    let peers = FakePeers::new(3);
    peers.sessions(1).watch(9);
    peers.later(100, |peers| peers.sessions(1).disconnect(9));
    peers.later(1_900, |peers| peers.sessions(3).watch(9));
    peers.later(2_500, |peers| peers.sessions(3).acknowledge(9));
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert_eq!(propagation.acknowledged, 1);
    assert!((2_500..5_000).contains(&elapsed.as_millis()), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn session_with_a_hanging_old_stream_is_not_listed_after_it_acknowledged_elsewhere() {
    let peers = FakePeers::new(3);
    peers.sessions(1).watch(9);
    peers.sessions(3).watch(9);
    peers.sessions(3).acknowledge(9);
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert!(elapsed < Duration::from_secs(2), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn member_that_does_not_know_its_watchers_is_listed() {
    let peers = FakePeers::new(2);
    let is_incomplete = Arc::clone(&peers.sessions(2).is_incomplete);
    is_incomplete.store(true, Ordering::Relaxed);
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, 0)]);
    assert!(propagation.laggards[0].problem.contains("restarted"));
    peers.later(3_000, move |_| is_incomplete.store(false, Ordering::Relaxed));
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert!((3_000..3_500).contains(&elapsed.as_millis()), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn progress_is_requested_after_the_hub_has_reached_the_revision() {
    let peers = FakePeers::new(1);
    let reached = Arc::clone(&peers.sessions(1).reached);
    reached.send_replace(Revision::new(REVISION - 1));
    peers.sessions(1).watch(1);
    peers.later(100, move |peers| {
        assert!(peers.sessions(1).progress_requests.lock().is_empty());
        reached.send_replace(Revision::new(REVISION));
    });
    peers.later(200, |peers| {
        assert_eq!(peers.sessions(1).progress_requests.lock().len(), 1);
        peers.sessions(1).acknowledge(1);
    });
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!((laggards_of(&propagation), propagation.acknowledged), (vec![], 1));
}

#[tokio::test(start_paused = true)]
async fn session_that_disconnects_for_good_is_listed() {
    let peers = FakePeers::new(3);
    peers.sessions(2).watch(9);
    peers.sessions(2).disconnect(9);
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, 9)]);
    assert!(propagation.laggards[0].session.as_ref().unwrap().remaining.is_some());
}

#[tokio::test(start_paused = true)]
async fn session_that_resumes_without_acknowledging_is_listed_once() {
    let peers = FakePeers::new(3);
    peers.sessions(2).watch(9);
    peers.sessions(2).disconnect(9);
    peers.sessions(3).watch(9);
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(3, 9)]);
}

#[tokio::test(start_paused = true)]
async fn disconnected_session_without_an_id_is_listed() {
    let peers = FakePeers::new(2);
    peers.sessions(2).watch(0);
    peers.sessions(2).disconnect(0);
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, u64::MAX)]);
}

#[tokio::test(start_paused = true)]
async fn unreachable_and_lagging_members_are_listed() {
    let peers = FakePeers::new(5);
    peers.react(2, Reaction::Hangs);
    peers.react(3, Reaction::Refuses);
    peers.of(4).script.set_applied(REVISION - 1);
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, 0), (3, 0), (4, 0)]);
    let problems: Vec<_> = propagation.laggards.iter().map(|laggard| &*laggard.problem).collect();
    assert_eq!(
        problems,
        [
            "the query failed: no response in time; its clients may need another 6 s to notice that and reconnect",
            "the query failed: connection refused; its clients may need another 6 s to notice that and reconnect",
            "the member has not applied revision 42"
        ]
    );
    assert!(elapsed <= WAIT + Duration::from_millis(50), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn member_that_recovers_is_not_listed() {
    let peers = FakePeers::new(3);
    peers.react(2, Reaction::Hangs);
    peers.of(1).script.set_applied(REVISION - 1);
    peers.later(1_000, |peers| peers.react(2, Reaction::Responds));
    peers.later(2_000, |peers| peers.of(1).script.set_applied(REVISION));
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn member_that_stops_responding_is_listed_with_its_sessions() {
    let peers = FakePeers::new(2);
    peers.sessions(2).watch(7);
    peers.later(1_000, |peers| peers.react(2, Reaction::Refuses));
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, 0), (2, 7)]);
}

#[tokio::test(start_paused = true)]
async fn member_in_another_epoch_is_listed() {
    let peers = FakePeers::new(2);
    let (script, _) = ScriptedConsensus::new(Some(1));
    script.bootstrap(EPOCH + 1);
    script.set_applied(REVISION);
    peers.members.lock().get_mut(&member(2)).unwrap().script = script;
    assert_eq!(laggards_of(&peers.wait(WAIT, LONG).await.0), [(2, 0)]);
}

#[tokio::test(start_paused = true)]
async fn member_that_joins_during_the_wait_is_queried() {
    let peers = FakePeers::new(2);
    peers.sessions(1).watch(1);
    peers.later(1_000, |peers| {
        peers.join(3);
        peers.sessions(3).watch(3);
    });
    peers.later(2_000, |peers| peers.sessions(1).acknowledge(1));
    assert_eq!(laggards_of(&peers.wait(WAIT, LONG).await.0), [(3, 3)]);
}

#[tokio::test(start_paused = true)]
async fn removed_member_is_listed_until_its_watchers_must_have_noticed() {
    let peers = FakePeers::new(3);
    let barrier = peers.barrier(1);
    assert_eq!(barrier.wait(CALLER, &query(), WAIT, LONG).await, Propagation::default());
    peers.leave(3);
    let propagation = barrier.wait(CALLER, &query(), WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), [(3, 0)]);
    assert!(propagation.laggards[0].problem.contains("was removed"));
    let started_at = Instant::now();
    let propagation = barrier.wait(CALLER, &query(), LONG, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert!(
        (5..15).contains(&started_at.elapsed().as_secs()),
        "{:?}",
        started_at.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn silent_member_is_waited_for_until_the_longest_bound_and_then_named() {
    for bound in [client_bounds::WATCHER, client_bounds::CONSUL] {
        let peers = FakePeers::new(3);
        let barrier = peers.barrier(1);
        barrier.local().client_bound().add(bound);
        peers.react(3, Reaction::Hangs);
        for expected in [bound, Duration::ZERO] {
            let started_at = Instant::now();
            let propagation = barrier.wait(CALLER, &query(), LONG, LONG).await;
            assert!((expected..expected + Duration::from_secs(3)).contains(&started_at.elapsed()));
            assert_eq!(laggards_of(&propagation), []);
            assert!(matches!(&propagation.skipped[..], [only] if only.member == member(3)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_member_is_waited_for_from_the_last_contact_before_its_restart() {
    let peers = FakePeers::new(2);
    let barrier = peers.barrier(1);
    barrier.local().client_bound().add(client_bounds::CONSUL);
    peers.react(2, Reaction::Refuses);
    peers.later(30_000, |peers| {
        *peers.sessions(2).restarted_at.lock() = Some(Instant::now());
        peers.react(2, Reaction::Responds);
    });
    let started_at = Instant::now();
    let propagation = barrier.wait(CALLER, &query(), LONG, LONG).await;
    assert_eq!(
        (propagation, started_at.elapsed().as_secs()),
        (Propagation::default(), 40)
    );
}

#[tokio::test(start_paused = true)]
async fn success_names_a_session_that_has_not_returned_within_its_bound() {
    let peers = FakePeers::new(2);
    peers.sessions(2).watch(7);
    peers.sessions(2).disconnect(7);
    peers.later(3_000, |peers| peers.sessions(2).change(Vec::clear));
    let (propagation, _) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert!(matches!(&propagation.skipped[..], [only] if only.session.is_some()));
}

#[tokio::test(start_paused = true)]
async fn result_is_returned_before_the_deadline_of_the_request() {
    let peers = FakePeers::new(3);
    peers.react(2, Reaction::Hangs);
    peers.sessions(1).watch(1);
    for (ms, before_ms) in [(1_000, 901), (10_000, 9_501), (100, 91)] {
        let (propagation, elapsed) = peers.wait(LONG, Duration::from_millis(ms)).await;
        assert_eq!(laggards_of(&propagation), [(1, 1), (2, 0)]);
        assert!(elapsed <= Duration::from_millis(before_ms), "{elapsed:?} of {ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn all_members_are_listed_when_no_time_is_left() {
    let (propagation, _) = FakePeers::new(3).wait(WAIT, Duration::ZERO).await;
    assert_eq!(laggards_of(&propagation), [(1, 0), (2, 0), (3, 0)]);
    assert!(propagation.laggards[0].problem.contains("no time"));
}

#[tokio::test(start_paused = true)]
async fn all_members_are_listed_when_too_many_writes_wait() {
    let peers = FakePeers::new(2);
    let barrier = peers.barrier(1);
    peers.sessions(1).watch(1);
    let (query, brief) = (query(), Duration::from_millis(200));
    let (first, second) = tokio::join!(
        barrier.wait(CALLER, &query, WAIT, LONG),
        barrier.wait(CALLER, &query, brief, LONG)
    );
    assert_eq!(laggards_of(&first), [(1, 1)]);
    assert_eq!(laggards_of(&second), [(1, 0), (2, 0)]);
    assert!(second.laggards[0].problem.contains("too many writes"));

    let scope = WrittenScope::from(WatchScope::Namespace("other".parse().unwrap()));
    let other = PropagationQuery { scope, ..query.clone() };
    let (_, second) = tokio::join!(
        barrier.wait(CALLER, &query, WAIT, LONG),
        barrier.wait(CALLER, &other, WAIT / 2, LONG)
    );
    assert_eq!(laggards_of(&second), [], "a longer wait gets its turn");
}

#[tokio::test(start_paused = true)]
async fn list_of_laggards_is_truncated_but_their_count_is_exact() {
    let peers = FakePeers::new(2);
    (1..=10_001).for_each(|session| peers.sessions(2).watch(session));
    let (propagation, _) = peers.wait(Duration::from_millis(50), LONG).await;
    assert_eq!(propagation.laggards.len(), 10_000);
    assert_eq!(propagation.laggard_count, 10_001);
}

#[tokio::test(start_paused = true)]
async fn timeout_of_a_short_last_round_adds_no_laggard() {
    let peers = FakePeers::new(2);
    peers.sessions(2).watch(7);
    peers.later(100, |peers| peers.react(2, Reaction::Hangs));
    let (propagation, _) = peers.wait(Duration::from_secs(1), LONG).await;
    assert_eq!(laggards_of(&propagation), [(2, 7)]);
}

#[tokio::test(start_paused = true)]
async fn checks_of_sessions_are_rate_limited() {
    let peers = FakePeers::new(1);
    let count = 2_000;
    (1..=count).for_each(|session| peers.sessions(1).watch(session));
    // Two acknowledgements per millisecond, the resolution of the runtime's clock.
    for session in 1..=count {
        peers.later(session / 2, move |peers| peers.sessions(1).acknowledge(session));
    }
    let (propagation, elapsed) = peers.wait(WAIT, LONG).await;
    assert_eq!(laggards_of(&propagation), []);
    assert!(elapsed < Duration::from_millis(1_500), "{elapsed:?}");
    let checks = peers.sessions(1).checks.load(Ordering::Relaxed);
    assert!(checks < 300, "{checks} checks");
}

#[test]
fn sessions_are_not_checked_on_the_raft_runtime() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let (main, raft) = (runtime(), runtime());
    let tasks = Tasks::new(main.handle().clone());
    let local = raft.block_on(async { FakePeers::new(1).of(1) });
    local.sessions.watch(7);
    local.sessions.acknowledge(7);
    let service = PropagationService::new(local.local(), tasks);
    let mut response = service.await_propagation(query(), WAIT);
    raft.block_on(async {
        let polled = futures::poll!(&mut response);
        assert!(polled.is_pending());
    });
    assert_eq!(local.sessions.checks.load(Ordering::Relaxed), 0);
    let status = main.block_on(response);
    assert_eq!(local.sessions.checks.load(Ordering::Relaxed), 1);
    assert_eq!((status.applied, status.acknowledged), (true, 1));
}

#[tokio::test(start_paused = true)]
async fn thousands_of_stalled_waits_do_not_delay_another_caller() {
    let peers = FakePeers::new(2);
    peers.sessions(2).watch(1);
    let (barrier, stalled) = (peers.barrier(64), query());
    let flood = futures::future::join_all((0..3_000).map(|_| barrier.wait(CALLER, &stalled, WAIT, LONG)));
    let other = async {
        sleep(Duration::from_millis(100)).await;
        assert_eq!(peers.sessions(2).progress_requests.lock().len(), 64);
        let scope = WrittenScope::from(WatchScope::Namespace("other".parse().unwrap()));
        let (write, brief) = (PropagationQuery { scope, ..query() }, Duration::from_millis(10));
        barrier.wait(CallerKey::Administrator, &write, brief, LONG).await
    };
    tokio::select! {
        _ = flood => panic!("the stalled waits have ended first"),
        propagation = other => assert_eq!(propagation, Propagation::default()),
    }
}
