//! Waits for the propagation of writes.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_consensus::{PropagationHandler, PropagationQuery};
use quorate_model::{AnyOverrideTarget, OverrideTarget, Propagate, WatchScope};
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
    /// The watchers that a change of an override waits for. That of a copy does not concern mirrors.
    pub fn scope_of_override(&self, target: &AnyOverrideTarget) -> WrittenScope {
        let (scope, state) = (WatchScope::from(target), self.shared.consensus.view());
        if let AnyOverrideTarget::InstanceOrZone(OverrideTarget::Disable { key } | OverrideTarget::Weight { key }) =
            target
            && state.instance(key).is_some_and(|it| it.origin().is_some())
            && let WatchScope::Service(service) = &scope
        {
            return WrittenScope::Copies(service.clone());
        }
        scope.into()
    }

    /// Waits until all members and watchers have applied a write, for `wait` at most. Returns the progress. `written`
    /// is the response header of the write, and `scope` the scope of its changes.
    ///
    /// It returns no error, because the write is done: members that cannot be reached are reported as laggards.
    #[boxed]
    pub async fn await_propagation(
        &self,
        scope: WrittenScope,
        written: &Header,
        wait: Propagate,
        time_left: Duration,
    ) -> Propagation {
        let write = PropagationQuery {
            scope,
            epoch: written.epoch,
            revision: written.revision,
            waiting_elsewhere: Vec::new(),
        };
        let barrier = self.shared.propagation.skipping_long_missing(wait.skips_long_missing());
        barrier
            .wait(self.caller_key(), &write, wait.as_duration(), time_left)
            .await
    }
}
