//! Checks that requests of the leader arrive at this member. With a wrong advertised address, a member can reach the
//! leader, but receives no log entries. It must not become ready.

use std::time::Duration;

/// A warning is logged after this time without requests of the leader.
const UNREACHED_MAX: Duration = Duration::from_secs(5);

/// The last arrival of requests of the leader.
#[derive(Debug)]
pub(crate) struct LeaderRequests {
    last: Option<Duration>,
    /// The last arrival, or the start of this member if there was none.
    since: Duration,
    is_logged: bool,
}

// === impl LeaderRequests ===

impl LeaderRequests {
    pub(crate) fn new(started_at: Duration) -> Self {
        Self {
            last: None,
            since: started_at,
            is_logged: false,
        }
    }

    /// Records that requests of the leader arrive.
    pub(crate) fn note(&mut self, now: Duration) {
        self.last = Some(now);
        self.since = now;
        self.is_logged = false;
    }

    /// Whether requests have been missing for so long that a warning is due.
    pub(crate) fn is_overdue(&self, now: Duration) -> bool {
        now.saturating_sub(self.since) >= UNREACHED_MAX
    }

    /// Logs once that the leader responds to this member, but does not reach it.
    pub(crate) fn warn(&mut self) {
        if !std::mem::replace(&mut self.is_logged, true) {
            tracing::warn!(
                "this member reaches the leader, and the leader does not reach this member: check `advertise_peer`"
            );
        }
    }

    /// Limits the freshness to the last arrival of the leader's requests.
    pub(crate) fn limit_freshness(&self, fresh_as_of: Option<Duration>) -> Option<Duration> {
        Some(fresh_as_of?.min(self.last?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: Duration = Duration::from_secs(100);

    #[test]
    fn member_that_the_leader_never_reached_is_never_fresh() {
        let mut requests = LeaderRequests::new(T0);
        assert_eq!(requests.limit_freshness(Some(T0)), None);
        requests.note(T0);
        assert_eq!(requests.limit_freshness(Some(T0)), Some(T0));
        assert_eq!(requests.limit_freshness(None), None);
    }

    #[test]
    fn freshness_ends_when_the_leader_last_reached_the_member() {
        let (mut requests, later) = (LeaderRequests::new(T0), T0 + UNREACHED_MAX);
        requests.note(T0);
        assert_eq!(requests.limit_freshness(Some(later)), Some(T0));
        assert!(requests.is_overdue(later) && !requests.is_overdue(T0));
        requests.note(later);
        assert_eq!(requests.limit_freshness(Some(later)), Some(later));
        assert!(!requests.is_overdue(later));
    }
}
