//! The writes that the cluster has refused, and when they are repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_client::{Error, Reason};
use quorate_model::InstanceKey;
use tokio::time::Instant;

use super::PASS_INTERVAL;

/// The longest time until a refused write is repeated. It doubles from [`PASS_INTERVAL`] on.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(16);

/// The last refusal of each instance, until a write of it succeeds.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<InstanceKey, Refusal>);

/// A write that the cluster has refused.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) reason: Option<Reason>,
    pub(super) message: String,
    delay: Duration,
    at: Instant,
}

impl Refusal {
    pub(super) fn is_denial(&self) -> bool {
        matches!(self.reason, Some(Reason::PermissionDenied | Reason::Unauthenticated))
    }
}

/// Whether an error concerns one instance, and not the connection or the leases.
pub(super) fn is_refusal(error: &Error) -> bool {
    let is_permanent = matches!(
        error,
        Error::Refused { .. } | Error::AccessDenied { .. } | Error::InvalidArgument { .. }
    );
    // A read-only cluster refuses registrations, and still accepts results and deregistrations.
    let is_permanent = is_permanent || error.reason() == Some(Reason::ReadOnly);
    is_permanent && !matches!(error.reason(), Some(Reason::LeaseNotFound | Reason::LeaseLapsed))
}

/// Whether the cluster refuses only growth, and still accepts results.
pub(super) fn is_limit(reason: Option<Reason>) -> bool {
    matches!(reason, Some(Reason::LimitExceeded | Reason::ReadOnly))
}

impl Refusals {
    pub(super) fn get(&self, key: &InstanceKey) -> Option<&Refusal> {
        self.0.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&InstanceKey, &Refusal)> {
        self.0.iter()
    }

    /// Returns whether the refusal differs from the last one of the instance.
    pub(super) fn record(&mut self, key: &InstanceKey, reason: Option<Reason>, message: &str, ttl: Duration) -> bool {
        // These refusals contain a usage, which changes between attempts.
        let is_same_limit = |earlier: &Refusal| is_limit(reason) && earlier.reason == reason;
        let earlier = self
            .0
            .get(key)
            .filter(|earlier| earlier.message == message || is_same_limit(earlier));
        let is_new = earlier.is_none();
        // An id has to be taken over between a missed renewal and the lapse.
        let delay_max = (ttl / 6).clamp(PASS_INTERVAL, REFUSAL_DELAY_MAX);
        let refusal = Refusal {
            reason,
            message: message.to_owned(),
            delay: earlier.map_or(PASS_INTERVAL, |earlier| delay_max.min(earlier.delay * 2)),
            at: Instant::now(),
        };
        self.0.insert(key.clone(), refusal);
        is_new
    }

    pub(super) fn remove(&mut self, key: &InstanceKey) {
        self.0.remove(key);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Whether the next write of the instance has to wait.
    pub(super) fn is_delayed(&self, key: &InstanceKey) -> bool {
        self.0.get(key).is_some_and(|it| it.at.elapsed() < it.delay)
    }

    pub(super) fn delayed(&self) -> BTreeSet<InstanceKey> {
        self.0.keys().filter(|key| self.is_delayed(key)).cloned().collect()
    }

    /// An instance that the token may not write.
    pub(super) fn denied(&self) -> Option<&InstanceKey> {
        self.0.iter().find(|(_, it)| it.is_denial()).map(|(key, _)| key)
    }
}
