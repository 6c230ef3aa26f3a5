//! Checks liveness: while a majority of the voters is fully connected, writes resume within a bound.

use std::time::Duration;

/// Longest time without an acknowledged write while a majority is connected: the leases of the leader and its
/// followers, two elections, and the deadlines of clients that still call the old leader.
pub(crate) const OUTAGE_MAX: Duration = Duration::from_secs(8);

/// Tracks the longest time without writes that no fault explains.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    /// Last time at which a write was acknowledged or no majority was connected.
    idle_since: Duration,
    longest: Duration,
}

// === impl Liveness ===

impl Liveness {
    /// Call when a write was acknowledged, or while no majority is connected.
    pub(crate) fn reset(&mut self, now: Duration) {
        self.idle_since = now;
    }

    /// Counts the time since the last reset.
    pub(crate) fn update(&mut self, now: Duration) {
        self.longest = self.longest.max(now.saturating_sub(self.idle_since));
    }

    /// Longest time without writes, in milliseconds.
    pub(crate) fn longest_ms(&self) -> u64 {
        u64::try_from(self.longest.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let Self { longest, .. } = self;
        (*longest > OUTAGE_MAX)
            .then(|| format!("no write for {longest:?} while a majority of the voters was connected"))
    }
}

/// Whether `size` of the `hosts` are connected with each other, if the links in `cut` are broken.
pub(crate) fn are_connected(hosts: &[usize], cut: &[(usize, usize)], size: usize) -> bool {
    if hosts.len() < size {
        return false;
    }
    let broken = cut
        .iter()
        .find(|(one, other)| hosts.contains(one) && hosts.contains(other));
    let Some((one, other)) = broken else {
        return true;
    };
    // Only one end of a broken link can belong to the group.
    [one, other].into_iter().any(|excluded| {
        let rest: Vec<_> = hosts.iter().copied().filter(|host| host != excluded).collect();
        are_connected(&rest, cut, size)
    })
}
