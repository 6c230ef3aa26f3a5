//! Notices that the process has started or resumed. A member then knows neither whether it is behind, nor whom to ask.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_model::Clock;
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_secs(1);

/// The time without a tick that counts as a pause. After a shorter pause, a member that was current is still ready.
pub(crate) const PAUSE_MIN: Duration = Duration::from_secs(3);

/// The time for the first contact with a voter.
const RECOVERY_MAX: Duration = Duration::from_millis(1_500);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    running_at: Option<Duration>,
    resumed_at: Option<Duration>,
    last_end: Option<Instant>,
}

impl Pauses {
    /// Never returns.
    pub(crate) async fn observe(self, clock: Arc<dyn Clock>) {
        loop {
            self.is_recovering(&*clock);
            sleep(TICK).await;
        }
    }

    /// Whether a start or a pause was recent. A query may notice a pause before [`Self::observe`] does. Unlike the timers of
    /// the runtime, the clock runs while the machine is suspended.
    pub(crate) fn is_recovering(&self, clock: &dyn Clock) -> bool {
        let (mut state, now) = (self.state(), clock.now());
        if (state.running_at.replace(now)).is_none_or(|at| now.saturating_sub(at) > PAUSE_MIN) {
            (state.resumed_at, state.last_end) = (Some(now), Some(Instant::now()));
        }
        state.resumed_at.is_some_and(|at| now.saturating_sub(at) < RECOVERY_MAX)
    }

    /// The end of the last pause on the clock of the runtime, on which earlier times may still look recent.
    pub(crate) fn last_end(&self) -> Option<Instant> {
        self.state().last_end
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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

    #[test]
    fn only_the_start_and_missing_ticks_begin_a_recovery() {
        let pauses = Pauses::default();
        let mut ticks = vec![0, 1, 2, 3, 5, 60, 61, 62];
        ticks.retain(|tick| pauses.is_recovering(&StoppedClock(*tick * TICK)));
        assert_eq!(ticks, [0, 1, 60, 61]);
    }
}
