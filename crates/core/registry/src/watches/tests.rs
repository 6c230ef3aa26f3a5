//! Tests of watches that wait for this member to catch up, with scripted consensus.

use std::{sync::Arc, time::Duration};

use futures::FutureExt as _;
use quorate_model::{
    Clock, Epoch, Filter, ResetReason, ResumePoint, Revision, SubscriptionId, VisibleTarget, WatchScope, WatchTarget,
};
use quorate_watch::Hub;
use tokio::{runtime::Handle, sync::mpsc, task::yield_now};

use super::{
    catch_up::{CatchUp, STATE_AGE_MAX},
    pending::{CompletedOperation, PendingOperations},
};
use crate::{
    Error, Limits, TaskPolicy, Tasks,
    read::Reader,
    testing::{ReadIndexRequest, ScriptedConsensus, TokioClock},
};

struct SetUp {
    script: ScriptedConsensus,
    requests: mpsc::UnboundedReceiver<ReadIndexRequest>,
    catch_up: CatchUp<ScriptedConsensus>,
    hub: Hub,
    tasks: Tasks,
}

fn set_up(limits: Limits) -> SetUp {
    let (script, requests) = ScriptedConsensus::new(Some(2));
    let clock: Arc<dyn Clock> = Arc::new(TokioClock::default());
    let tasks = Tasks::new(Handle::current());
    let reader = Reader::start(script.clone(), Arc::clone(&clock), limits, &tasks);
    let hub = Hub::new(quorate_watch::Limits::default(), Arc::clone(&clock));
    SetUp {
        script,
        requests,
        catch_up: CatchUp::new(reader, hub.clone(), clock),
        hub,
        tasks,
    }
}

impl SetUp {
    fn run_hub(&self) {
        self.tasks.spawn("hub", TaskPolicy::Essential, self.hub.clone().run());
    }

    /// Lets the hub reach this revision.
    fn reach(&self, revision: u64) {
        self.hub.feed(Epoch::new(7), Vec::new(), Revision::new(revision));
    }
}

/// Lets all tasks run until they wait.
async fn settle() {
    for _ in 0..20 {
        yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_is_sent_at_once_while_the_state_is_recent() {
    let mut set_up = set_up(Limits::default());
    set_up.script.bootstrap(7);
    set_up.script.set_applied(5);
    assert!(
        !set_up.catch_up.is_current(),
        "freshness is unknown before the first barrier"
    );

    let mut start = Box::pin(set_up.catch_up.clone().wait_until_current());
    assert_eq!((&mut start).now_or_never(), None);
    set_up.requests.recv().await.unwrap().respond(Ok(5));
    settle().await;
    assert_eq!((&mut start).now_or_never(), None, "the hub does not know the epoch yet");
    assert!(!set_up.catch_up.is_current());
    set_up.run_hub();
    set_up.reach(5);
    assert_eq!(start.await, Ok(Err(ResetReason::New)));
    assert!(set_up.catch_up.is_current());

    tokio::time::advance(STATE_AGE_MAX).await;
    assert!(
        !set_up.catch_up.is_current(),
        "the state is too old for a snapshot without a barrier"
    );
}

#[tokio::test(start_paused = true)]
async fn watch_that_resumes_waits_until_the_hub_knows_the_epoch() {
    for (epoch, revision, reset) in [(6, 3, Some(ResetReason::Epoch)), (7, 0, None)] {
        let set_up = set_up(Limits::default());
        set_up.script.bootstrap(7);
        set_up.script.set_applied(5);
        let from = ResumePoint {
            epoch: Some(Epoch::new(epoch)),
            revision: Revision::new(revision),
        };
        let mut start = Box::pin(set_up.catch_up.clone().wait_for_revision(from));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut start).await.is_err());
        set_up.run_hub();
        set_up.reach(5);
        assert_eq!(start.await, Ok(reset.map_or(Ok(from), Err)));
    }
}

#[tokio::test(start_paused = true)]
async fn member_without_a_quorum_sends_its_state_if_it_has_one() {
    let set_up = set_up(Limits::default());
    set_up.script.set_leader(None);
    let result = set_up.catch_up.clone().wait_until_current().await;
    assert_eq!(
        result,
        Err(Error::NoLeader),
        "without a state, the client must use another member"
    );
    set_up.script.bootstrap(7);
    set_up.run_hub();
    set_up.reach(1);
    assert_eq!(set_up.catch_up.wait_until_current().await, Ok(Err(ResetReason::New)));
}

#[tokio::test(start_paused = true)]
async fn progress_request_is_retried_after_an_overload() {
    let limits = Limits {
        reads_waiting_max: 1,
        ..Limits::default()
    };
    let mut set_up = set_up(limits);
    set_up.script.bootstrap(7);
    set_up.script.set_applied(5);
    // One request is in flight and one waits, which is the limit.
    let mut reads = [(); 2].map(|()| Box::pin(set_up.catch_up.clone().confirm_freshness()));
    let mut request = None;
    for read in &mut reads {
        assert_eq!(read.as_mut().now_or_never(), None);
        settle().await;
        request = request.or_else(|| set_up.requests.try_recv().ok());
    }
    let mut rejected = Box::pin(set_up.catch_up.clone().confirm_freshness());
    assert_eq!(
        (&mut rejected).now_or_never(),
        None,
        "the request is retried after a delay"
    );

    // The queue has space as soon as there are responses.
    set_up.run_hub();
    set_up.reach(5);
    request.unwrap().respond(Ok(5));
    let leader = async {
        while let Some(request) = set_up.requests.recv().await {
            request.respond(Ok(5));
        }
    };
    tokio::select! {
        _ = rejected => {}
        () = leader => panic!("the request stays pending"),
    }
}

#[tokio::test(start_paused = true)]
async fn progress_request_never_completes_on_a_stopped_member() {
    let set_up = set_up(Limits::default());
    set_up.tasks.stop(Duration::from_secs(1)).await.unwrap();
    assert_eq!(set_up.catch_up.confirm_freshness().now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn progress_marker_waits_until_the_hub_has_reached_the_view() {
    let set_up = set_up(Limits::default());
    set_up.script.bootstrap(7);
    set_up.script.set_applied(5);
    set_up.run_hub();
    set_up.reach(4);
    let mut measuring = Box::pin(set_up.catch_up.clone().hub_freshness());
    assert_eq!((&mut measuring).now_or_never(), None);
    settle().await;
    assert_eq!(
        (&mut measuring).now_or_never(),
        None,
        "the hub has not reached the view yet"
    );
    set_up.reach(5);
    let fresh = measuring.await;
    assert_eq!(
        set_up.catch_up.staleness(Revision::new(5), fresh),
        None,
        "there is no measurement yet"
    );
}

#[tokio::test(start_paused = true)]
async fn progress_requests_during_a_barrier_share_the_next_one() {
    let mut set_up = set_up(Limits::default());
    set_up.script.bootstrap(7);
    set_up.script.set_applied(5);
    set_up.run_hub();
    set_up.reach(5);
    let subscription = |number: u64| SubscriptionId::try_from(number).ok();
    let mut pending = PendingOperations::new(set_up.catch_up.clone());
    pending.request_progress(subscription(1));
    assert!(pending.next().now_or_never().is_none());
    let first = set_up.requests.recv().await.unwrap();
    for number in 1..=1_000 {
        pending.request_progress(subscription(number));
        pending.request_progress(subscription(number));
    }
    pending.remove(7.try_into().unwrap());
    first.respond(Ok(5));
    assert_eq!(confirmed(&mut pending).await, [subscription(1)]);

    assert!(pending.next().now_or_never().is_none());
    set_up.requests.recv().await.unwrap().respond(Ok(5));
    let others: Vec<_> = (1..=1_000).filter(|number| *number != 7).map(subscription).collect();
    assert_eq!(confirmed(&mut pending).await, others);
    assert!(pending.next().await.is_none(), "there are no further requests");
}

#[tokio::test(start_paused = true)]
async fn aborted_subscriptions_do_not_accumulate() {
    let mut set_up = set_up(Limits::default());
    let mut pending = PendingOperations::new(set_up.catch_up.clone());
    let watched = VisibleTarget::from(WatchTarget {
        scope: WatchScope::Namespace("shop".parse().unwrap()),
        filter: Filter::default(),
    });
    let subscribed = SubscriptionId::try_from(1).unwrap();
    pending.add(subscribed, watched.clone(), None);
    for number in 2..10_000 {
        let id = SubscriptionId::try_from(number).unwrap();
        pending.add(id, watched.clone(), None);
        assert!(pending.remove(id));
        assert!(
            pending.in_progress() < 100,
            "{} operations are queued",
            pending.in_progress()
        );
    }
    set_up.script.bootstrap(7);
    set_up.script.set_applied(5);
    set_up.run_hub();
    set_up.reach(5);
    set_up.requests.recv().await.unwrap().respond(Ok(5));
    let completed = pending.next().await;
    assert!(matches!(completed, Some(CompletedOperation::Subscription { id, .. }) if id == subscribed));
    assert!(pending.next().await.is_none());
}

/// The subscriptions that get the next progress markers.
async fn confirmed(pending: &mut PendingOperations<ScriptedConsensus>) -> Vec<Option<SubscriptionId>> {
    match pending.next().await {
        Some(CompletedOperation::Confirmed { requests, .. }) => requests.into_iter().collect(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn progress_timers_share_ticks_and_are_never_late() {
    let (start, interval) = (tokio::time::Instant::now(), Duration::from_secs(3));
    let mut timers = Vec::new();
    for _ in 0..3 {
        tokio::time::advance(Duration::from_millis(40)).await;
        timers.push(super::progress_timer(interval, start.elapsed()));
    }
    tokio::time::advance(Duration::from_secs(4)).await;
    for expected in [[3_000, 3_000, 3_100], [6_000, 6_000, 6_100]] {
        for (timer, ms) in timers.iter_mut().zip(expected) {
            assert_eq!(timer.tick().await - start, Duration::from_millis(ms));
        }
    }
}
