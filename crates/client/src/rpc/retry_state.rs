//! The state of one request: remaining time, earlier failures, and whether to try again.

use std::time::Duration;

use quorate_net::Backoff;
use tokio::time::Instant;

use super::{Failure, RETRY_BACKOFF, RequestKind};
use crate::Error;

/// Rounds over all members if none can be reached: enough for a restart by a supervisor, but a wrong address fails long
/// before the deadline.
const UNREACHABLE_ROUNDS_MAX: u32 = 3;

/// While other members are left, a member that hangs uses at most 1/3 of the remaining time.
const SHARES_MAX: usize = 3;

/// The longest timeout of the first attempt while other members are left. It doubles after each lost response, so that
/// slow requests complete eventually.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The minimum time for an attempt of a write that must not be repeated. With less, its response could be lost, and
/// with it the certainty that nothing was written. Longer than the time that a member reserves for sending its
/// response.
const WRITE_TIME_MIN: Duration = Duration::from_millis(250);

/// The deadline of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    at: Instant,
    /// The time that a member may wait, after executing the request, before it responds.
    response_wait: Duration,
}

/// The state of one request.
pub(super) struct RetryState {
    kind: RequestKind,
    deadline: Deadline,
    attempt_timeout: Duration,
    backoff: Backoff,
    /// Consecutive rounds in which no member could be reached.
    unreachable_rounds: u32,
    /// Whether a member was reached in the current round.
    reached: bool,
    /// An attempt with an unknown outcome. An error from the member replaces a timeout.
    lost_response: Option<Failure>,
    /// The longest delay that a member has requested in the current round.
    retry_after: Duration,
    /// The last error from a member that did not execute the request.
    last_rejection: Option<Failure>,
}

// === impl Deadline ===

impl Deadline {
    /// Creates a deadline at `at`, extended by the time that a member may wait before it responds.
    pub(crate) fn with_wait(at: Instant, wait: Duration) -> Self {
        Self {
            at: at + wait,
            response_wait: wait,
        }
    }

    /// Returns the end of the deadline.
    pub(crate) fn at(self) -> Instant {
        self.at
    }
}

impl From<Instant> for Deadline {
    fn from(at: Instant) -> Self {
        Self::with_wait(at, Duration::ZERO)
    }
}

// === impl RetryState ===

impl RetryState {
    pub(super) fn new(kind: RequestKind, deadline: impl Into<Deadline>) -> Self {
        Self {
            kind,
            deadline: deadline.into(),
            attempt_timeout: FIRST_ATTEMPT_TIMEOUT,
            backoff: RETRY_BACKOFF,
            unreachable_rounds: 0,
            reached: false,
            lost_response: None,
            retry_after: Duration::ZERO,
            last_rejection: None,
        }
    }

    /// Whether the response to an attempt was lost.
    pub(super) fn has_lost_response(&self) -> bool {
        self.lost_response.is_some()
    }

    pub(super) fn remaining(&self) -> Duration {
        self.deadline.at.saturating_duration_since(Instant::now())
    }

    /// Returns the timeout of the next attempt, with `members_left` to try in this round. A request that may be
    /// repeated leaves time for the other members. One that may not gets all the remaining time.
    pub(super) fn next_attempt_timeout(&self, members_left: usize) -> Duration {
        match self.kind {
            RequestKind::Read | RequestKind::Lookup | RequestKind::IdempotentWrite => self.shared_timeout(members_left),
            RequestKind::Write => self.remaining(),
        }
    }

    /// Returns the timeout of the next step if the request can still go to another member afterwards.
    pub(super) fn shared_timeout(&self, members_left: usize) -> Duration {
        let remaining = self.remaining();
        match members_left.min(SHARES_MAX) {
            0 | 1 => remaining,
            more => {
                let for_all = remaining.saturating_sub(self.deadline.response_wait);
                let share = (for_all / u32::try_from(more).unwrap_or(u32::MAX)).min(self.attempt_timeout);
                (share + self.deadline.response_wait).min(remaining)
            }
        }
    }

    fn attempt_time_min(&self) -> Duration {
        match self.kind {
            RequestKind::Read | RequestKind::Lookup | RequestKind::IdempotentWrite => Duration::ZERO,
            RequestKind::Write => WRITE_TIME_MIN,
        }
    }

    /// Records a failed attempt. Returns the failure if another attempt may succeed, or else the final error.
    pub(super) fn record_failure(&mut self, failure: Failure) -> Result<Failure, Error> {
        let is_final = match &failure {
            Failure::Refused { .. } | Failure::BelowMinimum { .. } => true,
            Failure::ResponseLost { .. } => {
                self.reached = true;
                if self.lost_response.is_none() || !failure.is_unresponsive() {
                    self.lost_response = Some(failure.clone());
                }
                self.attempt_timeout = self.attempt_timeout.saturating_mul(2);
                self.kind == RequestKind::Write
            }
            Failure::NotExecuted { retry_after, .. } => {
                self.reached = true;
                self.retry_after = self.retry_after.max(*retry_after);
                self.last_rejection = Some(failure.clone());
                false
            }
            Failure::Unreachable { .. } => false,
        };
        if is_final || self.remaining() <= self.attempt_time_min() {
            return Err(self.final_error(failure));
        }
        Ok(failure)
    }

    /// Returns the delays between rounds.
    pub(super) fn backoff(&mut self) -> &mut Backoff {
        &mut self.backoff
    }

    /// Sleeps for `wait`, or longer if a member has requested it. Returns the final error if the next round would start
    /// too late, or no member can be reached.
    pub(super) async fn next_round(&mut self, last: Failure, wait: Duration) -> Result<(), Error> {
        self.unreachable_rounds = if self.reached { 0 } else { self.unreachable_rounds + 1 };
        let wait = wait.max(self.retry_after);
        if wait + self.attempt_time_min() >= self.remaining() || self.unreachable_rounds >= UNREACHABLE_ROUNDS_MAX {
            return Err(self.final_error(last));
        }
        tokio::time::sleep(wait).await;
        self.reached = false;
        self.retry_after = Duration::ZERO;
        Ok(())
    }

    /// Selects the failure that explains the end of the request best, which need not be the last one.
    fn final_error(&self, failure: Failure) -> Error {
        let is_unknown = self.kind.is_write() && !failure.is_catalog_rejection();
        let explanation = match &self.lost_response {
            // If an earlier write may have taken effect, a later attempt that was not executed explains nothing.
            Some(lost) if is_unknown => Some(lost),
            // An error from a member explains more than an unreachable address.
            Some(_) | None => self.last_rejection.as_ref().filter(|_| failure.is_unresponsive()),
        };
        let failure = explanation.cloned().unwrap_or(failure);
        failure.into_error(self.kind, self.has_lost_response())
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::status::Reason;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn error_of_a_member_is_returned_if_the_next_one_is_down() {
        let address = "127.0.0.1:1".parse().unwrap();
        let refused = Reason::NoLeader.status("members 2 and 3 do not respond");
        let mut retry = RetryState::new(RequestKind::Read, Instant::now() + Duration::from_secs(5));
        retry.record_failure(Failure::from_status(&address, &refused)).unwrap();
        let down = retry
            .record_failure(Failure::unreachable(&address, &"refused"))
            .unwrap();
        let error = retry.next_round(down, Duration::from_secs(9)).await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::NoLeader));
        assert!(error.to_string().contains("2 and 3 do not respond"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn rejected_write_is_not_retried_without_time_for_a_response() {
        let address = "127.0.0.1:1".parse().unwrap();
        let refused = || Failure::from_status(&address, &Reason::NoLeader.status("nothing was done"));
        let retry = |kind| RetryState::new(kind, Instant::now() + WRITE_TIME_MIN);
        let error = retry(RequestKind::Write).record_failure(refused()).unwrap_err();
        assert!(matches!(error, Error::Unavailable { .. }), "{error}");
        retry(RequestKind::Read).record_failure(refused()).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_outcome_is_explained_by_the_lost_response() {
        let address = "127.0.0.1:1".parse().unwrap();
        let mut retry = RetryState::new(RequestKind::IdempotentWrite, Instant::now() + Duration::from_secs(5));
        let lost = Reason::OutcomeUnknown.status("it was not committed in time");
        retry.record_failure(Failure::from_status(&address, &lost)).unwrap();
        let refused = Reason::NoLeader.status("nothing was done");
        let refused = retry.record_failure(Failure::from_status(&address, &refused)).unwrap();
        let error = retry.next_round(refused, Duration::from_secs(9)).await.unwrap_err();
        assert!(matches!(error, Error::OutcomeUnknown { .. }), "{error}");
        assert!(error.to_string().contains("not committed in time"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn attempt_timeout_includes_the_wait_for_propagation() {
        let at = Instant::now() + Duration::from_secs(5);
        let ms = |kind, deadline: Deadline| RetryState::new(kind, deadline).next_attempt_timeout(3).as_millis();
        let waiting = Deadline::with_wait(at, Duration::from_secs(10));
        assert_eq!(ms(RequestKind::IdempotentWrite, at.into()), 1_666);
        assert_eq!(ms(RequestKind::IdempotentWrite, waiting), 11_666);
        assert_eq!(ms(RequestKind::Write, waiting), 15_000);
        let late = Deadline::with_wait(Instant::now(), Duration::from_secs(10));
        assert_eq!(ms(RequestKind::IdempotentWrite, late), 10_000);
    }

    #[tokio::test(start_paused = true)]
    async fn write_gets_the_remaining_time_but_its_check_leaves_time_for_other_members() {
        let retry = RetryState::new(RequestKind::Write, Instant::now() + Duration::from_secs(3));
        assert_eq!(
            (
                retry.next_attempt_timeout(3).as_secs(),
                retry.shared_timeout(3).as_secs()
            ),
            (3, 1)
        );
    }
}
