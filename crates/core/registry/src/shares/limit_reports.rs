//! Counts and logs the callers that reach their share of a limit.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::CallerKey;

/// The minimum time between two log lines about the same limit.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A limit that callers share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallerLimit {
    /// Requests in progress.
    Requests,
    /// Bytes of responses that the caller has not read.
    UnreadResponses,
    /// Streams of lease renewals.
    RenewalStreams,
    /// Watch streams.
    WatchStreams,
    /// Connections.
    Connections,
    /// Requests that wait for a change.
    BlockingRequests,
    /// Bytes of long requests that do not wait for memory: renewals, messages of streams, and filters of watches.
    RequestMemory,
    /// Renewals of leases that wait for the leader.
    Renewals,
    /// Bytes of the names to which xDS streams have subscribed.
    XdsNames,
    /// Distinct combinations of scope and filter in watches.
    WatchTopics,
}

/// The callers that have reached their share of a limit, for the log and the metrics.
#[derive(Debug, Default)]
pub struct LimitReports {
    by_limit: [LimitReport; CallerLimit::ALL.len()],
}

#[derive(Debug, Default)]
struct LimitReport {
    count: AtomicU64,
    logged: Mutex<Option<Instant>>,
}

// === impl CallerLimit ===

impl CallerLimit {
    /// All limits, in the order of their declaration.
    const ALL: [Self; 10] = [
        Self::Requests,
        Self::UnreadResponses,
        Self::RenewalStreams,
        Self::WatchStreams,
        Self::Connections,
        Self::BlockingRequests,
        Self::RequestMemory,
        Self::Renewals,
        Self::XdsNames,
        Self::WatchTopics,
    ];

    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::UnreadResponses => "unread_responses",
            Self::RenewalStreams => "renewal_streams",
            Self::WatchStreams => "watch_streams",
            Self::Connections => "connections",
            Self::BlockingRequests => "blocking_requests",
            Self::RequestMemory => "request_memory",
            Self::Renewals => "renewals",
            Self::XdsNames => "xds_names",
            Self::WatchTopics => "watch_topics",
        }
    }

    /// The unit of its values.
    pub(super) fn unit(self) -> &'static str {
        match self {
            Self::Requests => "requests in progress",
            Self::UnreadResponses => "bytes of unread responses",
            Self::RenewalStreams => "renewal streams",
            Self::WatchStreams => "watch streams",
            Self::Connections => "connections",
            Self::BlockingRequests => "blocking requests",
            Self::RequestMemory => "bytes of long renewals, stream messages and filters of watches",
            Self::Renewals => "renewals in progress",
            Self::XdsNames => "bytes of names in xDS streams",
            Self::WatchTopics => "different watch topics",
        }
    }
}

// === impl LimitReports ===

impl LimitReports {
    /// Records that `caller` has reached its share. Logs one line a minute for each limit.
    pub(super) fn record(&self, limit: CallerLimit, caller: CallerKey) {
        let report = &self.by_limit[limit as usize];
        report.count.fetch_add(1, Ordering::Relaxed);
        if report.is_log_due() {
            let exception = if limit == CallerLimit::Connections {
                ", or for DNS its oldest connections are closed"
            } else {
                ""
            };
            tracing::warn!(
                %caller,
                limit = limit.name(),
                "a caller has reached its share of a limit: its further requests are refused{exception}"
            );
        }
    }

    /// How many requests, streams or connections were refused, by limit.
    pub fn counts(&self) -> impl Iterator<Item = (CallerLimit, u64)> {
        let counts = self.by_limit.iter().map(|report| report.count.load(Ordering::Relaxed));
        CallerLimit::ALL.into_iter().zip(counts)
    }
}

// === impl LimitReport ===

impl LimitReport {
    fn is_log_due(&self) -> bool {
        let mut logged = self.logged.lock();
        let is_due = logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL);
        if is_due {
            *logged = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_limit_is_logged_once_a_minute() {
        let reports = LimitReports::default();
        let [requests, streams, ..] = &reports.by_limit;
        assert!(requests.is_log_due() && streams.is_log_due());
        assert!(!requests.is_log_due());
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(requests.is_log_due());
    }

    #[test]
    fn limits_are_counted_separately() {
        let reports = LimitReports::default();
        for (index, limit) in CallerLimit::ALL.into_iter().enumerate() {
            (0..=index).for_each(|_| reports.record(limit, CallerKey::Unknown));
        }
        let counts: Vec<_> = reports.counts().collect();
        let expected: Vec<_> = CallerLimit::ALL.into_iter().zip(1..).collect();
        assert_eq!(counts, expected);
    }
}
