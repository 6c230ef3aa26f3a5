//! Log lines about peers that do not respond in time, with the settings that allow for a slow network.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_model::MemberLabel;
use tokio::time::Instant;

/// Minimum time between two log lines about one peer: elections and heartbeats may fail several times a second, for
/// hours.
const LOGGED_EVERY: Duration = Duration::from_secs(600);

/// The time of the last line about each peer. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct SlowPeers(Arc<Mutex<BTreeMap<u64, Instant>>>);

// === impl SlowPeers ===

impl SlowPeers {
    /// Logs that `member` has not responded to a `request` within its time limit, unless that was logged recently.
    pub(super) fn note_timeout(&self, member: &MemberLabel, request: &'static str, limit: Duration) {
        if self.is_due(member.id()) {
            tracing::warn!(
                member = member.id(),
                name = member.name(),
                request,
                limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
                "a member did not respond in time: if the round trip to it takes that long, raise heartbeat_ms, \
                 election_timeout_min_ms and election_timeout_max_ms on all members"
            );
        }
    }

    fn is_due(&self, member: u64) -> bool {
        let mut logged = self.0.lock();
        if logged.get(&member).is_some_and(|at| at.elapsed() < LOGGED_EVERY) {
            return false;
        }
        logged.insert(member, Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_slow_peer_is_logged_once_per_interval() {
        let peers = SlowPeers::default();
        assert!(peers.is_due(2));
        assert!(!peers.is_due(2));
        assert!(peers.is_due(3));
        advance(LOGGED_EVERY).await;
        assert!(peers.is_due(2));
    }
}
