//! Slows reads down when Consul limits their rate. All clients of a server share that limit.

use std::{cell::Cell, time::Duration};

use tokio::time::{Instant, sleep_until};

/// The time between reads after the first refusal. Each further one doubles it.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Each read shortens the interval by this factor: slowly, so that other clients keep part of the limit.
const RECOVERY: f64 = 0.99;

/// The time for which one read is repeated.
const PATIENCE: Duration = Duration::from_secs(15);

/// The pace of all reads from one server.
#[derive(Debug, Default)]
pub(super) struct Pace {
    interval: Cell<Duration>,
    slowdowns: Cell<u64>,
    /// The earliest start of the next read.
    next_at: Cell<Option<Instant>>,
}

/// The attempts of one read.
pub(super) struct Attempts<'a> {
    pace: &'a Pace,
    deadline: Instant,
    /// The number of slowdowns when the last attempt was planned.
    slowdowns: u64,
}

// === impl Pace ===

impl Pace {
    pub(super) fn attempts(&self) -> Attempts<'_> {
        Attempts {
            pace: self,
            deadline: Instant::now() + PATIENCE,
            slowdowns: 0,
        }
    }
}

// === impl Attempts ===

impl Attempts<'_> {
    /// Waits for the turn of the next attempt.
    pub(super) async fn wait(&mut self) {
        let pace = self.pace;
        self.slowdowns = pace.slowdowns.get();
        let interval = pace.interval.get();
        if interval < INTERVAL_MIN / 2 {
            return;
        }
        pace.interval.set(interval.mul_f64(RECOVERY));
        let now = Instant::now();
        let at = pace.next_at.get().map_or(now, |at| at.max(now));
        pace.next_at.set(Some(at + interval));
        sleep_until(at).await;
    }

    /// Records that Consul has refused the attempt, and returns whether to try again.
    pub(super) fn slow_down(&self) -> bool {
        let pace = self.pace;
        // Concurrent reads that were planned at the same pace count as one refusal.
        if self.slowdowns == pace.slowdowns.get() {
            pace.slowdowns.set(self.slowdowns + 1);
            pace.interval.update(|it| (2 * it).clamp(INTERVAL_MIN, INTERVAL_MAX));
        }
        Instant::now() < self.deadline
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};

    use super::*;

    /// Returns the seconds that 500 reads take, and the number of refusals.
    async fn read_all(accepts: impl Fn(Duration, u128) -> bool) -> (u64, u32) {
        let pace = Pace::default();
        let started = Instant::now();
        let accepted = Cell::new(0);
        let refused = Cell::new(0);
        let read = async |_| {
            let mut attempts = pace.attempts();
            loop {
                attempts.wait().await;
                if accepts(started.elapsed(), accepted.get()) {
                    return accepted.update(|count| count + 1);
                }
                refused.update(|count| count + 1);
                assert!(attempts.slow_down());
            }
        };
        stream::iter(0..500).for_each_concurrent(8, read).await;
        (started.elapsed().as_secs(), refused.get())
    }

    #[tokio::test(start_paused = true)]
    async fn reads_complete_at_a_limit_with_few_refusals() {
        // The limit is 20 reads a second, after a burst of 200.
        let (seconds, refused) = read_all(|elapsed, accepted| accepted < 200 + elapsed.as_millis() / 50).await;
        assert!(seconds < 30 && refused < 50, "{seconds} s, {refused} refusals");
    }

    #[tokio::test(start_paused = true)]
    async fn reads_recover_from_an_overload_by_other_clients() {
        let (seconds, _) = read_all(|elapsed, _| elapsed > Duration::from_secs(5)).await;
        assert!(seconds < 40, "{seconds} s");
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_refusal_ends_a_read() {
        let pace = Pace::default();
        let started = Instant::now();
        let mut attempts = pace.attempts();
        attempts.wait().await;
        while attempts.slow_down() {
            attempts.wait().await;
        }
        assert_eq!(started.elapsed().as_secs(), PATIENCE.as_secs());
    }
}
