//! Notices that the process has started or resumed. A member then knows neither whether it is behind, nor whom to ask.

use std::{sync::Arc, time::Duration};

use quorate_model::Clock;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

const TICK: Duration = Duration::from_secs(1);

/// The time without a tick that counts as a pause. After a shorter pause, a member that was current is still ready.
pub(crate) const PAUSE_MIN: Duration = Duration::from_secs(3);

/// The longest time for which queries are held. The resolver of glibc waits 5 s for a response.
const RECOVERY_MAX: Duration = Duration::from_secs(4);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    running_at: Option<Duration>,
    last_end: Option<Instant>,
    is_recovering: bool,
}

impl Pauses {
    /// Never returns.
    pub(crate) async fn observe(self, clock: Arc<dyn Clock>) {
        loop {
            self.note_running(&*clock);
            sleep(TICK).await;
        }
    }

    /// Holds a query until the recovery has ended: for clients, that only prolongs the pause. Returns the time of the wait.
    pub(crate) async fn hold(&self, clock: &dyn Clock) -> Duration {
        let Some(resumed_at) = self.note_running(clock) else {
            return Duration::ZERO;
        };
        let (mut changes, started) = (self.0.subscribe(), Instant::now());
        // Boxed, so that the usual query does not move the memory for it.
        drop(
            Box::pin(timeout_at(
                resumed_at + RECOVERY_MAX,
                changes.wait_for(|it| !it.is_recovering),
            ))
            .await,
        );
        started.elapsed()
    }

    /// Returns the start of a current recovery. Unlike the timers of the runtime, the clock runs while the machine is
    /// suspended.
    fn note_running(&self, clock: &dyn Clock) -> Option<Instant> {
        let mut resumed_at = None;
        self.0.send_if_modified(|state| {
            let now = clock.now();
            let has_paused = state
                .running_at
                .replace(now)
                .is_none_or(|at| now.saturating_sub(at) > PAUSE_MIN);
            if has_paused {
                (state.last_end, state.is_recovering) = (Some(Instant::now()), true);
            }
            resumed_at = state.last_end.filter(|_| state.is_recovering);
            has_paused
        });
        resumed_at
    }

    /// Waits until [`Self::last_end`] differs from `last_end`, and returns the new time.
    pub(crate) async fn wait_for_next(&self, last_end: Option<Instant>) -> Instant {
        drop(self.0.subscribe().wait_for(|it| it.last_end != last_end).await);
        self.last_end().expect("a pause has ended")
    }

    /// Releases the queries, unless a further pause has followed.
    pub(crate) fn end_recovery(&self, resumed_at: Instant) {
        self.0
            .send_modify(|state| state.is_recovering &= state.last_end != Some(resumed_at));
    }

    /// The end of the last pause on the clock of the runtime, on which earlier times may still look recent.
    pub(crate) fn last_end(&self) -> Option<Instant> {
        self.0.borrow().last_end
    }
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
        let pauses = Pauses::default();
        let hold = async |tick: u32| pauses.hold(&StoppedClock(tick * TICK)).await;
        assert_eq!([hold(0).await, hold(2).await], [RECOVERY_MAX, Duration::ZERO]);
        let started_at = pauses.wait_for_next(None).await;
        let recovering = async {
            let resumed_at = pauses.wait_for_next(Some(started_at)).await;
            pauses.end_recovery(started_at);
            sleep(TICK).await;
            pauses.end_recovery(resumed_at);
        };
        assert_eq!(tokio::join!(hold(60), recovering).0, TICK);
        assert_eq!(hold(61).await, Duration::ZERO);
    }
}
