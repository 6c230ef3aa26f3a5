//! Notices that the process has started or resumed. A member then knows neither whether it is behind, nor whom to ask.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, stream};
use quorate_model::Clock;
use quorate_registry::CallerRegistry;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use crate::server::CONCURRENT_QUERIES;

/// The times for one kind of pause.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    tick: Duration,
    /// The time without a tick that counts as a pause.
    pause_min: Duration,
    /// The longest time for which queries are held.
    recovery_max: Duration,
}

/// After a shorter pause, a member that was current is still ready. The resolver of glibc waits 5 s for a response.
pub(crate) const LONG: Timing = Timing {
    tick: Duration::from_secs(1),
    pause_min: Duration::from_secs(3),
    recovery_max: Duration::from_secs(4),
};

/// A shorter pause cannot be told from a wait for the processor: a CPU quota has periods of 100 ms. The least patient
/// clients give up after a second.
pub(crate) const SHORT: Timing = Timing {
    tick: Duration::from_millis(100),
    pause_min: Duration::from_millis(250),
    recovery_max: Duration::from_millis(800),
};

/// The interval at which a member that has resumed checks for progress.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The held queries stay within the share of one address.
const HELD_MAX: usize = CONCURRENT_QUERIES / 2;

/// The queries that wait behind the held queries: about as many as the socket has collected during the pause.
const QUEUED_MAX: usize = 2_048;

/// How long further queries wait for released queries, which may be the slow queries of another address.
const DRAIN_POLLS_MAX: usize = 25;

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Pauses {
    timing: Timing,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    running_at: Option<Duration>,
    last_end: Option<Instant>,
    /// The end of the last pause from which the member has recovered.
    recovered: Option<Instant>,
}

impl Pauses {
    pub(crate) fn new(timing: Timing) -> Self {
        let state = watch::Sender::default();
        Self { timing, state }
    }

    /// Ends each recovery when the member has caught up, or is no longer ready and so asks a voter. Never returns.
    pub(crate) async fn recover_from_log(self, registry: CallerRegistry) {
        let mut last_end = None;
        loop {
            let resumed_at = self.wait_for_next(last_end).await;
            while resumed_at.elapsed() < self.timing.recovery_max
                && registry.is_ready()
                && !has_caught_up(&registry, resumed_at)
            {
                sleep(POLL_INTERVAL).await;
            }
            self.end_recovery(resumed_at);
            last_end = Some(resumed_at);
        }
    }

    /// Never returns.
    pub(crate) async fn observe(self, clock: Arc<dyn Clock>) {
        loop {
            self.note_running(&*clock);
            sleep(self.timing.tick).await;
        }
    }

    /// Holds a query until the recovery has ended: for clients, that only prolongs the pause. Returns the time of the wait.
    pub(crate) async fn hold(&self, clock: &dyn Clock) -> Duration {
        let Some(resumed_at) = self.note_running(clock) else {
            return Duration::ZERO;
        };
        let (mut changes, started) = (self.state.subscribe(), Instant::now());
        // Boxed, so that the usual query does not move the memory for it.
        drop(
            Box::pin(timeout_at(
                resumed_at + self.timing.recovery_max,
                changes.wait_for(|it| it.recovered >= Some(resumed_at)),
            ))
            .await,
        );
        started.elapsed()
    }

    /// Delays `queries` while too many are held. A query counts as pending until its reference is dropped.
    ///
    /// Reading never stops, because a full socket drops the queries of all addresses. Instead, a full queue passes its
    /// oldest query on, to the limits for its address and its team.
    pub(crate) fn queue<T>(
        &self,
        clock: &dyn Clock,
        queries: impl Stream<Item = T> + Unpin,
    ) -> impl Stream<Item = (T, Arc<()>)> {
        let state = (queries.fuse(), VecDeque::new(), Arc::new(()));
        stream::unfold(state, move |(mut queries, mut queued, pending)| async move {
            let oldest = match queued.pop_front() {
                Some(query) => query,
                None => queries.next().await?,
            };
            let fill = async {
                while queued.len() < QUEUED_MAX
                    && let Some(query) = queries.next().await
                {
                    queued.push_back(query);
                }
            };
            tokio::select! {
                biased;
                () = self.wait_for_room(clock, || Arc::strong_count(&pending)) => {}
                () = fill => {}
            }
            Some(((oldest, Arc::clone(&pending)), (queries, queued, pending)))
        })
    }

    /// During a recovery with too many `pending` queries, waits until most of them have their responses.
    async fn wait_for_room(&self, clock: &dyn Clock, pending: impl Fn() -> usize) {
        if pending() <= HELD_MAX || self.hold(clock).await.is_zero() {
            return;
        }
        for _ in (0..DRAIN_POLLS_MAX).take_while(|_| pending() > HELD_MAX / 4) {
            Box::pin(sleep(POLL_INTERVAL)).await;
        }
    }

    /// Returns the start of a current recovery. Unlike the timers of the runtime, the clock runs while the machine is
    /// suspended.
    fn note_running(&self, clock: &dyn Clock) -> Option<Instant> {
        let mut resumed_at = None;
        self.state.send_if_modified(|state| {
            let now = clock.now();
            let has_paused = state
                .running_at
                .replace(now)
                .is_none_or(|at| now.saturating_sub(at) > self.timing.pause_min);
            if has_paused {
                state.last_end = Some(Instant::now());
            }
            resumed_at = state.last_end.filter(|_| state.recovered < state.last_end);
            has_paused
        });
        resumed_at
    }

    /// Waits until [`Self::last_end`] differs from `last_end`, and returns the new time.
    pub(crate) async fn wait_for_next(&self, last_end: Option<Instant>) -> Instant {
        drop(self.state.subscribe().wait_for(|it| it.last_end != last_end).await);
        self.last_end().expect("a pause has ended")
    }

    /// Releases the queries that arrived before the next pause.
    pub(crate) fn end_recovery(&self, resumed_at: Instant) {
        self.state.send_modify(|state| state.recovered = Some(resumed_at));
    }

    /// The end of the last pause on the clock of the runtime, on which earlier times may still look recent.
    pub(crate) fn last_end(&self) -> Option<Instant> {
        self.state.borrow().last_end
    }
}

/// Whether this member has all writes from before `resumed_at`. Its measurement may begin before a tick notices the pause.
pub(crate) fn has_caught_up(registry: &CallerRegistry, resumed_at: Instant) -> bool {
    let staleness_max = resumed_at.elapsed() + SHORT.tick;
    registry.status().header.staleness.is_some_and(|it| it < staleness_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct StoppedClock(Duration);

    impl Clock for StoppedClock {
        fn now(&self) -> Duration {
            self.0
        }

        fn wall_ms(&self) -> u64 {
            0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn queries_are_held_after_the_start_and_after_missing_ticks_until_the_recovery_ends() {
        let pauses = Pauses::new(LONG);
        let hold = async |tick: u32| pauses.hold(&StoppedClock(tick * LONG.tick)).await;
        assert_eq!([hold(0).await, hold(2).await], [LONG.recovery_max, Duration::ZERO]);
        let started_at = pauses.wait_for_next(None).await;
        let recovering = async {
            let resumed_at = pauses.wait_for_next(Some(started_at)).await;
            pauses.end_recovery(started_at);
            sleep(LONG.tick).await;
            pauses.end_recovery(resumed_at);
        };
        assert_eq!(tokio::join!(hold(60), recovering).0, LONG.tick);
        assert_eq!(hold(61).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn flood_is_read_during_a_recovery_and_only_a_full_queue_passes_queries_on() {
        for (count, at_once) in [(HELD_MAX + QUEUED_MAX, HELD_MAX), (10_000, 10_000 - QUEUED_MAX)] {
            let (pauses, clock, started) = (Pauses::new(SHORT), StoppedClock(Duration::ZERO), Instant::now());
            let socket = stream::iter(0..count).inspect(|_| assert_eq!(Instant::now(), started));
            let queries = pauses.queue(&clock, socket.chain(stream::pending())).take(count);
            let passed: Vec<_> = queries.map(|query| (query, Instant::now())).collect().await;
            assert!(passed.iter().map(|((number, _), _)| *number).eq(0..count));
            assert_eq!(passed.iter().filter(|(_, at)| *at == started).count(), at_once);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn further_pause_does_not_delay_an_earlier_query() {
        let pauses = Pauses::new(SHORT);
        let recovering = async {
            let resumed_at = pauses.wait_for_next(None).await;
            sleep(SHORT.tick).await;
            assert!(pauses.note_running(&StoppedClock(2 * SHORT.pause_min)) > Some(resumed_at));
            pauses.end_recovery(resumed_at);
        };
        let holding = pauses.hold(&StoppedClock(Duration::ZERO));
        assert_eq!(tokio::join!(holding, recovering).0, SHORT.tick);
    }
}
