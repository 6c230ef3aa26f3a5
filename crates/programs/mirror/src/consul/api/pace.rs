//! Slows requests down when Consul limits their rate. All clients of a server share that limit.

use std::{cell::Cell, time::Duration};

use http::StatusCode;
use tokio::time::{Instant, sleep_until};

/// The time between requests after the first refusal. Each further one doubles it.
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The interval is halved after this time without a refusal. It is long, so that other clients keep part of the limit.
const RECOVERY: Duration = Duration::from_secs(30);

/// The attempts of one request: enough to reach the longest interval.
const ATTEMPTS_MAX: u32 = 10;

/// The pace of all requests to one server.
#[derive(Debug)]
pub(super) struct Pace {
    interval: Cell<Duration>,
    changed_at: Cell<Instant>,
    /// The earliest start of the next request.
    next_at: Cell<Instant>,
}

/// The attempts of one request.
pub(super) struct Attempts<'a> {
    pace: &'a Pace,
    count: u32,
    /// The interval with which the last attempt was planned.
    interval: Duration,
}

/// Consul responds with 503 to a write that only its leader can execute.
pub(super) fn is_rate_limit(status: StatusCode, body: &[u8]) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS
        || status == StatusCode::SERVICE_UNAVAILABLE && String::from_utf8_lossy(body).contains("rate limit")
}

// === impl Pace ===

impl Default for Pace {
    fn default() -> Self {
        Self {
            interval: Cell::default(),
            changed_at: Cell::new(Instant::now()),
            next_at: Cell::new(Instant::now()),
        }
    }
}

impl Pace {
    pub(super) fn attempts(&self) -> Attempts<'_> {
        Attempts {
            pace: self,
            count: 0,
            interval: Duration::ZERO,
        }
    }

    fn set_interval(&self, interval: Duration) {
        self.interval.set(interval);
        self.changed_at.set(Instant::now());
    }
}

// === impl Attempts ===

impl Attempts<'_> {
    /// Waits for the turn of the next attempt.
    pub(super) async fn wait(&mut self) {
        let pace = self.pace;
        if pace.changed_at.get().elapsed() >= RECOVERY {
            let half = pace.interval.get() / 2;
            pace.set_interval(if half < INTERVAL_MIN { Duration::ZERO } else { half });
        }
        self.count += 1;
        self.interval = pace.interval.get();
        if !self.interval.is_zero() {
            let at = pace.next_at.get().max(Instant::now());
            pace.next_at.set(at + self.interval);
            sleep_until(at).await;
        }
    }

    /// Records that Consul has refused the attempt, and returns whether to try again.
    pub(super) fn slow_down(&self) -> bool {
        // Concurrent requests that were planned with the same interval count as one refusal.
        if self.interval == self.pace.interval.get() {
            (self.pace).set_interval((2 * self.interval).clamp(INTERVAL_MIN, INTERVAL_MAX));
        }
        self.count < ATTEMPTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_complete_at_a_limit_and_leave_part_of_it() {
        let pace = Pace::default();
        let started = Instant::now();
        let accepted = Cell::new(0);
        let refused = Cell::new(0);
        // The limit is 20 requests a second, after a burst of 200.
        let request = async |_| {
            let mut attempts = pace.attempts();
            loop {
                attempts.wait().await;
                if accepted.get() < 200 + started.elapsed().as_millis() / 50 {
                    return accepted.update(|count| count + 1);
                }
                refused.update(|count| count + 1);
                assert!(attempts.slow_down());
            }
        };
        stream::iter(0..500).for_each_concurrent(8, request).await;
        let seconds = started.elapsed().as_secs();
        assert!((20..40).contains(&seconds), "{seconds}");
        assert!(refused.get() < 50, "{refused:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_refusal_ends_a_request_and_the_pace_recovers() {
        let pace = Pace::default();
        let mut attempts = pace.attempts();
        attempts.wait().await;
        while attempts.slow_down() {
            attempts.wait().await;
        }
        assert_eq!(pace.interval.get(), INTERVAL_MAX);
        for _ in 0..8 {
            tokio::time::sleep(RECOVERY).await;
            pace.attempts().wait().await;
        }
        assert_eq!(pace.interval.get(), Duration::ZERO);
    }
}
