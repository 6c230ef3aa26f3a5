//! Delays between attempts of a request to reach the leader.

use std::time::Duration;

use quorate_net::Backoff;

/// Shorter than an election, so that the request arrives soon after the new leader can serve it, and long enough not to
/// slow the election down.
pub(crate) const LEADER_RETRY: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(50));
