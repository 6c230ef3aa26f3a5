//! The deadline of a request.

use std::{pin::Pin, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::limits;
use tokio::time::{Instant, timeout_at};

use crate::{Effect, Error, Reason};

/// The time limit of a request without one.
pub const TIME_LIMIT_DEFAULT: Duration = Duration::from_secs(10);

/// The longest time limit: clients do not wait longer for a response.
const TIME_LIMIT_MAX: Duration = Duration::from_secs(30);

/// The same for a write that waits for its propagation.
const WITH_PROPAGATION_MAX: Duration = TIME_LIMIT_MAX.saturating_add(Duration::from_millis(limits::PROPAGATE_MS_MAX));

/// The additional time for a handler to return. The registry itself meets the deadline, and reports whether something
/// was done. This timeout is for handlers that hang.
const GRACE: Duration = Duration::from_millis(250);

/// The time by which the handler of a request has to finish. A handler that waits on purpose postpones it.
#[derive(Debug)]
pub(crate) struct Deadline {
    /// The time limit of an operation.
    time_limit: Duration,
    /// When the client stops waiting, if it has a time limit.
    requested: Option<Instant>,
    at: Mutex<Instant>,
}

// === impl Deadline ===

impl Deadline {
    /// Begins now. `requested` is the time limit of the client.
    pub(crate) fn new(requested: Option<Duration>) -> Self {
        let now = Instant::now();
        let time_limit = requested.unwrap_or(TIME_LIMIT_DEFAULT).min(TIME_LIMIT_MAX);
        Self {
            time_limit,
            requested: requested.map(|requested| now + requested.min(WITH_PROPAGATION_MAX)),
            at: Mutex::new(now + time_limit),
        }
    }

    /// The time for an operation.
    pub(crate) fn time_left(&self) -> Duration {
        self.at().duration_since(Instant::now()).min(self.time_limit)
    }

    /// Postpones the deadline, so that at least `time` remains.
    pub(crate) fn allow(&self, time: Duration) {
        let mut at = self.at();
        *at = at.max(Instant::now() + time);
    }

    /// Allows the whole time limit once more, and returns it.
    pub(crate) fn restart(&self) -> Duration {
        self.allow(self.time_limit);
        self.time_limit
    }

    /// Allows a write to wait for its propagation, as long as its client waits. Returns the time for both.
    pub(crate) fn allow_propagation(&self, wait: Duration) -> Duration {
        let time = match self.requested {
            Some(requested) => requested.duration_since(Instant::now()),
            None => self.time_left() + wait,
        };
        self.allow(time);
        time
    }

    /// Waits for a handler until the deadline, plus a grace period.
    pub(crate) async fn limit<F: Future>(&self, effect: Effect, mut handler: Pin<&mut F>) -> Result<F::Output, Error> {
        loop {
            let at = *self.at();
            match timeout_at(at + GRACE, handler.as_mut()).await {
                Ok(output) => return Ok(output),
                Err(_) if *self.at() > at => {}
                Err(_) if effect == Effect::Reads => {
                    return Err(Error::new(
                        Reason::DeadlineExceeded,
                        "the read did not finish before its deadline",
                    ));
                }
                Err(_) => {
                    let message = "the request was in progress at its deadline: it may or may not take effect";
                    return Err(Error::new(Reason::OutcomeUnknown, message));
                }
            }
        }
    }

    fn at(&self) -> MutexGuard<'_, Instant> {
        self.at.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, pin::pin};

    use tokio::time::sleep;

    use super::*;

    fn deadline(seconds: Option<u64>) -> Deadline {
        Deadline::new(seconds.map(Duration::from_secs))
    }

    #[tokio::test(start_paused = true)]
    async fn time_limit_has_a_default_and_a_maximum_and_propagation_adds_to_it() {
        for (requested, time_s, all_s) in [
            (None, 10, 110),
            (Some(20), 20, 20),
            (Some(105), 30, 105),
            (Some(u64::MAX), 30, 630),
        ] {
            let deadline = deadline(requested);
            let all = deadline.allow_propagation(Duration::from_secs(100));
            assert_eq!((deadline.time_left().as_secs(), all.as_secs()), (time_s, all_s));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hanging_handler_ends_with_an_unknown_outcome_at_the_deadline_that_it_has_set() {
        for (waits, waited_s) in [(false, 30), (true, 105)] {
            let (deadline, started) = (deadline(Some(105)), Instant::now());
            let hanging = async {
                if waits {
                    deadline.allow_propagation(Duration::from_secs(100));
                }
                pending::<()>().await;
            };
            let error = deadline.limit(Effect::Changes, pin!(hanging)).await.unwrap_err();
            assert_eq!(
                (error.reason(), started.elapsed().as_secs()),
                (Reason::OutcomeUnknown, waited_s)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_counts_until_the_next_step_begins() {
        let deadline = deadline(None);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(deadline.time_left().as_secs(), 8);
        deadline.restart();
        assert_eq!(deadline.time_left().as_secs(), 10);
    }
}
