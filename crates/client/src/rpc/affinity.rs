//! Keeps a client that rarely writes on one connection.
//!
//! A large fleet would exceed the connection limits of the leader and of the first endpoint. So the streams of a client
//! share one random member, its calls follow them, and its other connections are closed.

use std::{sync::Arc, time::Duration};

use parking_lot::MutexGuard;
use quorate_model::MemberAddress;
use tokio::time::{Instant, sleep};

use super::{MemberChannel, RequestKind, RpcClient, freshness::is_current};

/// A client is busy if it keeps writing more often than once in this interval.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The writes at once that do not make a client busy: enough for a lease and the registrations of a process.
const BURST_MAX: u32 = 8;

/// The time without requests after which a further connection is closed, and the interval of that check.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The time after which the calls of a client without streams first move. Short-lived clients keep their endpoint.
const FIRST_MOVE_AFTER: Duration = Duration::from_secs(30);

/// The shortest time between further moves, as for watches. Without them, a restarted member would get no clients.
const MOVE_INTERVAL: Duration = Duration::from_secs(600);

/// The time that a member has to connect and to respond before a move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);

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

    /// Keeps the calls of a client without streams on one connection to a random member.
    pub(crate) async fn balance_without_end(&self) {
        let mut move_at = Instant::now() + FIRST_MOVE_AFTER;
        loop {
            sleep(self.up_to_twice(IDLE_MAX)).await;
            self.disconnect_further_members();
            if move_at <= Instant::now() {
                self.move_calls().await;
                move_at = self.next_move();
            }
        }
    }

    /// Returns the time of the next move to a random member.
    pub(crate) fn next_move(&self) -> Instant {
        Instant::now() + self.up_to_twice(MOVE_INTERVAL)
    }

    /// Prefers a random member, and returns it. It has to prove to be current first, so that no renewal waits for an
    /// address that this client cannot reach.
    pub(crate) async fn move_calls(&self) -> Option<Arc<MemberChannel>> {
        let members = self.members.by_preference(false);
        let member = members.into_iter().max_by_key(|_| self.random())?;
        let header = member.request_header(MOVE_TIMEOUT).await.ok().flatten()?;
        if !is_current(header.staleness_ms) || self.members.check_cluster(&member, header.cluster_id).is_err() {
            return None;
        }
        self.members.prefer(&member);
        self.affinity().stream_member = Some(member.address().clone());
        Some(member)
    }

    fn disconnect_further_members(&self) {
        let further = self.members.by_preference(false).into_iter().skip(1);
        for channel in further.chain(self.spare_channels()) {
            channel.disconnect_if_idle(IDLE_MAX);
        }
    }

    fn up_to_twice(&self, time: Duration) -> Duration {
        time + Duration::from_millis(self.random() % (time.as_secs() * 1_000))
    }

    pub(super) fn affinity(&self) -> MutexGuard<'_, Affinity> {
        self.affinity.lock()
    }
}

#[cfg(test)]
mod tests;
