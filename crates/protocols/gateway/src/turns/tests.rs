//! Tests of the order in which handlers of different callers run.

use std::{
    future::{pending, ready},
    pin::pin,
    sync::atomic::AtomicU64,
};

use futures::{FutureExt as _, future::BoxFuture};
use quorate_model::TokenId;

use super::*;

/// A clock that handlers advance.
#[derive(Debug, Default)]
struct WorkClock(AtomicU64);

impl Clock for WorkClock {
    fn now(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

/// Turns with rounds that the test starts.
struct TestTurns {
    turns: Arc<Turns>,
    clock: Arc<WorkClock>,
    log: Arc<Mutex<Vec<u64>>>,
}

impl TestTurns {
    fn new() -> Self {
        let clock = Arc::new(WorkClock::default());
        Self {
            turns: Arc::new(Turns::new(Arc::clone(&clock) as Arc<dyn Clock>, LongPolls::default())),
            clock,
            log: Arc::default(),
        }
    }

    /// A request with a handler that works for `micros`.
    fn request(&self, caller: u64, micros: u64) -> BoxFuture<'static, ()> {
        self.request_with(account(caller), micros, ready(()))
    }

    /// The same with a handler that first waits for something.
    fn request_with(
        &self,
        account: Account,
        micros: u64,
        waits: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let (turns, clock, log) = (Arc::clone(&self.turns), Arc::clone(&self.clock), Arc::clone(&self.log));
        let CallerKey::Token(caller) = account.caller else {
            panic!("the callers of these tests have tokens");
        };
        let handler = async move {
            waits.await;
            clock.0.fetch_add(micros, Ordering::Relaxed);
            log.lock().push(caller.get());
        };
        async move { turns.run(account, &AtomicBool::new(false), pin!(handler)).await }.boxed()
    }

    /// Polls all requests in their order, and removes those that have finished. Returns the caller of each handler that
    /// ran.
    fn poll(&self, requests: &mut Vec<BoxFuture<'static, ()>>) -> Vec<u64> {
        requests.retain_mut(|request| request.now_or_never().is_none());
        std::mem::take(&mut self.log.lock())
    }

    fn start_round(&self) {
        self.turns.start_round(1, false);
    }
}

fn account(caller: u64) -> Account {
    Account {
        caller: CallerKey::Token(TokenId::from_random(caller)),
        is_urgent: false,
    }
}

#[test]
fn request_does_not_wait_for_the_flood_of_another_caller() {
    let test = TestTurns::new();
    let mut flood: Vec<_> = (0..1_000).map(|_| test.request(1, 20)).collect();
    assert_eq!(test.poll(&mut flood).len(), 10, "the first round ends after 200 µs");
    let mut other = vec![test.request(2, 20)];
    assert_eq!(test.poll(&mut other), [2]);
    for _ in 0..5 {
        assert!(
            test.poll(&mut flood).is_empty(),
            "no handler runs before the next round"
        );
        test.start_round();
        assert_eq!(test.poll(&mut flood).len(), 10);
    }
}

#[test]
fn cheap_requests_do_not_let_many_expensive_requests_run_in_one_round() {
    let test = TestTurns::new();
    let costs = [20; 10].into_iter().chain([200_000; 32]);
    let mut requests: Vec<_> = costs.map(|micros| test.request(1, micros)).collect();
    assert_eq!(test.poll(&mut requests).len(), 10);
    while !requests.is_empty() {
        test.start_round();
        assert_eq!(test.poll(&mut requests).len(), 1);
    }
}

#[test]
fn only_long_polls_of_background_tasks_give_renewals_a_longer_round() {
    for (micros, usual, after_8_ms, after_1_s) in [(20, 5, 105, 255), (2, 50, 562, 562)] {
        let test = TestTurns::new();
        let urgent = Account {
            is_urgent: true,
            ..account(2)
        };
        let accounts = (0..2_000).flat_map(|_| [account(1), urgent]);
        let mut requests: Vec<_> = accounts.map(|it| test.request_with(it, micros, ready(()))).collect();
        test.poll(&mut requests);
        for (background_ms, expected) in [(1, usual), (8, after_8_ms), (0, usual), (1_000, after_1_s)] {
            // Idle time, or the work for the connections of the callers themselves.
            test.clock.0.fetch_add(50_000, Ordering::Relaxed);
            test.turns.long_polls.record(Duration::from_millis(background_ms));
            test.start_round();
            let callers = test.poll(&mut requests);
            let counts = [1, 2].map(|caller| callers.iter().filter(|it| **it == caller).count());
            assert_eq!(counts, [usual, expected]);
        }
    }
}

#[test]
fn single_caller_has_long_rounds() {
    let test = TestTurns::new();
    let mut requests: Vec<_> = (0..1_000).map(|_| test.request(1, 20)).collect();
    test.poll(&mut requests);
    test.start_round();
    assert_eq!(test.poll(&mut requests).len(), 500, "a round has 10 ms");
}

#[test]
fn callers_get_the_same_time_and_not_the_same_number_of_requests() {
    let test = TestTurns::new();
    let expensive = (0..100).map(|_| test.request(1, 1_000));
    let cheap = (0..100).map(|_| test.request(2, 10));
    let mut requests: Vec<_> = expensive.chain(cheap).collect();
    let mut order = test.poll(&mut requests);
    for _ in 0..40 {
        test.start_round();
        order.extend(test.poll(&mut requests));
    }
    let cheap = order.iter().filter(|caller| **caller == 2).count();
    assert_eq!(cheap, 100);
    let last_cheap = order.iter().rposition(|caller| *caller == 2).unwrap();
    let expensive = last_cheap + 1 - cheap;
    assert!((1..=2).contains(&expensive), "{order:?}");
}

#[test]
fn urgent_request_does_not_wait_for_others_of_its_caller() {
    let test = TestTurns::new();
    let mut requests: Vec<_> = (0..100).map(|_| test.request(1, 100)).collect();
    test.poll(&mut requests);
    let urgent = Account {
        is_urgent: true,
        ..account(1)
    };
    let renewal = test.request_with(urgent, 10, ready(()));
    assert!(renewal.now_or_never().is_some());
}

#[test]
fn handler_that_waits_uses_no_time() {
    let test = TestTurns::new();
    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    let write = test.request_with(account(1), 10, finished.map(drop));
    let mut requests = vec![write];
    assert_eq!(test.poll(&mut requests), [0_u64; 0]);
    requests.extend((0..5).map(|_| test.request(1, 10)));
    assert_eq!(test.poll(&mut requests).len(), 5);
    finish.send(()).unwrap();
    assert_eq!(test.poll(&mut requests).len(), 1);
}

#[test]
fn blocked_handler_has_no_account() {
    let (test, is_blocked) = (TestTurns::new(), AtomicBool::new(false));
    let handler = pin!(async {
        is_blocked.store(true, Ordering::Relaxed);
        pending::<()>().await;
    });
    let mut running = pin!(test.turns.run(account(1), &is_blocked, handler));
    assert!(running.as_mut().now_or_never().is_none());
    test.start_round();
    assert!(test.turns.state().accounts.is_empty());
}

#[test]
fn cancelled_requests_do_not_stop_the_rounds() {
    let test = TestTurns::new();
    let mut requests: Vec<_> = (0..100).map(|_| test.request(1, 100)).collect();
    test.poll(&mut requests);
    // Some of the dropped requests are still waiting, and others may run already.
    test.start_round();
    requests.truncate(1);
    test.start_round();
    assert_eq!(test.poll(&mut requests).len(), 1);
    test.start_round();
    assert!(test.turns.state().accounts.is_empty());
    assert_eq!(test.turns.state().woken, 0);
}

#[tokio::test]
async fn handler_that_is_not_polled_stops_no_other_one() {
    let test = TestTurns::new();
    let mut requests: Vec<_> = (0..20).map(|_| test.request(1, 100)).collect();
    test.poll(&mut requests);
    // The next round wakes it, and it never runs.
    let _stuck = requests.remove(0);
    tokio::select! {
        () = Arc::clone(&test.turns).run_rounds() => {}
        _ = futures::future::join_all(requests) => {}
    }
    assert_eq!(test.log.lock().len(), 17, "two ran before");
}

#[tokio::test]
async fn all_requests_finish_while_rounds_are_running() {
    let test = TestTurns::new();
    let requests: Vec<_> = (0..1_000).map(|number| test.request(number % 7, 50)).collect();
    tokio::select! {
        () = Arc::clone(&test.turns).run_rounds() => {}
        _ = futures::future::join_all(requests) => {}
    }
    assert_eq!(test.log.lock().len(), 1_000);
}
