//! Delays between retries.

use std::time::Duration;

use rand::{Rng, RngExt as _};
use tokio::time::sleep;

/// Exponential backoff: each delay is twice as long as the one before, up to a maximum.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    min: Duration,
    next: Duration,
    max: Duration,
}

// === impl Backoff ===

impl Backoff {
    /// Creates a backoff with delays from `min` to `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, next: min, max }
    }

    /// Returns the delay before the next retry, and doubles the following delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay
    }

    /// Like [`next_delay`](Self::next_delay), but randomly shortened by up to a half, so that clients that failed
    /// together do not retry together.
    pub fn next_delay_with_jitter(&mut self, rng: &mut impl Rng) -> Duration {
        self.next_delay().mul_f64(rng.random_range(0.5..=1.0))
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        sleep(self.next_delay()).await;
    }

    /// Starts again with the shortest delay, after a success.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng as _, rngs::SmallRng};

    use super::*;

    const MIN: Duration = Duration::from_millis(5);
    const MAX: Duration = Duration::from_millis(50);

    #[test]
    fn delays_double_up_to_the_maximum_and_restart_after_reset() {
        let mut backoff = Backoff::new(MIN, MAX);
        let delays: Vec<_> = (0..6).map(|_| backoff.next_delay().as_millis()).collect();
        assert_eq!(delays, [5, 10, 20, 40, 50, 50]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), MIN);
    }

    #[test]
    fn jitter_shortens_delays_by_up_to_a_half() {
        for seed in 0..100 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let (mut backoff, mut jittered) = (Backoff::new(MIN, MAX), Backoff::new(MIN, MAX));
            for _ in 0..10 {
                let full = backoff.next_delay();
                let delay = jittered.next_delay_with_jitter(&mut rng);
                assert!(
                    full / 2 <= delay && delay <= full,
                    "{delay:?} is not within {full:?} with seed {seed}"
                );
            }
        }
    }
}
