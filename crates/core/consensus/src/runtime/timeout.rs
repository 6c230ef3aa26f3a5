//! Timeouts of openraft that a call can replace with its own.
//!
//! openraft gives a request for a vote the minimum election timeout, and has no separate setting for it. A voter that
//! needs longer for the sync of its vote would never be counted. A late response is safe: raft counts it only while
//! the same election is running.

use std::{
    cell::Cell,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll},
};

use tokio::time::{Timeout, error::Elapsed};

thread_local! {
    /// Set by the future that a [`NodeTimeout`] is polling, if that future has its own timeout.
    static IS_REPLACED: Cell<bool> = const { Cell::new(false) };
}

/// A timeout of tokio that does not end a call with its own timeout.
#[derive(Debug)]
pub struct NodeTimeout<F>(pub(super) Pin<Box<Timeout<F>>>);

/// Runs `call`, which has its own timeout, regardless of the timeout that openraft has put around it.
pub(crate) async fn with_own_timeout<F: Future>(call: F) -> F::Output {
    let mut call = pin!(call);
    poll_fn(|context| {
        let polled = call.as_mut().poll(context);
        IS_REPLACED.set(polled.is_pending());
        polled
    })
    .await
}

// === impl NodeTimeout ===

impl<F: Future> Future for NodeTimeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        IS_REPLACED.set(false);
        // tokio polls the future first, also after the deadline.
        let polled = self.0.as_mut().poll(context);
        if IS_REPLACED.take() && matches!(polled, Poll::Ready(Err(_))) {
            Poll::Pending
        } else {
            polled
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::AsyncRuntime as _;
    use tokio::time::sleep;

    use super::*;
    use crate::runtime::NodeRuntime;

    #[tokio::test(start_paused = true)]
    async fn only_a_call_with_its_own_timeout_outlasts_that_of_raft() {
        let limit = Duration::from_secs(1);
        let (own, ordinary) = tokio::join!(
            NodeRuntime::timeout(limit, with_own_timeout(sleep(3 * limit))),
            NodeRuntime::timeout(limit, sleep(3 * limit)),
        );
        assert!(own.is_ok() && ordinary.is_err(), "{own:?} {ordinary:?}");
    }
}
