//! Delays routine renewals, so that the number of messages between members does not grow with the number of clients.
//!
//! The intervals follow the wall clock, so that the leader replicates the batches of all members together. Unary calls
//! never wait: their callers may renew one lease after the other.

use std::time::Duration;

use quorate_model::Clock;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// The interval at which a member sends delayed renewals, and so their longest delay.
pub(super) const INTERVAL_MS: u64 = 200;

/// The shortest TTL for a delay, which then takes a fifth of a client's timeout (a sixth of the TTL).
pub(super) const TTL_MIN_MS: u64 = 30 * INTERVAL_MS;

/// A request with more leases is worth a message of its own.
pub(super) const LEASES_MAX: usize = 32;

/// Delayed requests count towards the shares of their callers. The request after these sends them all.
const REQUESTS_MAX: usize = 256;

/// The delayed requests. Only the first one of an interval wakes the receiving thread.
#[derive(Debug)]
pub(super) struct PacedQueue<T> {
    /// The oldest request, and the end of its interval.
    first: Option<(T, Instant)>,
    rest: mpsc::Receiver<T>,
}

pub(super) fn channel<T>() -> (mpsc::Sender<T>, PacedQueue<T>) {
    let (sender, rest) = mpsc::channel(REQUESTS_MAX);
    (sender, PacedQueue { first: None, rest })
}

// === impl PacedQueue ===

impl<T> PacedQueue<T> {
    /// Waits for a request, and then for the end of its interval. Cancel safe.
    pub(super) async fn wait_due(&mut self, clock: &dyn Clock) {
        if self.first.is_none() {
            let request = self.rest.recv().await;
            // Members whose wall clocks agree send at the same moment, and the leader replicates their batches
            // together. A wrong clock only costs messages.
            let delay = Duration::from_millis(INTERVAL_MS - clock.wall_ms() % INTERVAL_MS);
            self.first = request.map(|request| (request, Instant::now() + delay));
        }
        let due_at = self.first.as_ref().map(|(_, at)| *at);
        match due_at {
            Some(at) => sleep_until(at).await,
            // The senders are dropped.
            None => std::future::pending().await,
        }
    }

    /// Takes the waiting requests in their order, also if they are not due.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = T> {
        let first = self.first.take().map(|(request, _)| request);
        let rest = std::iter::from_fn(move || self.rest.try_recv().ok());
        first.into_iter().chain(rest.take(REQUESTS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[derive(Debug)]
    struct StoppedClock;

    impl Clock for StoppedClock {
        fn now(&self) -> Duration {
            Duration::ZERO
        }

        fn wall_ms(&self) -> u64 {
            7_050
        }
    }

    #[tokio::test(start_paused = true)]
    async fn later_requests_join_the_first_and_do_not_extend_its_delay() {
        let ((sender, mut queue), step) = (channel(), Duration::from_millis(60));
        for (request, is_due) in [(1, false), (2, false), (3, true)] {
            sender.try_send(request).unwrap();
            assert_eq!(timeout(step, queue.wait_due(&StoppedClock)).await.is_ok(), is_due);
        }
        assert_eq!(queue.drain().collect::<Vec<_>>(), [1, 2, 3]);
        timeout(step * 9, queue.wait_due(&StoppedClock)).await.unwrap_err();
    }
}
