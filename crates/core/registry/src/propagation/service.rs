//! Handles queries of other members for the propagation of writes.

use std::{fmt, time::Duration};

use futures::future::BoxFuture;
use quorate_peers::{PropagationHandler, PropagationQuery, PropagationStatus};
use tokio::sync::oneshot;

use super::{ConsensusApi, LocalProgress, WatchSessions};
use crate::{TaskPolicy, Tasks};

/// Handles queries of other members. They arrive on the thread of raft. The sessions are checked on the runtime of the
/// other tasks, because thousands of them would block that thread.
pub(crate) struct PropagationService<Q, S> {
    local: LocalProgress<Q, S>,
    tasks: Tasks,
}

// === impl PropagationService ===

impl<Q, S> PropagationService<Q, S> {
    pub(crate) fn new(local: LocalProgress<Q, S>, tasks: Tasks) -> Self {
        Self { local, tasks }
    }
}

impl<Q: ConsensusApi, S: WatchSessions> PropagationHandler for PropagationService<Q, S> {
    fn await_propagation(&self, query: PropagationQuery, time_left: Duration) -> BoxFuture<'static, PropagationStatus> {
        let local = self.local.clone();
        let (mut sender, receiver) = oneshot::channel();
        self.tasks.spawn("propagation", TaskPolicy::Expendable, async move {
            let status = tokio::select! {
                status = local.wait(&query, time_left) => status,
                // The requester has stopped waiting.
                () = sender.closed() => return,
            };
            drop(sender.send(status));
        });
        // A member that is shutting down reports the write as not applied.
        Box::pin(async move { receiver.await.unwrap_or_default() })
    }
}

impl<Q, S> fmt::Debug for PropagationService<Q, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PropagationService").finish_non_exhaustive()
    }
}
