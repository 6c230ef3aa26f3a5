//! A common grid for periodic timers. Waking an idle thread costs more than most periodic work, so timers share it.

use std::{sync::LazyLock, time::Duration};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::{Instant, Sleep, sleep_until},
};

use super::simulation;

/// The origin for tasks that move between threads.
static PROCESS_ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

thread_local! {
    /// The origin for a runtime with one thread, whose clock a test may have paused.
    static THREAD_ORIGIN: Instant = Instant::now();
}

/// Sleeps until the next multiple of `period` on the grid. That can be at once, so it is no pause before a retry.
pub fn sleep_to_tick(period: Duration) -> Sleep {
    sleep_until(next_tick(period))
}

/// Returns the next multiple of `period` on the grid, which is at most `period` from now.
pub(crate) fn next_tick(period: Duration) -> Instant {
    let origin = origin();
    let now = Instant::now();
    let phase = (now - origin).as_nanos() % period.as_nanos().max(1);
    now + period.saturating_sub(Duration::from_nanos(u64::try_from(phase).unwrap_or(0)))
}

fn origin() -> Instant {
    simulation::origin().unwrap_or_else(|| {
        if Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::CurrentThread) {
            THREAD_ORIGIN.with(|origin| *origin)
        } else {
            *PROCESS_ORIGIN
        }
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_share_ticks_and_skip_missed_ones() {
        let (start, ms) = (origin(), Duration::from_millis);
        for (pause, expected) in [(0, [100, 250]), (430, [500, 500]), (70, [600, 750])] {
            advance(ms(pause)).await;
            let ticks = [100, 250].map(|period| next_tick(ms(period)) - start);
            assert_eq!(ticks, expected.map(ms));
        }
    }
}
