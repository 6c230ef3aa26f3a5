//! Waits for the propagation of writes.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_consensus::{PropagationHandler, PropagationQuery};
use quorate_watch::WrittenScope;

use crate::{CallerRegistry, Header, Propagation, Registry, propagation::PropagationService};

// === impl Registry ===

impl Registry {
    /// The handler for propagation queries of other members, for the peer listener.
    pub fn propagation_handler(&self) -> Arc<dyn PropagationHandler> {
        let local = self.shared.propagation.local().clone();
        Arc::new(PropagationService::new(local, self.shared.tasks.clone()))
    }
}

// === impl CallerRegistry ===

impl CallerRegistry {
    /// Waits until all members and watchers have applied a write, for `wait` at most. Returns the progress. `written`
    /// is the response header of the write, and `scope` the scope of its changes.
    ///
    /// It returns no error, because the write is done: members that cannot be reached are reported as laggards.
    #[boxed]
    pub async fn await_propagation(
        &self,
        scope: WrittenScope,
        written: &Header,
        wait: Duration,
        time_left: Duration,
    ) -> Propagation {
        let write = PropagationQuery {
            scope,
            epoch: written.epoch,
            revision: written.revision,
            waiting_elsewhere: Vec::new(),
        };
        self.shared
            .propagation
            .wait(self.caller_key(), &write, wait, time_left)
            .await
    }
}
