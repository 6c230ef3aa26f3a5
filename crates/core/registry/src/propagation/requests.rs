//! Waits for the propagation of writes.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_model::{AnyOverrideTarget, NamespaceName, OverrideTarget, Propagate, ServiceKey, WatchScope};
use quorate_peers::{PropagationHandler, PropagationQuery};
use quorate_watch::WrittenScope;

use crate::{Cache, CallerRegistry, Header, Propagation, Registry, propagation::PropagationService};

// === impl Registry ===

impl Registry {
    /// The handler for propagation queries of other members, for the peer listener.
    pub fn propagation_handler(&self) -> Arc<dyn PropagationHandler> {
        let local = self.shared.propagation.local().clone();
        Arc::new(PropagationService::new(local, self.shared.tasks.clone()))
    }
}

// === impl PropagationRequests ===

/// The barrier of writes, and the cached responses that it waits for.
#[derive(Debug, Clone, Copy)]
pub struct PropagationRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The barrier of writes, and the cached responses that it waits for.
    pub fn propagation(&self) -> PropagationRequests<'_> {
        PropagationRequests { registry: self }
    }
}

impl PropagationRequests<'_> {
    /// The watchers that a change of an override waits for. That of a copy does not concern mirrors.
    pub fn scope_of_override(self, target: &AnyOverrideTarget) -> WrittenScope {
        let scope = WatchScope::from(target);
        let state = self.registry.shared.consensus.view();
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
        let barrier = &self.registry.shared.propagation;
        barrier
            .wait(self.registry.caller_key(), &write, wait.as_duration(), time_left)
            .await
    }

    /// Records that the caller caches the instances of a service, so that writes wait for that cache.
    pub fn record_cached(self, service: &ServiceKey, cache: Cache) {
        let local = self.registry.shared.propagation.local();
        let exists = || self.registry.shared.consensus.view().service(service).is_some();
        local
            .caches()
            .add_service(service, cache, self.registry.shared.clock.now(), exists);
        local.client_bound().add(cache.time);
    }

    /// The same for the readable services that have this name in any letter case.
    pub fn record_cached_in_any_case(self, service: &ServiceKey, cache: Cache) {
        let state = self.registry.shared.consensus.view();
        let readable = self.registry.grants(&state).readable();
        for found in state.services_in_any_case(&service.namespace, &service.service) {
            if readable.contains(found.key()) {
                self.record_cached(found.key(), cache);
            }
        }
    }

    /// The same for all readable services of a namespace.
    pub fn record_cached_namespace(self, namespace: &NamespaceName, cache: Cache) {
        let local = self.registry.shared.propagation.local();
        let readable = self.registry.grants(&self.registry.shared.consensus.view()).readable();
        if readable.reaches(namespace) {
            local
                .caches()
                .add_namespace((namespace.clone(), readable), cache, self.registry.shared.clock.now());
            local.client_bound().add(cache.time);
        }
    }
}
