//! Notices that the process was paused. Right afterwards, a member knows neither that it is behind, nor whom to ask.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_secs(1);

/// The time without a tick that counts as a pause. After a shorter pause, a member that was current is still ready.
const PAUSE_MIN: Duration = Duration::from_secs(3);

/// The time for the first contact with a voter after a pause.
const RECOVERY_MAX: Duration = Duration::from_millis(500);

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
            self.is_recovering();
            sleep(TICK).await;
        }
    }

    /// Whether a pause has just ended. A query may notice that before [`Self::observe`] does.
    pub(crate) fn is_recovering(&self) -> bool {
        let (mut state, now) = (self.state(), Instant::now());
        if state.running_at.replace(now).is_some_and(|at| now - at > PAUSE_MIN) {
            state.resumed_at = Some(now);
        }
        state.resumed_at.is_some_and(|at| now - at < RECOVERY_MAX)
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
    async fn only_missing_ticks_start_a_recovery() {
        let pauses = Pauses::default();
        tokio::select! {
            () = pauses.clone().observe() => unreachable!("the observation has no end"),
            () = sleep(2 * PAUSE_MIN) => assert!(!pauses.is_recovering()),
        }
        advance(2 * PAUSE_MIN).await;
        assert!(pauses.is_recovering());
        advance(RECOVERY_MAX).await;
        assert!(!pauses.is_recovering());
    }
}
