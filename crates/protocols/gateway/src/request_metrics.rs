//! Counts the requests of a member by protocol, method and result.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
use quorate_model::{DurationCounts, DurationHistogram};

use crate::{Operation, Protocol};

/// The requests of a member. The route tables limit the number of entries: names are never texts of clients.
#[derive(Debug, Default)]
pub(crate) struct RequestMetrics(RwLock<BTreeMap<(Protocol, &'static str), MethodMetrics>>);

/// The requests of one method over one protocol.
#[derive(Debug, Default)]
struct MethodMetrics {
    succeeded: AtomicU64,
    durations: DurationHistogram,
    /// Failures are rare, so that a lock is sufficient.
    failed: Mutex<BTreeMap<&'static str, u64>>,
}

/// The counted requests of one method over one protocol.
#[derive(Debug)]
pub struct MethodCounts {
    /// The protocol, such as `grpc`.
    pub protocol: &'static str,
    /// The name of the operation, such as `Registry.Resolve`.
    pub method: &'static str,
    /// The number of requests with each result: `ok`, or the reason of the error.
    pub results: Vec<(&'static str, u64)>,
    /// The times until the responses began.
    pub durations: DurationCounts,
}

// === impl RequestMetrics ===

impl RequestMetrics {
    /// Counts a request. `failure` is its reason, if it failed.
    pub(crate) fn record(&self, operation: Operation, duration: Duration, failure: Option<&'static str>) {
        let key = (operation.protocol, operation.name);
        if let Some(method) = self.0.read().get(&key) {
            return method.record(duration, failure);
        }
        let mut methods = self.0.write();
        methods.entry(key).or_default().record(duration, failure);
    }

    /// The methods with requests since the start, by protocol and name.
    pub(crate) fn counts(&self) -> Vec<MethodCounts> {
        let methods = self.0.read();
        let counts = methods.iter().map(|((protocol, method), metrics)| {
            let failed = metrics.failed.lock().clone();
            let succeeded = metrics.succeeded.load(Ordering::Relaxed);
            MethodCounts {
                protocol: protocol.name(),
                method,
                results: [("ok", succeeded)].into_iter().chain(failed).collect(),
                durations: metrics.durations.counts(),
            }
        });
        counts.collect()
    }
}

// === impl MethodMetrics ===

impl MethodMetrics {
    fn record(&self, duration: Duration, failure: Option<&'static str>) {
        self.durations.record(duration);
        let Some(word) = failure else {
            self.succeeded.fetch_add(1, Ordering::Relaxed);
            return;
        };
        let mut failed = self.failed.lock();
        *failed.entry(word).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Class, Effect, Reason, Requirement};

    #[test]
    fn requests_are_counted_by_protocol_method_and_result() {
        let metrics = RequestMetrics::default();
        for (protocol, failure) in [
            (Protocol::Http, None),
            (Protocol::Grpc, Some(Reason::NoLeader)),
            (Protocol::Grpc, None),
        ] {
            let operation = Operation {
                protocol,
                name: "Registry.Resolve",
                class: Class::Unary,
                requirement: Requirement::Token,
                effect: Effect::Reads,
                is_for_operators: false,
            };
            metrics.record(operation, Duration::from_millis(1), failure.map(Reason::word));
        }
        let counts = metrics.counts().into_iter();
        let found = counts.map(|counts| format!("{} {} {:?}", counts.protocol, counts.method, counts.results));
        let expected = [
            "grpc Registry.Resolve [(\"ok\", 1), (\"NO_LEADER\", 1)]",
            "http Registry.Resolve [(\"ok\", 1)]",
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
