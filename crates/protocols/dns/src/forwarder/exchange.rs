//! The state of one forwarded question.

use std::time::Duration;

use quorate_registry::DnsResponse;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

/// A question is forwarded once in this time, unless the own answer changes.
const FORWARD_INTERVAL: Duration = Duration::from_secs(1);

/// Clients do not wait while the last response is younger. The state of a ready member may be older.
const CURRENT_FOR: Duration = Duration::from_secs(3);

/// An older message is requested again: its fingerprint does not cover the addresses of host names.
const MESSAGE_AGE_MAX: Duration = Duration::from_secs(10);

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
    /// The arrival of its message; none if the response has only confirmed the own answer.
    received_at: Option<Instant>,
    /// The fingerprint of the own answer at the last query.
    own: u64,
    /// The time and the own fingerprint of the last query that has succeeded.
    confirmed: Option<(Instant, u64)>,
}

// === impl Exchange ===

impl Exchange {
    pub(super) fn is_due(&self, own: u64) -> bool {
        self.0.borrow().is_due(own)
    }

    pub(super) fn is_current(&self, own: u64) -> bool {
        let confirmed = self.0.borrow().confirmed;
        confirmed.is_some_and(|(at, fingerprint)| fingerprint == own && at.elapsed() < CURRENT_FOR)
    }

    /// Treats the queries before `time` as old.
    pub(super) fn expire_before(&self, time: Instant) {
        self.0.send_if_modified(|state| {
            state.confirmed.take_if(|(at, _)| *at < time);
            state.forwarded_at.take_if(|at| *at < time && !state.is_pending);
            false
        });
    }

    /// Whether no query has succeeded lately.
    pub(crate) fn is_old(&self) -> bool {
        (self.0.borrow().confirmed).is_none_or(|(at, _)| at.elapsed() >= CURRENT_FOR)
    }

    pub(crate) fn has_answer(&self, fingerprint: u64) -> bool {
        (self.0.borrow().newest.as_ref()).is_some_and(|it| it.fingerprint == fingerprint)
    }

    /// Whether the question has had a slot lately.
    pub(super) fn is_recent(&self) -> bool {
        self.0
            .borrow()
            .forwarded_at
            .is_some_and(|at| at.elapsed() < 2 * CURRENT_FOR)
    }

    /// Returns the known fingerprints if the caller has to forward the query.
    pub(super) fn begin(&self, own: u64) -> Option<Vec<u64>> {
        let mut known = None;
        self.0.send_modify(|state| {
            if state.is_due(own) {
                (state.forwarded_at, state.is_pending, state.own) = (Some(Instant::now()), true, own);
                let is_recent = state.received_at.is_some_and(|at| at.elapsed() < MESSAGE_AGE_MAX);
                let recent = state.newest.iter().filter(|_| is_recent);
                known = Some(recent.map(|it| it.fingerprint).chain([own]).collect());
            }
        });
        known
    }

    pub(super) fn end(&self, response: Option<DnsResponse>) {
        self.0.send_modify(|state| {
            state.is_pending = false;
            let Some(new) = response else { return };
            state.confirmed = state.forwarded_at.zip(Some(state.own));
            match &mut state.newest {
                Some(old) if old.revision > new.revision => {}
                Some(old) if old.fingerprint == new.fingerprint && new.message.is_empty() => {
                    old.revision = new.revision;
                }
                _ => (state.received_at, state.newest) = ((!new.message.is_empty()).then(Instant::now), Some(new)),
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

    /// The newest response, unless that has only confirmed the own answer.
    pub(crate) fn newest(&self) -> Option<DnsResponse> {
        self.0.borrow().newest.clone().filter(|it| !it.message.is_empty())
    }

    pub(super) fn memory(&self) -> usize {
        OVERHEAD_LEN + self.0.borrow().newest.as_ref().map_or(0, |it| it.message.len())
    }
}

// === impl State ===

impl State {
    fn is_due(&self, own: u64) -> bool {
        let has_lost_answer = own != self.own && self.received_at.is_none();
        !self.is_pending && (has_lost_answer || self.forwarded_at.is_none_or(|at| at.elapsed() >= FORWARD_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::Revision;
    use tokio::time::advance;

    use super::*;

    fn response((revision, fingerprint, message): (u64, u64, &'static str)) -> DnsResponse {
        DnsResponse {
            message: message.into(),
            revision: Revision::new(revision),
            fingerprint,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn response_from_before_a_pause_is_old_and_requested_again() {
        let exchange = Exchange::default();
        exchange.begin(0);
        exchange.end(Some(response((5, 1, "a"))));
        exchange.expire_before(Instant::now());
        assert!(exchange.is_current(0) && !exchange.is_due(0));
        advance(Duration::from_millis(1)).await;
        exchange.expire_before(Instant::now());
        assert!(exchange.is_old() && exchange.is_due(0));
        assert_eq!(exchange.newest(), Some(response((5, 1, "a"))));
    }

    #[tokio::test(start_paused = true)]
    async fn exchange_is_paced_and_keeps_its_newest_response() {
        let exchange = Exchange::default();
        for (known, received, kept) in [
            (vec![0], Some((5, 1, "a")), Some((5, 1, "a"))),
            (vec![1, 0], None, Some((5, 1, "a"))),
            (vec![1, 0], Some((4, 2, "b")), Some((5, 1, "a"))),
            (vec![1, 0], Some((6, 1, "")), Some((6, 1, "a"))),
            (vec![1, 0], Some((7, 0, "")), None),
            (vec![0], Some((8, 2, "b")), Some((8, 2, "b"))),
        ] {
            assert_eq!(exchange.begin(0), Some(known));
            exchange.end(received.map(response));
            assert_eq!(exchange.newest(), kept.map(response));
            assert_eq!((exchange.is_due(0), exchange.is_due(9)), (false, kept.is_none()));
            advance(FORWARD_INTERVAL).await;
        }
        assert!(exchange.is_current(0) && !exchange.is_current(9));
        advance(MESSAGE_AGE_MAX).await;
        assert!(!exchange.is_current(0));
        assert_eq!(exchange.begin(0), Some(vec![0]));
        advance(FORWARD_INTERVAL).await;
        assert_eq!(exchange.begin(0), None, "a query is pending");
    }
}
