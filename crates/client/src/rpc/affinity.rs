//! Keeps a client that rarely writes on one connection.
//!
//! A large fleet would exceed the connection limits of the leader and of the first endpoint. So the streams of a client
//! share one random member, its calls follow them, and its other connections are closed.

use std::{
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_model::MemberAddress;
use tokio::time::Instant;

use super::{MemberChannel, RequestKind, RpcClient};

/// A client is busy if it keeps writing more often than once in this interval.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The writes at once that do not make a client busy: enough for a lease and the registrations of a process.
const BURST_MAX: u32 = 8;

/// The time without requests after which a further connection is closed, and the interval of that check.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The member for the streams of a client, and its rate of writes.
#[derive(Debug, Default)]
pub(super) struct Affinity {
    /// The member that was last chosen for a stream.
    pub(super) stream_member: Option<MemberAddress>,
    /// A leaky bucket: each write postpones this time by [`WRITE_INTERVAL`].
    writes_drained_at: Option<Instant>,
    /// The last check for idle connections.
    checked_at: Option<Instant>,
}

// === impl Affinity ===

impl Affinity {
    pub(super) fn count_write(&mut self) {
        let level = (self.write_level() + WRITE_INTERVAL).min(WRITE_INTERVAL * BURST_MAX * 2);
        self.writes_drained_at = Some(Instant::now() + level);
    }

    fn write_level(&self) -> Duration {
        self.writes_drained_at
            .map_or(Duration::ZERO, |at| at.duration_since(Instant::now()))
    }

    fn claim_check(&mut self) -> bool {
        let is_due = self.checked_at.get_or_insert_with(Instant::now).elapsed() >= IDLE_MAX;
        if is_due {
            self.checked_at = Some(Instant::now());
        }
        is_due
    }
}

// === impl RpcClient ===

impl RpcClient {
    /// Whether a request goes to the leader first.
    pub(super) fn prefers_leader(&self, kind: RequestKind) -> bool {
        match kind {
            RequestKind::Read | RequestKind::Lookup => false,
            // A follower could forward it to a leader that hangs, and its outcome would be unknown.
            RequestKind::Write => true,
            RequestKind::IdempotentWrite => self.affinity().write_level() > WRITE_INTERVAL * BURST_MAX,
        }
    }

    /// Lets the next stream choose a random member.
    pub(crate) fn forget_stream_member(&self) {
        self.affinity().stream_member = None;
    }

    /// If `member` has a single stream, chooses another member with streams for it, and for further ones.
    pub(crate) fn join_other_streams(&self, member: &MemberChannel) -> Option<Arc<MemberChannel>> {
        if member.streams() > 1 {
            return None;
        }
        let mut others = self.members.by_preference(false).into_iter();
        let other = others.find(|it| it.address() != member.address() && it.streams() > 0 && !it.is_cooling_down())?;
        self.affinity().stream_member = Some(other.address().clone());
        Some(other)
    }

    /// Records that a stream shows `member` to be current. Periodically moves calls to it, and closes idle connections.
    pub(crate) fn stream_succeeded(&self, member: &MemberChannel) {
        if !self.affinity().claim_check() {
            return;
        }
        let channels = self.members.by_preference(false);
        if !member.is_cooling_down() && channels.first().is_some_and(|first| first.streams() == 0) {
            self.members.prefer(member);
        }
        for channel in channels.into_iter().chain(self.spare_channels()) {
            channel.disconnect_if_idle(IDLE_MAX);
        }
    }

    pub(super) fn affinity(&self) -> MutexGuard<'_, Affinity> {
        self.affinity.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
