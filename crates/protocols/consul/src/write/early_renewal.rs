//! Keeps a TTL check from expiring while its report waits for this member.

use std::{future::pending, time::Duration};

use tokio::time::{Instant, sleep, sleep_until};

/// How long a report waits before each renewal. Below the timeouts of clients.
const DELAY: Duration = Duration::from_millis(500);

/// The first delay while the index compares services. Vault reports as late as 100 ms before the end of its TTL.
const FIRST_DELAY: Duration = Duration::from_millis(50);

/// How long a report counts as a sign of life. Its sender may have died since, and G4 allows 3 s beyond the TTL.
const REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// Renews the leases of a waiting report: once, or repeatedly while the index compares services. `renew` returns whether
/// it has renewed them.
///
/// Completes only if the report has to end, so that its sender can prove with the next report that it is alive.
pub(super) async fn until_too_old<F: Future<Output = bool>>(renew: impl Fn() -> F, is_comparing: impl Fn() -> bool) {
    let until = Instant::now() + REPORT_AGE_MAX;
    sleep(FIRST_DELAY).await;
    if !is_comparing() {
        sleep(DELAY.saturating_sub(FIRST_DELAY)).await;
    }
    loop {
        let is_renewed = renew().await;
        // The comparison of a very large node can take longer than a TTL. Repetitions would worsen an overload.
        if !is_comparing() {
            break;
        }
        if Instant::now() >= until {
            if is_renewed {
                return;
            }
            break;
        }
        sleep_until(until.min(Instant::now() + DELAY)).await;
    }
    pending::<()>().await;
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::timeout;

    use super::*;

    /// The times of the attempts to renew in milliseconds, and whether the report has to end.
    async fn run(comparison_ms: u128, is_renewable: bool) -> (Vec<u128>, bool) {
        let (start, attempts) = (Instant::now(), RefCell::new(Vec::new()));
        let renew = || async {
            attempts.borrow_mut().push(start.elapsed().as_millis());
            is_renewable
        };
        let renewals = until_too_old(renew, || start.elapsed().as_millis() < comparison_ms);
        let has_to_end = timeout(Duration::from_secs(60), renewals).await.is_ok();
        (attempts.into_inner(), has_to_end)
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_repeat_only_during_a_comparison() {
        assert_eq!(run(0, true).await, (vec![500], false));
        assert_eq!(run(1_200, true).await, (vec![50, 550, 1_050, 1_550], false));
    }

    #[tokio::test(start_paused = true)]
    async fn report_of_a_dead_program_renews_for_two_seconds_at_most() {
        assert_eq!(run(30_000, true).await, (vec![50, 550, 1_050, 1_550, 2_000], true));
    }

    #[tokio::test(start_paused = true)]
    async fn report_that_changes_a_status_keeps_waiting() {
        assert_eq!(run(30_000, false).await, (vec![50, 550, 1_050, 1_550, 2_000], false));
    }
}
