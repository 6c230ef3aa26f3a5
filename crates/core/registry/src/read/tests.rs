//! Tests of barriers, shared requests and staleness, with scripted consensus.

mod modes;

use futures::{FutureExt as _, future::join_all};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::mpsc, task::yield_now};

use super::*;
use crate::testing::{ManualClock, ReadIndexRequest, ScriptedConsensus, TokioClock, deadline};

const LONG: Duration = Duration::from_secs(10);

fn reader(script: &ScriptedConsensus, clock: Arc<dyn Clock>) -> Reader<ScriptedConsensus> {
    reader_with(script, clock, Limits::default())
}

fn reader_with(script: &ScriptedConsensus, clock: Arc<dyn Clock>, limits: Limits) -> Reader<ScriptedConsensus> {
    Reader::start(script.clone(), clock, limits, &Tasks::new(Handle::current()))
}

fn set_up() -> (
    ScriptedConsensus,
    mpsc::UnboundedReceiver<ReadIndexRequest>,
    Reader<ScriptedConsensus>,
) {
    let (script, requests) = ScriptedConsensus::new(Some(2));
    script.set_applied(1_000);
    let reader = reader(&script, Arc::new(TokioClock::default()));
    (script, requests, reader)
}

/// Lets all tasks run until they wait.
async fn settle() {
    for _ in 0..20 {
        yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn linearizable_read_contacts_the_leader_and_stale_read_does_not() {
    let (_script, mut requests, reader) = set_up();
    reader.read(Consistency::Stale, &deadline(LONG)).await.unwrap();
    assert!(requests.try_recv().is_err());

    let limit = deadline(LONG);
    let leader = async {
        let request = requests.recv().await.unwrap();
        assert_eq!(request.leader.get(), 2);
        request.respond(Ok(5));
    };
    let (view, ()) = tokio::join!(reader.read(Consistency::Linearizable, &limit), leader);
    view.unwrap();
}

#[tokio::test(start_paused = true)]
async fn member_that_falls_behind_on_a_slow_disk_refuses_linearizable_reads() {
    let (script, mut requests, reader) = set_up();
    let (limit, started) = (deadline(LONG), tokio::time::Instant::now());
    let leader = async {
        requests.recv().await.unwrap().respond(Ok(1_001));
        tokio::time::sleep(Duration::from_secs(3)).await;
        script.slow_down_disk();
    };
    let (view, ()) = tokio::join!(reader.read(Consistency::Linearizable, &limit), leader);
    assert!(view.unwrap_err().to_string().contains("its disk is slow"));
    assert_eq!(started.elapsed().as_secs(), 4);
}

#[tokio::test(start_paused = true)]
async fn reads_during_a_request_share_the_next_one() {
    let (_script, mut requests, reader) = set_up();
    let (first, second) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let read_into = async |indexes: &Mutex<Vec<u64>>| {
        let confirmed = reader.confirm_index(&deadline(LONG)).await.unwrap();
        indexes.lock().push(confirmed.index.get());
    };
    let leader = async {
        let request = requests.recv().await.unwrap();
        let later_reads = join_all((0..3).map(|_| read_into(&second)));
        let respond = async {
            settle().await;
            assert!(requests.try_recv().is_err(), "there is one request at a time");
            request.respond(Ok(5));
            let next = requests.recv().await.unwrap();
            assert!(
                second.lock().is_empty(),
                "the reads must not use a request that started before them"
            );
            next.respond(Ok(8));
        };
        tokio::join!(later_reads, respond);
    };
    tokio::join!(read_into(&first), read_into(&first), leader);
    assert_eq!((first.into_inner(), second.into_inner()), (vec![5, 5], vec![8, 8, 8]));
    assert!(requests.try_recv().is_err(), "five reads need two requests");
}

#[tokio::test(start_paused = true)]
async fn read_waits_until_the_index_is_applied() {
    let (script, mut requests, reader) = set_up();
    let limit = deadline(LONG);
    let mut barrier = Box::pin(reader.barrier(&limit));
    let request = tokio::select! {
        biased;
        _ = &mut barrier => panic!("no index is confirmed yet"),
        request = requests.recv() => request.unwrap(),
    };
    request.respond(Ok(1_001));
    settle().await;
    assert!((&mut barrier).now_or_never().is_none());
    assert_eq!(reader.freshness.as_of(), None, "freshness requires the applied index");
    script.set_applied(1_001);
    barrier.await.unwrap();
    assert!(reader.freshness.as_of().is_some());
}

#[tokio::test(start_paused = true)]
async fn failed_request_is_retried_with_the_reported_leader() {
    let (_script, mut requests, reader) = set_up();
    let leaders = async {
        let hint = Some(crate::testing::member(3));
        requests
            .recv()
            .await
            .unwrap()
            .respond(Err(ReadIndexError::NotLeader(hint)));
        let request = requests.recv().await.unwrap();
        assert_eq!(request.leader.get(), 3);
        request.respond(Ok(5));
    };
    let limit = deadline(LONG);
    let (barrier, ()) = tokio::join!(reader.barrier(&limit), leaders);
    barrier.unwrap();
}

#[tokio::test(start_paused = true)]
async fn read_without_a_quorum_fails_with_no_quorum_at_the_deadline() {
    let (_script, mut requests, reader) = set_up();
    let leader = async {
        while let Some(request) = requests.recv().await {
            request.respond(Err(ReadIndexError::Unconfirmed("1 of 3 voters responded".to_owned())));
        }
    };
    let limit = deadline(LONG);
    let error = tokio::select! {
        error = reader.barrier(&limit) => error.unwrap_err(),
        () = leader => panic!("the reader retries until the deadline"),
    };
    let problem = "1 of 3 voters responded".to_owned();
    assert_eq!(error, Error::NoQuorum { problem });
}

#[tokio::test(start_paused = true)]
async fn read_without_a_leader_fails_with_no_leader_at_the_deadline() {
    let (script, _requests, reader) = set_up();
    script.set_leader(None);
    assert_eq!(reader.barrier(&deadline(LONG)).await, Err(Error::NoLeader));
}

#[tokio::test(start_paused = true)]
async fn read_without_a_leader_lists_the_silent_members() {
    let (script, _requests, reader) = set_up();
    script.set_leader(None);
    script.set_silent(3, Duration::from_secs(12));
    let error = reader.barrier(&deadline(LONG)).await.unwrap_err();
    assert!(error.to_string().contains("3 for 12 s"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn request_to_a_silent_leader_times_out() {
    let (script, mut requests, reader) = set_up();
    let silent_then_new = async {
        let silent = requests.recv().await.unwrap();
        script.set_leader(Some(3));
        let request = requests.recv().await.unwrap();
        assert_eq!(request.leader.get(), 3);
        request.respond(Ok(5));
        drop(silent);
    };
    let limit = deadline(LONG);
    let (barrier, ()) = tokio::join!(reader.barrier(&limit), silent_then_new);
    barrier.unwrap();
}

#[tokio::test(start_paused = true)]
async fn read_beyond_the_queue_limit_is_rejected() {
    let (script, mut requests) = ScriptedConsensus::new(Some(2));
    let limits = Limits {
        reads_waiting_max: 1,
        ..Limits::default()
    };
    let reader = reader_with(&script, Arc::new(TokioClock::default()), limits);
    let limit = deadline(LONG);
    let mut in_flight = Box::pin(reader.barrier(&limit));
    let _request = tokio::select! {
        biased;
        _ = &mut in_flight => panic!("no index is confirmed yet"),
        request = requests.recv() => request,
    };
    let mut waiting = Box::pin(reader.barrier(&limit));
    assert!((&mut waiting).now_or_never().is_none());
    let refused = reader.barrier(&limit).await.unwrap_err();
    assert!(matches!(refused, Error::Overloaded { .. }), "{refused}");
}

#[tokio::test]
async fn staleness_counts_from_the_start_of_the_request() {
    let (script, mut requests) = ScriptedConsensus::new(Some(2));
    script.set_applied(5);
    let clock = Arc::new(ManualClock::default());
    let reader = reader(&script, Arc::clone(&clock) as Arc<dyn Clock>);
    assert_eq!(reader.current_view().staleness, None, "there is no measurement yet");

    clock.advance(Duration::from_secs(3));
    let leader = async {
        let request = requests.recv().await.unwrap();
        clock.advance(Duration::from_secs(1));
        request.respond(Ok(5));
    };
    let limit = deadline(LONG);
    let (barrier, ()) = tokio::join!(reader.barrier(&limit), leader);
    barrier.unwrap();
    assert_eq!(reader.current_view().staleness, Some(Duration::from_millis(1_050)));

    clock.advance(Duration::from_secs(9));
    let cut_off = reader.current_view().staleness;
    assert_eq!(
        cut_off,
        Some(Duration::from_millis(10_500)),
        "staleness must grow without new measurements"
    );
}

#[tokio::test]
async fn staleness_covers_the_time_of_loading_the_view() {
    let (script, _requests) = ScriptedConsensus::new(Some(2));
    let clock = Arc::new(ManualClock::default());
    let reader = reader(&script, Arc::clone(&clock) as Arc<dyn Clock>);
    reader.freshness.note(Duration::ZERO);
    clock.advance(Duration::from_secs(2));

    // A measurement that ends during the call may belong to a newer view, so it must not count. The duration of the
    // call must count.
    let (freshness, slow) = (Arc::clone(&reader.freshness), Arc::clone(&clock));
    script.before_view(move || {
        freshness.note(slow.now());
        slow.advance(Duration::from_secs(2));
    });
    assert_eq!(reader.current_view().staleness, Some(Duration::from_millis(4_200)));
}

#[tokio::test(start_paused = true)]
async fn freshness_is_measured_continuously_and_makes_the_member_ready() {
    let (script, mut requests) = ScriptedConsensus::new(Some(2));
    script.set_applied(5);
    let tasks = Tasks::new(Handle::current());
    let reader = Reader::start(
        script.clone(),
        Arc::new(TokioClock::default()),
        Limits::default(),
        &tasks,
    );
    let readiness = Readiness::default();
    reader.start_meter(&readiness, &tasks, &tasks);
    let mut ready = readiness.subscribe();
    for _ in 0..3 {
        requests.recv().await.unwrap().respond(Ok(5));
    }
    assert!(*ready.wait_for(|ready| *ready).await.unwrap());
    let staleness = reader.current_view().staleness.unwrap();
    assert!(staleness <= Duration::from_millis(220), "{staleness:?}");

    // Without a response, and without a leader, there are no measurements.
    let _request = requests.recv().await;
    script.set_leader(None);
    ready.wait_for(|ready| !ready).await.unwrap();
    assert!(reader.current_view().staleness.unwrap() > Duration::from_secs(5));
}

#[tokio::test(start_paused = true)]
async fn member_is_not_ready_when_the_raft_runtime_is_blocked() {
    let (script, mut requests) = ScriptedConsensus::new(Some(2));
    script.set_applied(5);
    let (urgent_tasks, tasks) = (Tasks::new(Handle::current()), Tasks::new(Handle::current()));
    let clock = Arc::new(TokioClock::default());
    let reader = Reader::start(script.clone(), clock, Limits::default(), &urgent_tasks);
    let readiness = Readiness::default();
    reader.start_meter(&readiness, &urgent_tasks, &tasks);
    let mut ready = readiness.subscribe();
    requests.recv().await.unwrap().respond(Ok(5));
    ready.wait_for(|ready| *ready).await.unwrap();

    urgent_tasks.stop(LONG).await.unwrap();
    let ended = tokio::time::timeout(LONG, ready.wait_for(|ready| !ready)).await;
    assert!(
        ended.is_ok(),
        "the member stays ready although its raft runtime is blocked"
    );
}

#[tokio::test(start_paused = true)]
async fn member_that_the_leader_does_not_reach_becomes_ready_only_when_it_does() {
    let (script, mut requests, reader) = set_up();
    script.set_reached_by_leader(false);
    let readiness = Readiness::default();
    let tasks = Tasks::new(Handle::current());
    reader.start_meter(&readiness, &tasks, &tasks);
    for _ in 0..3 {
        requests.recv().await.unwrap().respond(Ok(5));
    }
    settle().await;
    assert!(reader.current_view().staleness.is_some() && !readiness.is_ready());
    script.set_reached_by_leader(true);
    requests.recv().await.unwrap().respond(Ok(5));
    readiness.subscribe().wait_for(|ready| *ready).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn recent_confirmation_counts_once_it_is_applied_and_saves_the_request() {
    let (script, mut requests, reader) = set_up();
    let ms = Duration::from_millis;
    let tasks = Tasks::new(Handle::current());
    reader.start_meter(&Readiness::default(), &tasks, &tasks);
    requests.recv().await.unwrap().respond(Ok(5));
    tokio::time::sleep(ms(150)).await;
    script.confirm(1_001, ms(50));
    settle().await;
    assert_eq!(reader.fresh_as_of(), Some(Duration::ZERO));
    script.set_applied(1_001);
    tokio::time::sleep(ms(150)).await;
    assert_eq!(reader.fresh_as_of(), Some(ms(50)));
    assert!(requests.try_recv().is_err());

    script.confirm(1_001, ms(90));
    settle().await;
    assert!(requests.try_recv().is_ok(), "an old confirmation needs a request");
}
