//! Limits the requests in progress.

use std::{sync::Arc, time::Duration};

use quorate_registry::{CallerKey, CallerLimit, LimitReached, LimitReports, Share, Shares};
use tokio::{sync::Semaphore, time::sleep};

use crate::{Class, Error};

/// Requests in progress. Further ones are rejected. This exceeds the registry's limit of writes, so that reads continue
/// while writes are rejected.
pub const REQUESTS_MAX: usize = 16_384;

/// How long a request waits for its rejection if its caller has reached its share. A client that sends a new request
/// after each response would cause more work with immediate rejections.
const REJECTION_DELAY: Duration = Duration::from_millis(500);

/// The requests in progress. Renewals and exempt requests each have a limit of their own, so that no flood of other
/// requests rejects them.
#[derive(Debug)]
pub(crate) struct Requests {
    regular: Arc<Shares>,
    renewals: Arc<Shares>,
    exempt: Arc<Shares>,
    /// Limits the requests that wait for their rejection.
    delayed_rejections: Semaphore,
}

// === impl Requests ===

impl Requests {
    pub(crate) fn new(reports: &Arc<LimitReports>) -> Self {
        let shares = || Arc::new(Shares::new(CallerLimit::Requests, REQUESTS_MAX, Arc::clone(reports)));
        Self {
            regular: shares(),
            renewals: shares(),
            exempt: shares(),
            delayed_rejections: Semaphore::new(REQUESTS_MAX),
        }
    }

    /// Takes a place for a request. The rejection is delayed if the caller has reached its share.
    pub(crate) async fn enter(&self, class: Class, caller: CallerKey) -> Result<Share, Error> {
        let shares = match class {
            Class::Unary | Class::Stream => &self.regular,
            Class::Renewal => &self.renewals,
            Class::Exempt => &self.exempt,
        };
        let reached = match shares.acquire(caller, 1) {
            Ok(share) => return Ok(share),
            Err(reached) => reached,
        };
        let advice = match reached {
            LimitReached::Member { .. } => "use another member",
            LimitReached::Caller { .. } => {
                // Beyond the limit of delayed rejections, memory is more important.
                if let Ok(_delayed) = self.delayed_rejections.try_acquire() {
                    sleep(REJECTION_DELAY).await;
                }
                "wait for responses before you send more, or use another member"
            }
        };
        Err(Error::limit_reached(reached, advice))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::Reason;

    #[tokio::test(start_paused = true)]
    async fn caller_beyond_its_share_is_rejected_but_its_renewals_and_health_checks_are_not() {
        let requests = Requests::new(&Arc::default());
        let mut held = Vec::new();
        for _ in 0..REQUESTS_MAX / 4 * 3 {
            held.push(requests.enter(Class::Unary, CallerKey::Unknown).await.unwrap());
        }
        let started = Instant::now();
        let error = requests.enter(Class::Stream, CallerKey::Unknown).await.unwrap_err();
        assert_eq!(
            (error.reason(), started.elapsed()),
            (Reason::Overloaded, REJECTION_DELAY)
        );
        for (class, caller) in [
            (Class::Renewal, CallerKey::Unknown),
            (Class::Exempt, CallerKey::Unknown),
            (Class::Unary, CallerKey::Administrator),
        ] {
            requests.enter(class, caller).await.unwrap();
        }
        held.pop();
        requests.enter(Class::Unary, CallerKey::Unknown).await.unwrap();
    }
}
