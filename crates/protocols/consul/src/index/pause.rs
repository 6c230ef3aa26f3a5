//! Shares the thread between a comparison and the requests.

use std::time::Duration;

use tokio::task::yield_now;

/// The time of a step for which its pause has one yield. The gateway needs up to three yields for a round of 200 µs, and
/// on an idle thread, a yield takes about 2 µs.
const TIME_PER_YIELD: Duration = Duration::from_micros(64);

/// Lets other tasks run for as long as a step has taken, if they have work. After a single yield, all requests together
/// would get one round for each step, which is a twentieth of the thread.
pub(super) async fn after_step(started: Duration, now: impl Fn() -> Duration) {
    let ended = now();
    let step = ended.saturating_sub(started);
    for _ in 0..=step.as_micros() / TIME_PER_YIELD.as_micros() {
        yield_now().await;
        if now() >= ended + step {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn other_tasks_get_the_time_of_the_step_if_they_use_it() {
        for (round_micros, expected_micros) in [(200, 4_000), (0, 0)] {
            let now = Cell::new(Duration::from_millis(4));
            let rounds = async {
                loop {
                    now.set(now.get() + Duration::from_micros(round_micros));
                    yield_now().await;
                }
            };
            tokio::select! {
                biased;
                () = after_step(Duration::ZERO, || now.get()) => {}
                () = rounds => {}
            }
            assert_eq!(now.get(), Duration::from_micros(4_000 + expected_micros));
        }
    }
}
