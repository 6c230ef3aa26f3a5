//! Notices that the process has started or resumed. A member then knows neither whether it is behind, nor whom to ask.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_secs(1);

/// The time without a tick that counts as a pause. After a shorter pause, a member that was current is still ready.
const PAUSE_MIN: Duration = Duration::from_secs(3);

/// The time for the first contact with a voter.
const RECOVERY_MAX: Duration = Duration::from_millis(1_500);

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    running_at: Option<Instant>,
    resumed_at: Option<Instant>,
}

impl Pauses {
    /// Never returns.
    pub(crate) async fn observe(self) {
        loop {
            self.recovering_for();
            sleep(TICK).await;
        }
    }

    /// The time since a recent start or pause. A query may notice a pause before [`Self::observe`] does.
    pub(crate) fn recovering_for(&self) -> Option<Duration> {
        let (mut state, now) = (self.state(), Instant::now());
        if state.running_at.replace(now).is_none_or(|at| now - at > PAUSE_MIN) {
            state.resumed_at = Some(now);
        }
        state.resumed_at.map(|at| now - at).filter(|time| *time < RECOVERY_MAX)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_start_and_missing_ticks_begin_a_recovery() {
        let pauses = Pauses::default();
        assert!(pauses.recovering_for().is_some());
        tokio::select! {
            () = pauses.clone().observe() => unreachable!("the observation has no end"),
            () = sleep(2 * PAUSE_MIN) => assert!(pauses.recovering_for().is_none()),
        }
        advance(2 * PAUSE_MIN).await;
        assert!(pauses.recovering_for().is_some());
        advance(RECOVERY_MAX).await;
        assert!(pauses.recovering_for().is_none());
    }
}
