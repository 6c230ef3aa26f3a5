//! Propagation barrier: waits until every member and watcher has applied a write.
//!
//! The member that handled the write queries all members, including itself, in rounds. Each of them waits until it has
//! applied the write, and until the sessions that watch the affected services have acknowledged it. Then it returns the
//! sessions that have not. Such a session may have resumed at another member, even if its old stream still seems to be
//! connected. Therefore the next round queries all members for it.
//!
//! A client that cannot acknowledge delays a write for a fixed time, see [`quorate_model::client_bounds`]: each member reports its
//! disconnected sessions and the caches of its clients until their bounds are over, and a member that is silent or has
//! restarted counts for the longest bound in the cluster.
//!
//! After a successful barrier, only these clients can still use the old state:
//!
//! - Clients that have been out of reach for longer than their bound, and the clients of such members.
//! - Clients that cache for longer than their bound, poll over HTTP or gRPC, or have yet to apply the response to a
//!   blocking query of the Consul API.
//! - An xDS client whose connection a proxy has closed, because it looks as if it had exited.

mod barrier;
mod caches;
mod client_bound;
mod contacts;
mod local_progress;
mod progress;
pub(crate) mod requests;
mod service;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_consensus::Consensus;
use quorate_model::{MemberId, Revision, SessionId};
use quorate_peers::PeerClient;
use quorate_peers::{PropagationQuery, PropagationStatus};
use quorate_watch::{AckStatus, Hub, WrittenScope};
use tokio::sync::watch;

use crate::{consensus_api::ConsensusApi, deadline::Deadline};

pub(crate) use barrier::PropagationBarrier;
pub use caches::Cache;
pub use client_bound::OrderlyStop;
pub(crate) use local_progress::LocalProgress;
pub use quorate_watch::LaggingSession;
pub(crate) use service::PropagationService;

/// The watch sessions of this member.
pub(crate) trait WatchSessions: Clone + Send + Sync + 'static {
    /// Waits until progress markers for `revision` can be sent.
    fn reached(&self, revision: Revision) -> impl Future<Output = ()> + Send;

    /// Requests a progress marker for each session that watches any of `scope` and has not acknowledged `revision`.
    fn request_progress(&self, scope: &WrittenScope, revision: Revision);

    /// The sessions that watch any of `scope`: which ones have acknowledged `revision`, and which have not. `elsewhere`
    /// contains sessions that have not acknowledged it at other members; those that have resumed here and acknowledged
    /// it are reported as well.
    fn progress(&self, scope: &WrittenScope, revision: Revision, elsewhere: &[SessionId]) -> AckStatus;

    /// Changes when a session acknowledges a revision, opens, closes or disconnects.
    fn session_changes(&self) -> watch::Receiver<u64>;
}

/// The members of the cluster, and queries to them.
pub(crate) trait PropagationPeers: Clone + Send + Sync + 'static {
    /// The id of this member.
    fn own_id(&self) -> MemberId;

    /// All members, including this one, each with whether any member hears it.
    fn members(&self) -> Vec<(MemberId, bool)>;

    /// See [`PeerClient::await_propagation`].
    fn query(
        &self,
        member: MemberId,
        query: &PropagationQuery,
        wait_max: Duration,
        time_left: Duration,
    ) -> impl Future<Output = Result<PropagationStatus, String>> + Send;
}

/// The propagation of a write. All members and sessions that are not listed have applied it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Propagation {
    /// The members and sessions that have not applied it. A long list is truncated.
    pub laggards: Vec<Laggard>,
    /// The number of laggards, including those that the list omits.
    pub laggard_count: usize,
    /// The number of sessions that have acknowledged the write.
    pub acknowledged: usize,
    /// The members and sessions that were out of reach for longer than their bounds. A long list is truncated.
    pub skipped: Vec<Laggard>,
}

/// A member or a session that has not applied the write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Laggard {
    /// The member, or the one that the session is connected to.
    pub member: MemberId,
    /// The session; absent if the member itself lags behind.
    pub session: Option<LaggingSession>,
    /// The reason.
    pub problem: String,
}

// === impl Hub ===

impl WatchSessions for Hub {
    async fn reached(&self, revision: Revision) {
        Hub::wait_processed(self, revision).await;
    }

    fn request_progress(&self, scope: &WrittenScope, revision: Revision) {
        self.request_progress(scope, revision);
    }

    fn progress(&self, scope: &WrittenScope, revision: Revision, elsewhere: &[SessionId]) -> AckStatus {
        Hub::ack_status(self, scope, revision, elsewhere)
    }

    fn session_changes(&self) -> watch::Receiver<u64> {
        self.acknowledgements()
    }
}

// === impl Consensus ===

impl PropagationPeers for Consensus {
    fn own_id(&self) -> MemberId {
        self.identity().member_id
    }

    fn members(&self) -> Vec<(MemberId, bool)> {
        self.status()
            .members
            .iter()
            .map(|it| (it.id, self.monitoring().hears(it.id)))
            .collect()
    }

    async fn query(
        &self,
        member: MemberId,
        query: &PropagationQuery,
        wait_max: Duration,
        time_left: Duration,
    ) -> Result<PropagationStatus, String> {
        PeerClient::new(self)
            .await_propagation(member, query, wait_max, time_left)
            .await
    }
}
