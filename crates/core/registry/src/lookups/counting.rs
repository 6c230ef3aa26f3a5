//! Counts the lookups of a caller.

use quorate_model::{NamespaceName, Owner, ServiceKey, VersionRequirement, WatchScope};

use crate::{
    CallerKey, CallerRegistry, Watching,
    lookups::{Lookup, Versions},
};

/// The counts of lookups, and the list of callers.
#[derive(Debug, Clone, Copy)]
pub struct LookupRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The counts of lookups, and the list of callers.
    pub fn lookups(&self) -> LookupRequests<'_> {
        LookupRequests { registry: self }
    }
}

impl LookupRequests<'_> {
    /// Counts a lookup of a service that the caller may read.
    pub fn count_lookup(self, service: &ServiceKey, version: Option<&VersionRequirement>) {
        if !self.registry.caller.is_reader()
            && let Some(lookup) = self.lookup(WatchScope::Service(service.clone()), version, None)
        {
            self.registry
                .shared
                .lookups
                .count(lookup, |scope| self.has_service_in(scope));
        }
    }

    /// Counts a request that reads all services of a namespace. Its lookups of single services no longer count.
    pub fn count_reader(self, namespace: &NamespaceName) {
        self.registry.caller.set_reader();
        if self
            .registry
            .grants(&self.registry.shared.consensus.view())
            .readable()
            .reaches(namespace)
        {
            drop(self.count_watch(WatchScope::Namespace(namespace.clone()), None, None));
        }
    }

    /// Counts a lookup of the services that have a name in any letter case, as far as the caller may read them. The
    /// caller is watching until the result is dropped. `client` is its id in the protocol.
    pub fn count_in_any_case(self, service: &ServiceKey, client: Option<&Owner>) -> Vec<Watching> {
        let state = self.registry.shared.consensus.view();
        let readable = self.registry.grants(&state).readable();
        let spellings = state.services_in_any_case(&service.namespace, &service.service);
        let mut keys: Vec<_> = spellings.map(|found| found.key()).collect();
        if keys.is_empty() {
            keys.push(service);
        }
        let keys = keys.into_iter().filter(|key| readable.contains(key));
        keys.filter_map(|key| self.count_watch(WatchScope::Service(key.clone()), None, client))
            .collect()
    }

    /// Counts a watch that the caller may open. None for operators.
    pub(crate) fn count_watch(
        self,
        scope: WatchScope,
        version: Option<&VersionRequirement>,
        client: Option<&Owner>,
    ) -> Option<Watching> {
        let lookup = self.lookup(scope, version, client)?;
        Some(
            self.registry
                .shared
                .lookups
                .watch(lookup, |scope| self.has_service_in(scope)),
        )
    }

    fn lookup(self, scope: WatchScope, version: Option<&VersionRequirement>, client: Option<&Owner>) -> Option<Lookup> {
        let source = self.registry.caller.source();
        let label = source.label.as_ref()?;
        let has_valid_token = label.has_own_token && matches!(self.registry.caller_key(), CallerKey::Token(_));
        // Like the description of a token, it replaces the id that the client has chosen.
        let identity = self.registry.caller.identity().filter(|_| has_valid_token);
        let subject = identity.and_then(|it| {
            let subject = it.subject().as_str();
            let start = subject.ceil_char_boundary(subject.len().saturating_sub(quorate_model::limits::OWNER_LEN_MAX));
            subject[start..].parse().ok()
        });
        Some(Lookup {
            scope,
            api: label.api,
            address: source.address.map(|address| address.ip().to_canonical()),
            token: self.registry.caller.token_id().filter(|_| has_valid_token),
            client: subject.or_else(|| client.or(label.client.as_ref()).cloned()),
            versions: version.cloned().map_or(Versions::Any, Versions::Matching),
        })
    }

    fn has_service_in(self, scope: &WatchScope) -> bool {
        let state = self.registry.shared.consensus.view();
        match scope {
            // A service with settings is no invented name, even while it has no instances.
            WatchScope::Service(service) => {
                state.service(service).is_some()
                    || state.configured_services_from(service.clone()).next() == Some(service)
            }
            WatchScope::Prefix(namespace, _) | WatchScope::Namespace(namespace) => {
                state.services(namespace).next().is_some()
            }
        }
    }
}
