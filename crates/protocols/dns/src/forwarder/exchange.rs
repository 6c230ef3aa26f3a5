//! The state of one forwarded question.

use std::time::Duration;

use quorate_model::Revision;
use quorate_registry::DnsResponse;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// A question is forwarded once in this time, because the link may be the reason why this member is behind.
const FORWARD_INTERVAL: Duration = Duration::from_secs(1);

/// The approximate memory of an exchange without a response.
const OVERHEAD_LEN: usize = 400;

/// Shared by all queries with the same question. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exchange(watch::Sender<State>);

#[derive(Debug, Default)]
struct State {
    forwarded_at: Option<Instant>,
    is_pending: bool,
    /// Outlasts later failures, so that a lost packet does not bring a removed instance back.
    newest: Option<DnsResponse>,
    /// The revision at which this member had the same answers. At that revision, only host names can change them.
    equal_at: Option<Revision>,
}

// === impl Exchange ===

impl Exchange {
    pub(super) fn is_due(&self) -> bool {
        self.0.borrow().is_due()
    }

    /// Returns whether the caller has to forward the query.
    pub(super) fn begin(&self) -> bool {
        self.0.send_if_modified(|state| {
            let is_due = state.is_due();
            if is_due {
                (state.forwarded_at, state.is_pending) = (Some(Instant::now()), true);
            }
            is_due
        })
    }

    pub(super) fn end(&self, response: Option<DnsResponse>) {
        self.0.send_modify(|state| {
            state.is_pending = false;
            if response.as_ref().map(|it| it.revision) >= state.newest.as_ref().map(|it| it.revision) {
                (state.newest, state.equal_at) = (response, None);
            }
        });
    }

    /// Waits for the response to a pending query, until that query has the age `age_max`.
    pub(super) async fn wait(&self, age_max: Duration) {
        let (mut changes, forwarded_at) = (self.0.subscribe(), self.0.borrow().forwarded_at);
        if let Some(at) = forwarded_at {
            drop(timeout_at(at + age_max, changes.wait_for(|state| !state.is_pending)).await);
        }
    }

    /// The response of the other member, if that is newer than the own answer and differs from it. An equal answer of
    /// this member is better, because each client gets another order of the records.
    pub(crate) fn newer_than(&self, revision: Revision, fingerprint: u64) -> Option<DnsResponse> {
        let mut newer = None;
        self.0.send_if_modified(|state| {
            if state.newest.as_ref().is_some_and(|it| it.fingerprint == fingerprint) {
                state.equal_at = Some(revision);
            }
            newer = (state.newest.clone()).filter(|it| it.revision > revision && state.equal_at != Some(revision));
            false
        });
        newer
    }

    pub(super) fn memory(&self) -> usize {
        OVERHEAD_LEN + self.0.borrow().newest.as_ref().map_or(0, |it| it.message.len())
    }
}

// === impl State ===

impl State {
    fn is_due(&self) -> bool {
        !self.is_pending && self.forwarded_at.is_none_or(|at| at.elapsed() >= FORWARD_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn response((revision, fingerprint): (u64, u64)) -> DnsResponse {
        DnsResponse {
            message: "".into(),
            revision: Revision::new(revision),
            fingerprint,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn exchange_is_paced_and_keeps_its_newest_response() {
        let exchange = Exchange::default();
        for (received, kept) in [(Some((5, 1)), 1), (None, 1), (Some((4, 2)), 1), (Some((5, 3)), 3)] {
            assert!(exchange.begin());
            exchange.end(received.map(response));
            assert_eq!(exchange.newer_than(Revision::ZERO, 0), Some(response((5, kept))));
            assert!(!exchange.begin());
            advance(FORWARD_INTERVAL).await;
        }
        assert!(exchange.begin());
        advance(FORWARD_INTERVAL).await;
        assert!(!exchange.begin(), "a query is pending");
    }

    #[test]
    fn own_answer_is_used_if_it_is_as_new_or_was_equal_at_its_revision() {
        let exchange = Exchange::default();
        let uses_own = |(revision, fingerprint)| exchange.newer_than(Revision::new(revision), fingerprint).is_none();
        exchange.end(Some(response((5, 7))));
        assert_eq!(
            [(1, 0), (2, 7), (2, 0), (3, 0), (5, 0)].map(uses_own),
            [false, true, true, false, true]
        );
        exchange.end(Some(response((6, 8))));
        assert!(!uses_own((2, 7)));
    }
}
