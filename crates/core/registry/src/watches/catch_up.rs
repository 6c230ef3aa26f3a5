//! Lets watches wait until this member has caught up with the cluster.

use std::{sync::Arc, time::Duration};

use quorate_model::{Clock, Consistency, Epoch, ResetReason, ResumePoint, Revision};
use quorate_state::Rejection;
use quorate_watch::Hub;

use crate::{
    Error,
    backoff::LEADER_RETRY,
    consensus_api::ConsensusApi,
    deadline::Deadline,
    read::{ReadView, Reader, staleness},
};

/// The time for this member to reach the revision that a client requests, or that of the cluster. After that, the
/// client gets the current state, or an error and can use another member.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum staleness of a state that is sent without a barrier. It is longer than an election takes, so that new
/// watches do not wait for elections.
pub(super) const STATE_AGE_MAX: Duration = Duration::from_secs(5);

/// The start of a subscription: at the revision of the client, or with a snapshot for this reason; or an error.
pub(super) type SubscriptionStart = Result<Result<ResumePoint, ResetReason>, Error>;

/// All changes up to `revision` are at least as new as the time `as_of` on this member's clock, if it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FreshnessMark {
    as_of: Option<Duration>,
    revision: Revision,
}

/// Waits until this member and its hub have caught up with the cluster.
#[derive(Debug, Clone)]
pub(super) struct CatchUp<Q> {
    reader: Reader<Q>,
    hub: Hub,
    clock: Arc<dyn Clock>,
}

// === impl CatchUp ===

impl<Q: ConsensusApi> CatchUp<Q> {
    pub(super) fn new(reader: Reader<Q>, hub: Hub, clock: Arc<dyn Clock>) -> Self {
        Self { reader, hub, clock }
    }

    /// Whether a snapshot of the current state can be sent without a barrier.
    pub(super) fn is_current(&self) -> bool {
        let ReadView { state, staleness } = self.reader.current_view();
        let (epoch, _) = self.hub.position();
        // Readers are ahead of the hub, which may not know the epoch of its progress markers yet.
        state.cluster().is_some() && epoch != Epoch::ZERO && staleness.is_some_and(|age| age <= STATE_AGE_MAX)
    }

    /// Waits until this member has caught up with the cluster. Without a quorum, the current state is used, as for
    /// stale reads: progress markers report its staleness.
    pub(super) async fn wait_until_current(self) -> SubscriptionStart {
        let result = self.reader.barrier(&self.deadline()).await;
        (self.wait_for_hub().await).map_err(|error| result.err().unwrap_or(error))?;
        Ok(Err(ResetReason::New))
    }

    /// Waits until the hub has the state that readers see, and so the epoch for its progress markers.
    async fn wait_for_hub(&self) -> Result<(), Error> {
        let ReadView { state, .. } = self.reader.current_view();
        // Without an epoch, the client could not resume.
        state.cluster().ok_or(Error::Rejected(Rejection::NotBootstrapped))?;
        let revision = state.revision();
        drop(state);
        self.hub.wait_processed(revision).await;
        Ok(())
    }

    /// Waits until this member has reached a revision that the client received from another one.
    pub(super) async fn wait_for_revision(self, from: ResumePoint) -> SubscriptionStart {
        let consistency = Consistency::AtLeast {
            epoch: from.epoch,
            revision: from.revision,
        };
        let start = match self.reader.read(consistency, &self.deadline()).await {
            Ok(_) => Ok(from),
            Err(Error::EpochMismatch { .. }) => Err(ResetReason::Epoch),
            Err(Error::RevisionAhead { .. }) => Err(ResetReason::Ahead),
            Err(error) => return Err(error),
        };
        self.wait_for_hub().await?;
        Ok(start)
    }

    /// Waits until the hub contains everything that was acknowledged before the call.
    pub(super) async fn confirm_freshness(self) -> FreshnessMark {
        let mut backoff = LEADER_RETRY;
        loop {
            match self.reader.barrier(&self.deadline()).await {
                Ok(()) => return self.hub_freshness().await,
                // This member is shutting down, which ends the stream.
                Err(Error::Stopping { .. }) => std::future::pending().await,
                // There is no quorum. Retry until there is one.
                Err(_) => backoff.wait().await,
            }
        }
    }

    /// Waits until the hub contains the state that readers see, so that progress markers can report its staleness.
    pub(super) async fn hub_freshness(self) -> FreshnessMark {
        let mark = self.freshness_mark();
        self.hub.wait_processed(mark.revision).await;
        mark
    }

    /// The freshness of the current view.
    pub(super) fn freshness_mark(&self) -> FreshnessMark {
        // The order matters: the view contains everything up to this time.
        let as_of = self.reader.fresh_as_of();
        let revision = self.reader.current_view().state.revision();
        FreshnessMark { as_of, revision }
    }

    /// The maximum staleness of a revision, if it is known.
    pub(super) fn staleness(&self, revision: Revision, mark: FreshnessMark) -> Option<Duration> {
        let as_of = mark.as_of.filter(|_| revision >= mark.revision)?;
        Some(staleness(as_of, self.clock.now()))
    }

    fn deadline(&self) -> Deadline {
        Deadline::after(Arc::clone(&self.clock), CATCH_UP_TIMEOUT)
    }
}
